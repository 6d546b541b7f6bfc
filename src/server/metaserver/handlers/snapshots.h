// The handlers for snapshots and for cloning trees (ADR 0049).
#pragma once

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void ReadSnapshot(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void UpdateSnapshots(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void CaptureSnapshot(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
void CloneEntries(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
