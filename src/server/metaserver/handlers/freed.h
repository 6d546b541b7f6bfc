// Handlers that let clients delete freed objects and repack underused packs.
#pragma once

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void ListFragmentedChunks(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void ListFreed(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void DropFreed(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ListUnderusedPacks(const MetaTarget& target, std::string_view request, ReplyCallback reply);
// Clients call this to verify that they may write and delete objects.
void AdvanceStoreGeneration(const MetaTarget& target, std::string_view request, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
