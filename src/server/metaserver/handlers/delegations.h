// Handlers for delegations (ADR 0042). metaserver.proto documents each method.
#pragma once

#include <string_view>

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void AcquireDelegation(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ReadDelegated(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ApplyOperations(const MetaTarget& target, std::string_view request, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
