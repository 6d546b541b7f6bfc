// Calls about objects that wait for deletion, or of which most is unused: rows of handlers.cc.
#pragma once

#include "metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void ListFreed(const MetaTarget& target, std::string_view request, Answer answer);
void DropFreed(const MetaTarget& target, std::string_view request, Answer answer);
void ListSparse(const MetaTarget& target, std::string_view request, Answer answer);
// Clients call this to verify that they may write and delete objects.
void AdvanceStoreGeneration(const MetaTarget& target, std::string_view request, Answer answer);

}  // namespace curvefs::metaserver::calls
