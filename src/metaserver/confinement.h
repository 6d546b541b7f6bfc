// What a client may ask whose token is for one directory: one table of calls, each with the inodes that it
// names. A call that is not in it is refused, so a new one is closed until somebody opens it.
#pragma once

#include <google/protobuf/message.h>

#include <string_view>

#include "meta/txn.h"

namespace curvefs::metaserver {

// Before anything is done. kAccessDenied: this is not for such a token, whatever it names.
Status CheckConfinedCall(const google::protobuf::Message& request);

// With the state that the request is evaluated over; `subdir` is "/a/b". Gives that directory; errors as of
// meta::Subtree. Where a call passes over inodes that are gone, those outside become 0 in `request`, which no
// inode is.
Result<InodeId> Confine(const meta::Reader& reader, std::string_view subdir, Timestamp now,
                        google::protobuf::Message* request);

}  // namespace curvefs::metaserver
