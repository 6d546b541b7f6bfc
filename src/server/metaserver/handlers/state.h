// Handlers that let tools such as fsck read a consistent view of a whole file system. See ADR 0016.
#pragma once

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void PinState(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ResumeChanges(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void ReadState(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void UnpinState(const MetaTarget& target, std::string_view request, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
