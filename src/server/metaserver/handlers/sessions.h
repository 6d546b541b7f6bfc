// Handlers for sessions and their open inodes. metaserver.proto documents each method.
#pragma once

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

void OpenSession(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void RenewSession(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void CloseSession(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void OpenInode(const MetaTarget& target, std::string_view request, ReplyCallback reply);
void CloseInode(const MetaTarget& target, std::string_view request, ReplyCallback reply);
// Returns kBusy if the inode has a name or is open, and kUnavailable during a new leader's grace period.
void DeleteInode(const MetaTarget& target, std::string_view request, ReplyCallback reply);

}  // namespace curvefs::metaserver::calls
