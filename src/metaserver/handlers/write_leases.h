// Handlers for the holder of a file system's write lease. See ADR 0017.
#pragma once

#include <string_view>

#include "metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void TakeWriteLease(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void WriteRecords(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ReadRecords(const MetaTarget& target, std::string_view request, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
