// Decides what a token for a subtree, or one that squashes users, may do (docs/design/cluster.md). One table
// has a rule for each method and for each field of its request. Whatever has no rule is refused.
#pragma once

#include <google/protobuf/message.h>

#include "meta/model/subtree.h"
#include "meta/model/txn.h"
#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver {

// Returns kAccessDenied if the token may never call this method. Needs no state.
Status CheckMayCall(const MetaTarget& target, const google::protobuf::Message& request);

// Returns the names of whatever lacks a rule in a type of request. A test requires that there are none.
std::vector<std::string> FindMissingRules(const google::protobuf::Descriptor* request);

// Checks the inodes that `request` names against the token's subtree in the state `reader`. Returns the root
// of the subtree, or 0 if the token is not confined. Errors are those of meta::Subtree. If the method reports
// a status per inode, an inode outside the subtree does not fail the request: its id in `request` is replaced
// by 0, which is never valid. Also applies CheckSquashedRequest, because every request passes through here.
Result<InodeId> Confine(const MetaTarget& target, const meta::Reader& reader, uint64_t session,
                        google::protobuf::Message* request);

// Like Confine, for the operations of one ApplyOperations request. They share `tree`, which the first call
// creates, and with it one limit on the work that the checks may cause. With `remote`, the inodes of other
// copysets are added to it instead of failing the request, and the caller must check them there.
Status ConfineOperation(const MetaTarget& target, const meta::Reader& reader, uint64_t session,
                        google::protobuf::Message* request, std::optional<meta::Subtree>* tree,
                        std::vector<InodeId>* remote = nullptr);

// Like Confine, for callers that do not need the root of the subtree.
template <typename Request>
Status CheckInSubtree(const MetaTarget& target, const meta::Reader& reader, Request* request) {
  const auto top = Confine(target, reader, request->header().session_id(), request);
  return StatusOnly(top);
}

}  // namespace curvefs::metaserver
