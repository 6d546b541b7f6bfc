#include "tools/fsck/offline.h"

#include "client/stores/objects.h"

namespace curvefs::tools {

Result<std::unique_ptr<OfflineStore>> OfflineStore::Open(Disk& disk, const fs::FsDir& dir, Options options) {
  std::unique_ptr<OfflineStore> s(new OfflineStore);
  if (options.write) {
    for (const std::string& path : {dir.meta_dir(), fs::JournalDir(dir), fs::StoreDir(dir)})
      RETURN_IF_ERROR(disk.MakeDir(path));
    RETURN_IF_ERROR(disk.SyncDir(dir.meta_dir()));
  }
  s->store_ = dir.description().engine == metaserver::MetaEngine::kRocksdb
                  ? kv::MakeRocksStore(fs::StoreDir(dir), {.read_only = !options.write})
                  : kv::MakeMemoryStore(disk, fs::StoreDir(dir));
  s->store_->SetBarrier([p = s.get()](Seq upto) { return p->journal_ ? p->journal_->Sync(upto) : Status(); });
  RETURN_IF_ERROR(s->store_->Load());
  kv::JournalOptions journal_options;
  journal_options.segment_bytes = 1 << 20;  // The tools write little.
  journal_options.read_only = !options.write;
  journal_options.truncate_at_corruption = options.truncate_at_corruption;
  ASSIGN_OR_RETURN(s->journal_, kv::Journal::Open(
                                    disk, fs::JournalDir(dir), s->store_->applied(),
                                    [p = s.get()](Seq seq, std::string_view batch) {
                                      return meta::ApplyWithVersions(*p->store_, p->versions_, batch, seq);
                                    },
                                    journal_options, &s->recovery_));
  return s;
}

Status OfflineStore::Commit(const kv::WriteBatch& batch) {
  if (batch.empty()) return {};
  ASSIGN_OR_RETURN(Seq seq, journal_->Append(batch.encoded()));
  return meta::ApplyWithVersions(*store_, versions_, batch.encoded(), seq);
}

Status OfflineStore::Finish() {
  RETURN_IF_ERROR(journal_->Sync(journal_->last()));
  ASSIGN_OR_RETURN(Seq saved, store_->Save());
  return journal_->TrimTo(saved);
}

Result<std::unique_ptr<store::ObjectStore>> OpenOfflineObjects(Disk& disk, fs::FsDir& dir, bool write,
                                                               const fs::Secret& secret) {
  ASSIGN_OR_RETURN(fs::OpenedObjects opened,
                   fs::OpenObjects(disk, dir, dir.description().url, {},
                                   write ? fs::ObjectsUse::kUse : fs::ObjectsUse::kRead));
  if (!opened.writable.ok()) RETURN_IF_ERROR(dir.MarkClean());
  RETURN_IF_ERROR(opened.writable);
  ASSIGN_OR_RETURN(fs::DataStack stack,
                   fs::MakeDataStack(disk, dir, std::move(opened.store), {.secret = secret},
                                     write ? fs::StackUse::kRepair : fs::StackUse::kCheck));
  return std::move(stack.objects);
}

}  // namespace curvefs::tools
