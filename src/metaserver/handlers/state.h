// Calls of who reads the whole state of a file system (pinned_states.h): rows of handlers.cc.
#pragma once

#include "metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void PinState(const MetaTarget& target, std::string_view request, Answer answer);
void ResumeChanges(const MetaTarget& target, std::string_view request, Answer answer);
void ReadState(const MetaTarget& target, std::string_view request, Answer answer);
void UnpinState(const MetaTarget& target, std::string_view request, Answer answer);

}  // namespace curvefs::metaserver::calls
