// Hand-written handlers for inodes and chunk records. metaserver.proto documents each method.
#pragma once

#include "meta/model/txn.h"
#include "meta/proto/metaserver.pb.h"
#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {

using meta::Reader;
using meta::Txn;

Status GetInodes(const Reader&, const proto::GetInodesRequest&, proto::GetInodesResponse*);
void CreateInode(const MetaTarget& target, std::string_view request, ReplyCallback reply);
Status TouchInodes(Txn&, const proto::TouchInodesRequest&, proto::TouchInodesResponse*);

Status ListChunks(const Reader&, const proto::ListChunksRequest&, proto::ListChunksResponse*);
Status AppendChunks(Txn&, const proto::AppendChunksRequest&, proto::AppendChunksResponse*);
Status ReplaceChunks(Txn&, const proto::ReplaceChunksRequest&, proto::ReplaceChunksResponse*);
void AllocateObjectIds(const MetaTarget& target, std::string_view request, ReplyCallback reply);
Status EvaluateLendRange(ReplicatedCopyset*, Txn&, const proto::LendRangeRequest&, proto::LendRangeResponse*);
void LendRange(const MetaTarget& target, std::string_view bytes, ReplyCallback reply);
Status BorrowRange(meta::Txn& txn, const proto::BorrowRangeRequest& in, proto::BorrowRangeResponse* out);
Status ReturnLoans(meta::Txn& txn, const proto::ReturnLoansRequest& in, proto::ReturnLoansResponse* out);
Status GetUsage(const Reader&, const proto::GetUsageRequest&, proto::GetUsageResponse*);

}  // namespace curvefs::metaserver::calls
