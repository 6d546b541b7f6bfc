// The handlers for consistent cuts (ADR 0016), snapshots and cloning trees (ADR 0049).
#pragma once

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void PinState(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void ResumeChanges(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void UnpinState(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void ReadSnapshot(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void UpdateSnapshots(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void CaptureSnapshot(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void CloneEntries(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
