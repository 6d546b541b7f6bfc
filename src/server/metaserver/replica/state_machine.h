// CopysetStateMachine is the Raft state machine of one replica: a KVStore and its Raft checkpoints.
//
// A log entry is a batch of puts and deletes, to which only meta::VersionKeeper adds records. The store also
// records the membership and the term of the last applied entry under kMembersKey, which makes every saved
// state a self-describing Raft checkpoint. state_files.h describes the files.
//
// Offline tools use this class without a Raft group. All methods run on the group's event loop; blocking I/O
// goes through Background.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "common/base/clock.h"
#include "common/base/disk.h"
#include "common/base/metrics.h"
#include "common/base/status.h"
#include "meta/copyset/engine.h"
#include "meta/kv/store.h"
#include "meta/model/forks.h"
#include "server/metaserver/replica/background.h"
#include "server/metaserver/replica/state_files.h"
#include "server/raft/seams.h"

namespace curvefs::metaserver {

class CopysetStateMachine final : public raft::StateMachine {
 public:
  static constexpr std::string_view kMembersKey{"\0raft", 5};

  class Observer {
   public:
    virtual ~Observer() = default;
    // Called with each committed batch, before the store changes.
    virtual void BeforeApply(std::string_view batch) = 0;
    // See raft::StateMachine::LeadershipChanged.
    virtual void LeadershipChanged(bool leads, raft::Term term) = 0;
  };

  // Loads the state in `dir`. If there is none, creates an empty state at index 1 with `initial_members`; if
  // that has no voters either, the replica starts at index 0 and waits for a Raft checkpoint. `disk`, `clock`
  // and `background` must outlive the result.
  static Result<std::unique_ptr<CopysetStateMachine>> Open(Disk& disk, std::string dir,
                                                           const raft::Members& initial_members,
                                                           const Clock& clock, Background& background,
                                                           MetaEngine engine,
                                                           const kv::RocksOptions& rocks = {});

  void set_observer(Observer* observer) { observer_ = observer; }

  // The applied state. Restore replaces the store, so do not retain this reference; retain view() instead.
  // Only view() shows the records that forks inherit.
  const kv::KVStore& store() const { return *store_; }
  const kv::View& view() const { return view_; }
  const meta::VersionIndex& version_index() const { return versions_.index(); }
  bool has_seen_cut() const { return versions_.has_seen_cut(); }
  // Hands over the store just before this object is destroyed. Freeing a large store takes seconds, so the
  // caller can do that on another thread. The store must outlive this object.
  std::unique_ptr<kv::KVStore> ReleaseStore() { return std::move(store_); }

  // The membership and the term as of the last applied entry.
  const raft::Members& members() const { return position_.members; }
  raft::Term term() const { return position_.term; }
  // The duration of each call to Apply. Other threads may read the histogram, even after this object is gone.
  std::shared_ptr<const TimeHistogram> apply_times() const { return apply_times_; }

  // Unsafe recovery: makes `survivor` the only member, as if by one more entry with `term`, and skips the ids
  // that lost entries may have allocated. The result is durable. Requires term > term(), and that no Raft
  // group is running.
  Result<raft::CheckpointMeta> ForceSingleMember(raft::ReplicaId survivor, raft::Term term);

  // raft::StateMachine:
  raft::CheckpointMeta checkpoint() const override { return checkpoint_; }
  raft::Index applied() const override { return store_->applied(); }
  Status Apply(std::span<const raft::Entry> entries) override;
  void MembersChanged(const raft::Members& members, const raft::MemberChange& change) override;
  void LeadershipChanged(bool leads, raft::Term term) override;
  void TakeCheckpoint(CheckpointDone done) override;
  uint64_t checkpoint_cost_bytes() const override;
  Result<std::unique_ptr<raft::CheckpointReader>> OpenCheckpoint() override;
  Result<std::unique_ptr<raft::CheckpointSink>> ReceiveCheckpoint(const raft::CheckpointMeta& meta) override;
  void Restore(std::unique_ptr<raft::CheckpointSink> sink, const raft::CheckpointMeta& meta,
               Done done) override;

 private:
  // Forwards to whichever store is current.
  class CurrentStoreView final : public kv::View {
   public:
    explicit CurrentStoreView(const std::unique_ptr<kv::KVStore>& store) : store_(store) {}
    Status Get(std::string_view key, std::string* value) const override { return store_->Get(key, value); }
    Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override {
      return store_->Scan(begin, end, visit);
    }

   private:
    const std::unique_ptr<kv::KVStore>& store_;
  };

  CopysetStateMachine(Disk& disk, std::string dir, const Clock& clock, Background& background,
                      MetaEngine engine, const kv::RocksOptions& rocks);
  Status ApplyEntries(std::span<const raft::Entry> entries);

  const std::string dir_;
  const Clock& clock_;
  Background& background_;
  const MetaEngine engine_;
  const std::unique_ptr<StateFiles> files_;
  std::unique_ptr<kv::KVStore> store_;
  const CurrentStoreView stored_{store_};
  meta::ForkView view_{stored_};
  meta::VersionKeeper versions_;
  Observer* observer_ = nullptr;

  raft::CheckpointMeta checkpoint_;  // The newest durable state.
  // The term and the membership as of applied(). The index is that of the entry that last changed either.
  raft::CheckpointMeta position_;
  std::vector<raft::CheckpointMeta>
      positions_;  // The values of position_ since TakeCheckpoint was last called.
  int background_jobs_ = 0;
  const std::shared_ptr<TimeHistogram> apply_times_ = std::make_shared<TimeHistogram>();
};

}  // namespace curvefs::metaserver
