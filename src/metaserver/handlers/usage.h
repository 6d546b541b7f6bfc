// Calls about usage of directories and limits on it: rows of handlers.cc.
#pragma once

#include "metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void GetDirUsage(const MetaTarget& target, std::string_view request, Answer answer);
void SetQuota(const MetaTarget& target, std::string_view request, Answer answer);
void ListQuotas(const MetaTarget& target, std::string_view request, Answer answer);
void CheckUsage(const MetaTarget& target, std::string_view request, Answer answer);

}  // namespace curvefs::metaserver::calls
