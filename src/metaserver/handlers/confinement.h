// What a client may ask whose token is for one directory: one table of calls, each with the inodes that it
// names. A call that is not in it is refused, so a new one is closed until somebody opens it.
#pragma once

#include <google/protobuf/message.h>

#include "meta/txn.h"
#include "metaserver/handlers/handlers.h"

namespace curvefs::metaserver {

// Before anything is done. kAccessDenied: this is not for such a token, whatever it names.
Status CheckConfinedCall(const google::protobuf::Message& request);

// With the state that the request, of that session, is evaluated over. Gives the token's directory, or 0 if
// it is for all; errors as of meta::Subtree. Where a call has an outcome for each inode, those out of reach
// become 0 in `request`, which no inode is.
Result<InodeId> Confine(const MetaTarget& target, const meta::Reader& reader, uint64_t session,
                        google::protobuf::Message* request);

template <typename Request>
Status CheckReach(const MetaTarget& target, const meta::Reader& reader, Request* request) {
  const auto top = Confine(target, reader, request->header().session_id(), request);
  return top ? Status() : top.error();
}

}  // namespace curvefs::metaserver
