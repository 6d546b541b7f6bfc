#include "metaserver/handlers/freed.h"

#include "meta/keys.h"
#include "meta/store_generation.h"
#include "metaserver/handlers/handler_call.h"
#include "metaserver/space.h"

namespace curvefs::metaserver::calls {
namespace {

Status Listing(const MetaTarget& target, const meta::Reader&, const proto::ListFreedRequest& in,
               proto::ListFreedResponse* out) {
  const uint64_t session = in.header().session_id();
  if (!target.copyset->KeepAlive(session, in.header().acknowledged()))
    return {Code::kFenced, "there is no such session, or it has ended"};
  ASSIGN_OR_RETURN(const auto names, target.copyset->FreedFor(session, target.fs, kFreedListed));
  for (const object::ObjectName& name : names) {
    proto::FreedObject* object = out->add_object();
    object->set_chunk_id(name.chunk.value);
    object->set_block(name.block);
    object->set_compaction(name.compaction);
    object->set_inode_id(name.inode.value);
  }
  return {};
}

Status ListingSparse(const MetaTarget& target, const meta::Reader& reader, const proto::ListSparseRequest& in,
                     proto::ListSparseResponse* out) {
  const PartitionId partition(in.header().partition_id());
  const uint64_t session = in.header().session_id();
  if (!target.copyset->KeepAlive(session, in.header().acknowledged()))
    return {Code::kFenced, "there is no such session, or it has ended"};
  RETURN_IF_ERROR(meta::CheckHere(reader.view(), target.fs, partition));
  if (!target.copyset->HasTurn(session, target.fs, ReplicatedCopyset::Chore::kRepack)) return {};
  std::string next = in.after();
  std::vector<meta::SharedObject> found;
  RETURN_IF_ERROR(FindSparse(reader.view(), target.fs, partition, kSparseSlice, &next, &found));
  out->set_last(next);
  for (const meta::SharedObject& shared : found) {
    proto::SparseObject* object = out->add_object();
    object->set_chunk_id(shared.chunk.value);
    object->set_size(shared.size);
    for (const auto& user : shared.users) {
      object->add_inode_id(user.inode.value);
      object->add_chunk_index(user.chunk_index);
    }
  }
  return {};
}

}  // namespace

void ListSparse(const MetaTarget& target, std::string_view bytes, Answer answer) {
  AtLeader(&ListingSparse, target, bytes, std::move(answer), Locks::kNone);
}

void ListFreed(const MetaTarget& target, std::string_view bytes, Answer answer) {
  AtLeader(&Listing, target, bytes, std::move(answer), Locks::kNone);
}

void DropFreed(const MetaTarget& target, std::string_view bytes, Answer answer) {
  auto drop = [target](meta::Txn& txn, const proto::DropFreedRequest& in,
                       proto::DropFreedResponse*) -> Status {
    if (in.object_size() > static_cast<int>(kFreedListed))
      return {Code::kTooBig, "too many objects in one request"};
    // The list covers the whole file system. A subtree token must not remove entries that another session
    // is still deleting.
    const uint64_t session = in.header().session_id();
    if (target.subdir &&
        (session == 0 || !target.copyset->HasTurn(session, txn.fs().fs, ReplicatedCopyset::Chore::kDelete)))
      return {Code::kBusy, "the freed objects are not assigned to this session; call ListFreed again"};
    for (const proto::FreedObject& object : in.object())
      txn.Del(
          meta::FreeKey(txn.fs().fs, PartitionOf(InodeId(object.inode_id())), ObjectId(object.chunk_id())));
    return {};
  };
  RunChange<proto::DropFreedRequest, proto::DropFreedResponse>(drop, target, bytes, std::move(answer),
                                                               Locks::kNone);
}

// Locks::kNone: the generation is not covered by write leases, so none is recalled.
void AdvanceStoreGeneration(const MetaTarget& target, std::string_view bytes, Answer answer) {
  auto advance = [](meta::Txn& txn, const proto::AdvanceStoreGenerationRequest& in,
                    proto::AdvanceStoreGenerationResponse* out) -> Status {
    ASSIGN_OR_RETURN(const uint64_t generation,
                     meta::AdvanceStoreGeneration(txn, in.store_generation(), in.step()));
    out->set_generation(generation);
    return {};
  };
  RunChange<proto::AdvanceStoreGenerationRequest, proto::AdvanceStoreGenerationResponse>(
      advance, target, bytes, std::move(answer), Locks::kNone);
}

}  // namespace curvefs::metaserver::calls
