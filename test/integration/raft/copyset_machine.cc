#include "test/integration/raft/copyset_machine.h"

#include <sys/stat.h>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "meta/model/ops/attributes.h"
#include "meta/model/ops/create.h"
#include "meta/model/ops/names.h"
#include "meta/model/ops/rename.h"
#include "meta/model/snapshots.h"
#include "server/metaserver/replica/replicated_copyset.h"

namespace curvefs::sim {
namespace {

const meta::FsContext kFs{.fs = FsId(1), .hash_seed = 7};
constexpr std::string_view kAttribute = "user.value";

std::string FileOf(uint64_t key) {
  return "register" + std::to_string(key);
}

// Depending on `value`, either updates the register's file or renames a new file over it.
Status WriteRegister(meta::Txn& txn, uint64_t key, uint64_t value, size_t padding) {
  const std::string text = std::to_string(value), name = FileOf(key), temporary = "new" + text;
  if (!txn.GetInode(kRootInode)) meta::MakeRoot(txn, 0755, 0, 0);
  auto there = meta::Lookup(txn, kRootInode, name);
  if (there && value % 3 != 0) {
    ASSIGN_OR_RETURN(auto changed,
                     meta::SetXattr(txn, {.inode = there->id, .name = kAttribute, .value = text}));
    return {};
  }
  ASSIGN_OR_RETURN(meta::Inode file,
                   meta::Create(txn, {.parent = kRootInode, .name = temporary, .mode = S_IFREG | 0644}));
  ASSIGN_OR_RETURN(auto changed, meta::SetXattr(txn, {.inode = file.id, .name = kAttribute, .value = text}));
  ASSIGN_OR_RETURN(
      changed,
      meta::SetXattr(txn, {.inode = file.id, .name = "user.padding", .value = std::string(padding, 'p')}));
  ASSIGN_OR_RETURN(auto moved, meta::Rename(txn, {.parent = kRootInode,
                                                  .name = temporary,
                                                  .new_parent = kRootInode,
                                                  .new_name = name,
                                                  .kind = meta::RenameKind::kReplace}));
  return {};
}

Result<uint64_t> ReadRegister(const meta::Reader& reader, uint64_t key) {
  auto file = meta::Lookup(reader, kRootInode, FileOf(key));
  if (!file) return 0;
  ASSIGN_OR_RETURN(std::string text, meta::GetXattr(reader, file->id, kAttribute));
  return std::stoull(text);
}

// After some writes, takes a file system snapshot or deletes the old ones. The secret of a snapshot records
// the write.
Status UpdateSnapshots(meta::Txn& txn, const meta::VersionIndex& index, uint64_t key, uint64_t value) {
  const PartitionId partition(0);
  const SnapshotId highest =
      meta::GetMarker(txn, partition, SnapshotId()).value_or(meta::SnapshotMarker()).highest;
  // A marker does not cover an inode that its own batch creates.
  if (value % 8 == 0 &&
      meta::Lookup(txn, kRootInode, FileOf(key))->id.value < txn.GetPartition(partition)->next_inode)
    return meta::AddMarker(txn, partition, SnapshotId(highest.value + 1), fmt::format("{} {}", key, value));
  if (value % 8 != 3 || highest.value <= 3) return {};
  const auto cursor =
      meta::PruneSnapshots(txn, index, partition, {SnapshotId(1)}, SnapshotId(highest.value - 2), {}, "");
  return StatusOnly(cursor);
}

// Checks that each snapshot still has the value that was written just before it.
void CheckSnapshots(const kv::View& state) {
  const auto markers = meta::ListMarkers(state, kFs.fs, PartitionId(0));
  for (const meta::SnapshotMarker& marker : markers.value()) {
    const meta::SnapshotView snapshot(state, PartitionId(0), marker);
    const uint64_t key = std::stoull(marker.secret);
    CURVEFS_CHECK(fmt::format("{} {}", key, ReadRegister({snapshot, kFs}, key).value()) == marker.secret);
  }
}

// A wall clock that advances by a second on every reading.
class JumpingClock final : public Clock {
 public:
  explicit JumpingClock(const Clock& steady) : steady_(steady) {}
  Timestamp Wall() const override { return {now_ += 1'000'000'007}; }
  SteadyTime Steady() const override { return steady_.Steady(); }

 private:
  const Clock& steady_;
  mutable int64_t now_ = 1;
};

class CopysetMachine final : public Machine, public metaserver::Background {
 public:
  CopysetMachine(Disk& disk, const Clock& clock, const std::string& dir, const raft::Members& first,
                 Watcher watcher, const metaserver::ReplicatedOptions& options)
      : watcher_(std::move(watcher)), clock_(clock) {
    auto copyset = metaserver::ReplicatedCopyset::Open(disk, dir, first, kFs, clock_, *this, options);
    if (!copyset) CheckFailed(__FILE__, __LINE__, "the copyset opens", copyset.error().ToString());
    copyset_ = *std::move(copyset);
  }

  void Write(uint64_t key, uint64_t value, size_t padding, Written done) override {
    copyset_->Mutate(
        [&](meta::Txn& txn) -> Status {
          RETURN_IF_ERROR(WriteRegister(txn, key, value, padding));
          return UpdateSnapshots(txn, copyset_->state_machine().version_index(), key, value);
        },
        [done = std::move(done)](const Status& s) { done(s.ok() ? Result<raft::Index>(0) : Fail(s)); });
  }

  void Read(uint64_t key, std::function<void(Result<uint64_t>)> done) override {
    copyset_->Read([key](const meta::Reader& reader) { return ReadRegister(reader, key); }, std::move(done));
  }

  metaserver::ReplicatedCopyset* copyset() override { return copyset_.get(); }
  std::string Dump() const override {
    CheckSnapshots(copyset_->store());
    std::string text;
    CURVEFS_CHECK(copyset_->store()
                      .Scan("", "",
                            [&](std::string_view key, std::string_view value) {
                              text.append(key).append("=").append(value).append("\n");
                              return true;
                            })
                      .ok());
    return text;
  }
  void Attach(raft::Group* group) override { copyset_->Attach(group); }

  void Run(std::function<void()> work, std::function<void()> then) override {
    watcher_.later([this, work = std::move(work), then = std::move(then)] {
      work();
      watcher_.later(then);
    });
  }

  raft::CheckpointMeta checkpoint() const override { return copyset_->state_machine().checkpoint(); }
  raft::Index applied() const override { return copyset_->state_machine().applied(); }
  Status Apply(std::span<const raft::Entry> entries) override {
    for (const raft::Entry& e : entries) {
      RETURN_IF_ERROR(copyset_->state_machine().Apply(std::span(&e, 1)));
      watcher_.applied({.term = e.term, .index = e.index, .kind = EntryKindForWatcher()},
                       Xxh3(raft::BytesOf(e.payload), e.term));
    }
    return {};
  }
  void MembersChanged(const raft::Members& members, const raft::MemberChange& change) override {
    copyset_->state_machine().MembersChanged(members, change);
    watcher_.members(members);
  }
  void LeadershipChanged(bool leads, raft::Term term) override {
    copyset_->state_machine().LeadershipChanged(leads, term);
    watcher_.leads(leads, term);
  }
  void TakeCheckpoint(CheckpointDone done) override {
    copyset_->state_machine().TakeCheckpoint(std::move(done));
  }
  Result<std::unique_ptr<raft::CheckpointReader>> OpenCheckpoint() override {
    return copyset_->state_machine().OpenCheckpoint();
  }
  Result<std::unique_ptr<raft::CheckpointSink>> ReceiveCheckpoint(const raft::CheckpointMeta& meta) override {
    return copyset_->state_machine().ReceiveCheckpoint(meta);
  }
  void Restore(std::unique_ptr<raft::CheckpointSink> sink, const raft::CheckpointMeta& meta,
               Done done) override {
    copyset_->state_machine().Restore(std::move(sink), meta, [this, done = std::move(done)](Status s) {
      if (s.ok()) watcher_.restored(applied(), 0);
      done(s);
    });
  }

 private:
  // The watcher decodes kData entries as register writes, but these payloads are write batches.
  static raft::EntryKind EntryKindForWatcher() { return raft::EntryKind::kChange; }

  Watcher watcher_;
  JumpingClock clock_;
  std::unique_ptr<metaserver::ReplicatedCopyset> copyset_;
};

}  // namespace

std::unique_ptr<Machine> MakeCopysetMachine(Disk& disk, const Clock& clock, const std::string& dir,
                                            const raft::Members& first, Watcher watcher) {
  const metaserver::ReplicatedOptions options{.session_timeout = std::chrono::seconds(1)};
  return std::make_unique<CopysetMachine>(disk, clock, dir, first, std::move(watcher), options);
}

}  // namespace curvefs::sim
