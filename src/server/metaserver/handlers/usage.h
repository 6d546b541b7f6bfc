// Handlers for directory usage and quotas. metaserver.proto documents each method.
#pragma once

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void GetDirUsage(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void SetQuota(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ListQuotas(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void CheckUsage(const MetaTarget& target, std::string_view request, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
