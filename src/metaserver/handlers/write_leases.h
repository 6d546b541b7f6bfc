// Calls of MetaServerService for who has the write lease of a file system (docs/adr/0017-write-leases.md).
#pragma once

#include <string_view>

#include "metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void TakeWriteLease(const MetaTarget& target, std::string_view request, Answer answer);
void WriteRecords(const MetaTarget& target, std::string_view request, Answer answer);
void ReadRecords(const MetaTarget& target, std::string_view request, Answer answer);

}  // namespace curvefs::metaserver::calls
