// Handlers that let clients delete freed objects and repack underused packs.

#include "meta/copyset/space.h"
#include "meta/model/keys.h"
#include "meta/model/store_generation.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

Status ListFreed(const MetaTarget& target, const meta::Reader&, const proto::ListFreedRequest& in,
                 proto::ListFreedResponse* out) {
  const uint64_t session = in.header().session_id();
  RETURN_IF_ERROR(TouchSession(target, in.header()));
  ASSIGN_OR_RETURN(const auto names,
                   target.copyset->object_jobs().ListFreed(session, target.fs, kMaxListedFreed));
  for (const store::ObjectName& name : names) {
    proto::FreedObject* object = out->add_object();
    object->set_chunk_id(name.object_id.value);
    object->set_block(name.block);
    object->set_compaction(name.compaction);
    object->set_inode_id(name.inode.value);
  }
  return {};
}

Status ListUnderusedPacks(const MetaTarget& target, const meta::Reader& reader,
                          const proto::ListUnderusedPacksRequest& in,
                          proto::ListUnderusedPacksResponse* out) {
  const PartitionId partition(in.header().partition_id());
  const uint64_t session = in.header().session_id();
  RETURN_IF_ERROR(TouchSession(target, in.header()));
  RETURN_IF_ERROR(meta::CheckPartitionPresent(reader.view(), target.fs, partition));
  if (!target.copyset->object_jobs().Claim(session, target.fs, ObjectJobs::Job::kRepack)) return {};
  std::string next = in.after();
  std::vector<meta::SharedObject> found;
  RETURN_IF_ERROR(FindUnderusedPacks(reader.view(), target.fs, partition, kPackScanSlice, &next, &found));
  out->set_last(next);
  for (const meta::SharedObject& shared : found) {
    proto::UnderusedPack* object = out->add_object();
    object->set_chunk_id(shared.object_id.value);
    object->set_size(shared.size);
    for (const auto& user : shared.users) {
      object->add_inode_id(user.inode.value);
      object->add_chunk_index(user.chunk_index);
    }
  }
  return {};
}

Status ListFragmentedChunks(const MetaTarget& target, const meta::Reader& reader,
                            const proto::ListFragmentedChunksRequest& in,
                            proto::ListFragmentedChunksResponse* out) {
  // The writer compacts its own data once it pauses. Reading a file any sooner could recall a delegation.
  constexpr Duration kLeftToWriter = std::chrono::seconds(10);
  const PartitionId partition(in.header().partition_id());
  RETURN_IF_ERROR(meta::CheckPartitionPresent(reader.view(), target.fs, partition));
  std::string next = in.after();
  // A fork leaves the chunks that it inherits to its base.
  ASSIGN_OR_RETURN(const auto found,
                   FindFragmentedChunks({target.copyset->store(), reader.fs()}, partition, &next));
  out->set_last(next);
  for (const auto& [inode_id, chunk_index] : found) {
    const auto inode = reader.GetInode(inode_id);
    if (!inode || inode->nlink == 0) continue;
    const int64_t now = target.copyset->now().ns;
    if (inode->ctime.ns > now - kLeftToWriter.count() && inode->ctime.ns < now + kLeftToWriter.count()) {
      out->set_recent(out->recent() + 1);
      continue;
    }
    proto::FragmentedChunk* chunk = out->add_chunk();
    chunk->set_inode_id(inode_id.value);
    chunk->set_chunk_index(chunk_index);
  }
  return {};
}

Status DropFreed(const MetaTarget&, meta::Txn& txn, const proto::DropFreedRequest& in,
                 proto::DropFreedResponse*) {
  if (in.object_size() > static_cast<int>(kMaxListedFreed)) return TooManyItems("objects", kMaxListedFreed);
  std::vector<meta::ObjectRef> objects;
  for (const proto::FreedObject& object : in.object())
    objects.push_back({.object_id = ObjectId(object.chunk_id()), .inode = InodeId(object.inode_id())});
  return meta::DropFreedObjects(txn, objects);
}

// This is a control request: neither delegations nor the repair lock cover the generation.
Status AdvanceStoreGeneration(const MetaTarget&, meta::Txn& txn,
                              const proto::AdvanceStoreGenerationRequest& in,
                              proto::AdvanceStoreGenerationResponse* out) {
  ASSIGN_OR_RETURN(const uint64_t generation,
                   meta::AdvanceStoreGeneration(txn, in.store_generation(), in.step()));
  out->set_generation(generation);
  return {};
}

}  // namespace

std::vector<MetaMethod> FreedMethods() {
  return {
      Method(MetaCall::kListFreed, &ListFreed, kControlRequest),
      Method(MetaCall::kListUnderusedPacks, &ListUnderusedPacks, kControlRequest),
      Method(MetaCall::kListFragmentedChunks, &ListFragmentedChunks, kControlRequest),
      Method(MetaCall::kDropFreed, &DropFreed, kSpaceRequest),
      Method(MetaCall::kAdvanceStoreGeneration, &AdvanceStoreGeneration, kControlRequest),
  };
}

}  // namespace curvefs::metaserver::calls
