// What the handlers pass to the TransactionDriver. See meta/model/transaction.h for the protocol.
#pragma once

#include "meta/proto/metaserver.pb.h"
#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver {

// A RunTransaction request that the coordinator has authorized as far as it can. It refers to no state of the
// copyset, so any thread may use it.
struct TransactionJob {
  proto::RunTransactionRequest request;
  meta::FsContext fs;
  uint64_t principal = 0;
  std::vector<InodeId>
      unchecked;  // The operands in other copysets, which must be inside the token's subtree.
  // Returns the encoded response. Null for CloneRange, which consists of the next two steps instead.
  std::function<Result<std::string>(meta::Txn&)> evaluate;
  proto::LendRangeRequest lend;
  proto::BorrowRangeRequest borrow;  // Without the range.
};

}  // namespace curvefs::metaserver
