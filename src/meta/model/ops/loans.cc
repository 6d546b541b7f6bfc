#include "meta/model/ops/loans.h"

#include <algorithm>

#include "meta/model/well_formed.h"

namespace curvefs::meta {

Result<SharedRange> LendRange(Txn& txn, const Reader& source, InodeId from, uint64_t offset, uint64_t len,
                              std::span<const ObjectId> ids) {
  if (ids.empty() || ids.size() > kMaxLoansPerCall || !std::ranges::all_of(ids, &IsLoan))
    return Fail(Code::kInvalid, "the request has an invalid list of loan ids");
  ASSIGN_OR_RETURN(SharedRange range, ReadSharedRange(source, from, offset, len,
                                                      static_cast<uint32_t>(ids.size()), kMaxReply / 4));
  for (size_t i = 0; i < range.records.size(); ++i) {
    ChunkRecord& record = range.records[i];
    if (!record.in_object()) continue;
    const std::string key = LoanKey(txn.fs().fs, PartitionOf(from), ids[i]);
    std::string existing;
    if (const Status s = txn.view().Get(key, &existing); s.code() != Code::kNotFound)
      return Fail(s.ok() ? Status(Code::kExists, "the loan id is already in use") : s);
    RETURN_IF_ERROR(txn.ChangeRefs(PartitionOf(from), record, +1));
    txn.Set(key, EncodeChunk(InodeId(), record));
    record.loan = ids[i];
    record.lender = PartitionOf(from);
  }
  return range;
}

Result<Inode> BorrowRange(Txn& txn, const SharedRange& range, InodeId to, uint64_t offset,
                          bool kill_suid_gid) {
  uint64_t end = 0;
  for (const ChunkRecord& record : range.records) {
    if (record.offset < end || record.end() > range.len || (record.in_object() && !IsLoan(record.loan)) ||
        record.inline_data.size() > kMaxInlineRecord)
      return Fail(Code::kInvalid, "the records to borrow are not a result of LendRange");
    RETURN_IF_ERROR(CheckNoPlaintext(txn.fs(), record));
    end = record.end();
  }
  ASSIGN_OR_RETURN(Inode inode, WriteSharedRange(txn, range, to, offset, kill_suid_gid));
  // A loan without a record of its count has one reference, which belonged to the request.
  for (const ChunkRecord& record : range.records) {
    if (record.in_object()) RETURN_IF_ERROR(txn.ChangeRefs(PartitionOf(to), record, -1));
  }
  return inode;
}

Status ReturnLoan(Txn& txn, PartitionId lender, ObjectId loan) {
  const std::string key = LoanKey(txn.fs().fs, lender, loan);
  std::string value;
  if (const Status s = txn.view().Get(key, &value); !s.ok())
    return s.code() == Code::kNotFound ? Status() : s;
  ASSIGN_OR_RETURN(const ChunkRecord record, DecodeChunk(InodeId(), 0, value));
  txn.Del(key);
  return txn.ChangeRefs(lender, record, -1);
}

}  // namespace curvefs::meta
