// The handlers of SpaceAllocService (meta/proto/space.proto).
#pragma once

#include <string_view>

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void InitSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void AllocateSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void DeallocateSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void StatSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void UnInitSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void MoveSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void ListSpace(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
