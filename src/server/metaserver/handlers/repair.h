// Handlers for the repair lock (ADR 0016). metaserver.proto documents each method.
#pragma once

#include <string_view>

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void LockForRepair(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void WriteRecords(const MetaTarget& target, std::string_view request, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
