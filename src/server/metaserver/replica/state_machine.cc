#include "server/metaserver/replica/state_machine.h"

#include <algorithm>

#include "common/base/log.h"
#include "meta/copyset/space.h"
#include "meta/kv/write_batch.h"
#include "server/raft/message.h"

namespace curvefs::metaserver {
namespace {

// Returns a batch that stores `position` under kMembersKey.
kv::WriteBatch PositionBatch(const raft::CheckpointMeta& position) {
  std::string encoded;
  raft::EncodeMeta(position, &encoded);
  kv::WriteBatch batch;
  batch.Set(CopysetStateMachine::kMembersKey, encoded);
  return batch;
}

}  // namespace

CopysetStateMachine::CopysetStateMachine(Disk& disk, std::string dir, const Clock& clock,
                                         Background& background, MetaEngine engine,
                                         const kv::RocksOptions& rocks)
    : dir_(std::move(dir)),
      clock_(clock),
      background_(background),
      engine_(engine),
      files_(MakeStateFiles(engine, disk, dir_, rocks)) {}

Result<std::unique_ptr<CopysetStateMachine>> CopysetStateMachine::Open(
    Disk& disk, std::string dir, const raft::Members& initial_members, const Clock& clock,
    Background& background, MetaEngine engine, const kv::RocksOptions& rocks) {
  std::unique_ptr<CopysetStateMachine> machine(
      new CopysetStateMachine(disk, std::move(dir), clock, background, engine, rocks));
  const std::string& path = machine->dir_;
  RETURN_IF_ERROR(disk.MakeDir(path));
  const size_t slash = path.rfind('/');
  RETURN_IF_ERROR(disk.SyncDir(slash == 0 ? "/" : path.substr(0, slash)));
  ASSIGN_OR_RETURN(machine->store_, machine->files_->Load());
  ASSIGN_OR_RETURN(machine->checkpoint_, PositionOf(*machine->store_));
  if (machine->checkpoint_.index == 0 && !initial_members.voters.empty()) {
    const kv::WriteBatch batch = PositionBatch({.index = 1, .term = 1, .members = initial_members});
    RETURN_IF_ERROR(machine->store_->Apply(batch.encoded(), 1));
    ASSIGN_OR_RETURN(const Seq saved, machine->store_->Save());
    CURVEFS_CHECK(saved == 1);
    ASSIGN_OR_RETURN(machine->checkpoint_, PositionOf(*machine->store_));
  }
  machine->position_ = machine->checkpoint_;
  return machine;
}

Status CopysetStateMachine::Apply(std::span<const raft::Entry> entries) {
  const SteadyTime begin = clock_.Steady();
  Status s = ApplyEntries(entries);
  apply_times_->Record(clock_.Steady() - begin);
  return s;
}

Status CopysetStateMachine::ApplyEntries(std::span<const raft::Entry> entries) {
  for (const raft::Entry& e : entries) {
    std::string_view payload = raft::BytesOf(e.payload);
    std::string with_versions;
    raft::CheckpointMeta position = position_;
    position.term = e.term;
    raft::MemberChange change;
    const bool data = e.kind == raft::EntryKind::kData;
    if (!data && raft::DecodeChange(payload, &change)) (void)raft::ApplyChange(change, &position.members);
    bool changes_markers = false;
    if (data) {
      if (auto verified = kv::WriteBatch::Verify(payload); !verified) return verified.error();
      ASSIGN_OR_RETURN(const auto changes, versions_.Prepare(view_, payload));
      changes_markers = changes.changes_markers;
      if (!changes.records.empty()) payload = with_versions.append(payload).append(changes.records.encoded());
      if (observer_ != nullptr) observer_->BeforeApply(payload);
    }
    if (position == position_) {
      RETURN_IF_ERROR(store_->Apply(data ? payload : std::string_view(), e.index));
    } else {
      // The new position must be stored atomically with the entry.
      position.index = e.index;
      std::string encoded(PositionBatch(position).encoded());
      if (data) encoded.append(payload);
      RETURN_IF_ERROR(store_->Apply(encoded, e.index));
      position_ = std::move(position);
      if (background_jobs_ > 0) positions_.push_back(position_);
    }
    if (changes_markers) view_.Reset();
  }
  return {};
}

void CopysetStateMachine::MembersChanged(const raft::Members& members, const raft::MemberChange&) {
  CURVEFS_CHECK(members == position_.members);
}

void CopysetStateMachine::LeadershipChanged(bool leads, raft::Term term) {
  if (observer_ != nullptr) observer_->LeadershipChanged(leads, term);
}

Result<raft::CheckpointMeta> CopysetStateMachine::ForceSingleMember(raft::ReplicaId survivor,
                                                                    raft::Term term) {
  CURVEFS_CHECK(observer_ == nullptr && term > position_.term);
  const raft::CheckpointMeta next{
      .index = applied() + 1, .term = term, .members = {.voters = {survivor}, .learners = {}}};
  kv::WriteBatch batch = PositionBatch(next);
  RETURN_IF_ERROR(SkipIdsAfterDataLoss(*store_, &batch));
  RETURN_IF_ERROR(store_->Apply(batch.encoded(), next.index));
  ASSIGN_OR_RETURN(const Seq saved, store_->Save());
  CURVEFS_CHECK(saved == next.index);
  checkpoint_ = position_ = next;
  return next;
}

void CopysetStateMachine::TakeCheckpoint(CheckpointDone done) {
  ++background_jobs_;
  positions_.assign(1, position_);
  auto saved = std::make_shared<Result<Seq>>(Seq{0});
  background_.Run([saved, store = store_.get()] { *saved = store->Save(); },
                  [this, saved, done = std::move(done)] {
                    --background_jobs_;
                    if (!*saved) return done(std::unexpected(saved->error()));
                    // Entries were applied during the save. Find the position at the saved index.
                    auto after = std::find_if(positions_.begin(), positions_.end(),
                                              [&](const auto& p) { return p.index > **saved; });
                    checkpoint_ = *std::prev(after);
                    checkpoint_.index = **saved;
                    done(checkpoint_);
                  });
}

uint64_t CopysetStateMachine::checkpoint_cost_bytes() const {
  return engine_ == MetaEngine::kMemory ? store_->stats().key_value_bytes : 0;
}

Result<std::unique_ptr<raft::CheckpointReader>> CopysetStateMachine::OpenCheckpoint() {
  // While a job runs, the files may already be newer than checkpoint_.
  if (background_jobs_ > 0) return Fail(Code::kBusy, "a new Raft checkpoint is being written; retry later");
  auto reader = files_->OpenCheckpoint(checkpoint_);
  if (reader || reader.error().code() != Code::kBusy) return reader;
  // Prepare a checkpoint for the caller's next attempt.
  ++background_jobs_;
  auto status = std::make_shared<Status>();
  background_.Run([this, status, store = store_.get()] { *status = files_->PrepareCheckpoint(*store); },
                  [this, status] {
                    --background_jobs_;
                    if (status->ok()) return;
                    LogWarning("failed to create a checkpoint for a lagging replica",
                               {{"path", dir_}, {"error", *status}});
                  });
  return reader;
}

Result<std::unique_ptr<raft::CheckpointSink>> CopysetStateMachine::ReceiveCheckpoint(
    const raft::CheckpointMeta&) {
  return files_->ReceiveCheckpoint();
}

void CopysetStateMachine::Restore(std::unique_ptr<raft::CheckpointSink> sink,
                                  const raft::CheckpointMeta& meta, Done done) {
  ++background_jobs_;
  const auto installed = std::make_shared<Result<std::unique_ptr<kv::KVStore>>>();
  const auto install = [this, installed, meta, received = std::shared_ptr(std::move(sink))] {
    *installed = files_->Install(*received, meta);
  };
  background_.Run(install, [this, installed, meta, done = std::move(done)] {
    --background_jobs_;
    if (!*installed) return done(installed->error());
    std::swap(store_, **installed);
    versions_.Reset();
    view_.Reset();
    checkpoint_ = position_ = meta;
    ++background_jobs_;
    background_.Run([this, installed] { files_->Discard(std::move(**installed)); },
                    [this] { --background_jobs_; });
    done({});
  });
}

}  // namespace curvefs::metaserver
