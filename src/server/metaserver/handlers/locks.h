// Handlers for advisory file locks. metaserver.proto documents each method.
#pragma once

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void SetLock(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void GetLock(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ReplayLocks(const MetaTarget& target, std::string_view request, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
