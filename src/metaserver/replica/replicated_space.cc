// File systems of a replicated copyset; what they use, and what becomes free.
#include <algorithm>
#include <utility>

#include "base/log.h"
#include "meta/keys.h"
#include "meta/ops/content.h"
#include "meta/ops/create.h"
#include "metaserver/replica/replicated_copyset.h"
#include "metaserver/space.h"

namespace curvefs::metaserver {
namespace {

constexpr size_t kOrphansAtOnce = 100;      // are being reclaimed; others have their turn in between
constexpr size_t kOrphansPerLook = 20'000;  // of each partition
constexpr Duration kFreedTurn = std::chrono::seconds(30);
constexpr InodeId kCounted{~uint64_t{0}};                    // UsageTree::Complete
constexpr Duration kRecountKept = std::chrono::seconds(10);  // for who asked for it, and asks again

meta::FsContext ContextFor(const meta::SuperBlock& super) {
  return {.fs = super.fs,
          .hash_seed = super.hash_seed,
          .chunk_size = super.chunk_size,
          .encrypted = super.encrypted};
}

}  // namespace

// ---- File systems

const meta::FsContext& ReplicatedCopyset::ContextOf(FsId fs) const {
  auto found = file_systems_.find(fs);
  return found == file_systems_.end() ? fs_ : found->second.context;
}

// From the state, without what is proposed.
Status ReplicatedCopyset::LoadFileSystems() {
  std::map<FsId, FileSystem> found;
  Status failure;
  FsId last;
  RETURN_IF_ERROR(ForEachPartition(*store_, [&](FsId fs, PartitionId) {
    if (fs == std::exchange(last, fs)) return true;
    std::string value;
    Status s = store_->Get(meta::SuperBlockKey(fs), &value);
    if (s.code() == Code::kNotFound) return true;
    auto super = s.ok() ? meta::DecodeSuperBlock(value) : Result<meta::SuperBlock>(Fail(s));
    if (!super) {
      failure = super.error();
      return false;
    }
    FileSystem& entry = found[fs];
    entry.context = ContextFor(*super);
    entry.super = *std::move(super);
    // What was known stays.
    if (auto old = file_systems_.find(fs); old != file_systems_.end()) {
      entry.usage = std::move(old->second.usage);
      entry.recount = std::move(old->second.recount);
      entry.recount_asked = old->second.recount_asked;
      entry.context.track_usage = entry.usage != nullptr;
    }
    return true;
  }));
  RETURN_IF_ERROR(failure);
  file_systems_ = std::move(found);
  return {};
}

void ReplicatedCopyset::Format(meta::SuperBlock super, const std::vector<PartitionId>& partitions,
                               uint32_t mode, uint32_t uid, uint32_t gid, std::function<void(Status)> done) {
  if (!group_->leads()) return done(Code::kNotLeader);
  super.homes = true;
  if (!super.fs || super.chunk_size == 0 || super.block_size == 0 || super.uuid.empty() || partitions.empty())
    return done(
        {Code::kInvalid, "a super block without id, uuid, sizes of chunks and blocks, or partitions"});
  const meta::FsContext context = ContextFor(super);
  auto evaluate = [&](meta::Txn& txn) -> Status {
    std::string value;
    Status there = txn.view().Get(meta::SuperBlockKey(super.fs), &value);
    if (!there.ok() && there.code() != Code::kNotFound) return there;
    const bool known = there.ok();
    for (const PartitionId partition : partitions) {
      if (known) {
        const Status here = meta::CheckHere(txn.view(), super.fs, partition);
        if (here.ok()) continue;
        if (here.code() != Code::kWrongPartition) return here;
      }
      txn.Set(meta::PartitionKey(super.fs, partition), meta::EncodePartition({}));
      if (partition == PartitionId(0)) meta::MakeRoot(txn, mode, uid, gid);
    }
    if (!known) {
      txn.Set(meta::SuperBlockKey(super.fs), meta::EncodeSuperBlock(super));
      return {};
    }
    if (!txn.empty()) return {};
    ASSIGN_OR_RETURN(meta::SuperBlock old, meta::DecodeSuperBlock(value));
    if (old.uuid == super.uuid) return {};
    return {Code::kExists, "file system " + std::to_string(super.fs.value) + " is here already"};
  };
  // Its own context, which this copyset does not know yet.
  meta::Txn txn(*overlay_, context, clock_.Wall());
  Status s = evaluate(txn);
  auto known = [this, done](const Status& settled) { done(settled.ok() ? LoadFileSystems() : settled); };
  if (!s.ok() || txn.empty()) {
    return AfterAll<Status>(std::move(s), std::move(known));
  }
  Status refused = Commit(txn, nullptr, 0, known);
  if (!refused.ok()) done(refused);
}

// ---- Every change

Status ReplicatedCopyset::Commit(meta::Txn& txn, const meta::LockGuard* guard, uint64_t self,
                                 std::function<void(const Status&)> done, bool* early) {
  ASSIGN_OR_RETURN(const kv::WriteBatch batch, txn.ToBatch());
  if (guard != nullptr) {
    Status s = txn.moves_directory() ? guard->CheckDirectoryRename() : Status();
    if (s.ok()) s = guard->CheckWrites(batch);
    if (!s.ok()) {
      (void)MeetsAnother(s, Locks::kKept, *guard);
      return s;
    }
  }
  const FsId id = txn.fs().fs;
  auto found = file_systems_.find(id);
  UsageTree* usage = found == file_systems_.end() ? nullptr : found->second.usage.get();
  UsageTree* recount = usage == nullptr ? nullptr : found->second.recount.get();
  std::vector<meta::UsageChange> changes;
  if (usage) {
    changes = txn.usage_changes();
    if (usage->counted_to() == kCounted && !txn.passes_quotas()) RETURN_IF_ERROR(usage->Check(changes));
  }
  struct Committing {
    Touched touched;
    uint64_t early = 0;  // session
  };
  auto committing = std::make_shared<Committing>();
  if (noted_since_) committing->touched = TouchedBy(batch);
  const std::optional<uint64_t> oldest =
      proposals_.empty() ? std::nullopt : std::optional(proposals_.begin()->first);
  const bool patient = early != nullptr && early_.MayAnswer(self, oldest);
  RETURN_IF_ERROR(Propose(
      batch,
      [this, id, changed = !changes.empty(), self, committing, done = std::move(done)](const Status& s) {
        leases_.End(committing->touched.parts, committing->early);
        if (s.ok() && committing->early == 0 && leases_.Keeps(self))
          TellOwn(self, committing->touched, *store_, false);
        // The figures have it already. Seldom enough to count anew.
        auto fs = file_systems_.find(id);
        if (!s.ok() && changed && fs != file_systems_.end() && fs->second.usage && group_->leads())
          (void)TrackUsage(&fs->second);
        done(s);
      },
      patient));
  if (early_.Proposed(last_proposal_, self, early != nullptr, proposals_.begin()->first, clock_.Steady())) {
    *early = true;
    committing->early = self;
    if (leases_.Keeps(self)) TellOwn(self, committing->touched, *overlay_, true);
  }
  leases_.Begin(committing->touched.parts, committing->early);
  for (const InodeId orphan : txn.new_orphans()) whole_orphans_[{id, orphan}] = looks_ + 1;
  // With what is proposed, as the next change sees it.
  if (usage) usage->Apply(changes);
  if (recount) recount->Apply(changes);
  return {};
}

Status ReplicatedCopyset::StartSpace() {
  led_since_ = clock_.Steady();
  found_sessions_ = sessions_.size() > 0;
  RETURN_IF_ERROR(LoadFileSystems());
  for (auto& [id, fs] : file_systems_) {
    ASSIGN_OR_RETURN(bool limited, HasQuotas(*store_, fs.super));
    if (limited && !write_leases_.contains(id)) RETURN_IF_ERROR(TrackUsage(&fs));
  }
  CountUsage(kUsageSlice);
  return {};
}

void ReplicatedCopyset::StopSpace() {
  for (auto& [id, fs] : file_systems_) {
    fs.usage.reset();
    fs.recount.reset();
    fs.context.track_usage = false;
  }
  turns_.clear();
  reclaiming_.clear();
  to_reclaim_.clear();
  whole_orphans_.clear();
  damaged_orphans_.clear();
}

// ---- Usage and limits

// One that was made by a change like any other since this leader was elected is looked up.
Result<ReplicatedCopyset::FileSystem*> ReplicatedCopyset::Known(FsId id) {
  auto found = file_systems_.find(id);
  if (found == file_systems_.end()) {
    RETURN_IF_ERROR(LoadFileSystems());
    found = file_systems_.find(id);
  }
  if (found == file_systems_.end()) return Fail(Code::kNotFound);
  return &found->second;
}

Result<std::unique_ptr<UsageTree>> ReplicatedCopyset::NewUsage(const FileSystem& fs) const {
  auto tree = std::make_unique<UsageTree>(meta::Quota{fs.super.capacity_bytes, fs.super.capacity_inodes});
  RETURN_IF_ERROR(LoadQuotas(*overlay_, fs.super.fs, tree.get()));
  return tree;
}

Status ReplicatedCopyset::TrackUsage(FileSystem* fs) {
  RETURN_IF_ERROR(PassWriteLease(fs->super.fs, 0, Locks::kKept));  // whose holder does not count
  ASSIGN_OR_RETURN(fs->usage, NewUsage(*fs));
  fs->recount.reset();
  fs->context.track_usage = true;
  return {};
}

// What is proposed counts, since changes count when they are proposed.
void ReplicatedCopyset::CountUsage(size_t inodes) {
  for (auto& [id, fs] : file_systems_) {
    if (fs.recount && clock_.Steady() - fs.recount_asked > kRecountKept) fs.recount.reset();
    for (UsageTree* tree : {fs.usage.get(), fs.recount.get()}) {
      if (tree == nullptr || tree->counted_to() == kCounted) continue;
      if (Status s = AddToUsage(*overlay_, id, inodes, tree); !s.ok())
        Log(LogLevel::kWarning, "usage cannot be counted: " + s.ToString());
      return;
    }
  }
}

void ReplicatedCopyset::SetQuota(FsId id, InodeId dir, const meta::Quota& quota,
                                 std::function<void(Status)> done) {
  if (!group_->leads()) return done(Code::kNotLeader);
  auto known = Known(id);
  if (!known) return done(known.error());
  FileSystem* of = *known;
  if (!of->usage) {
    if (Status s = TrackUsage(of); !s.ok()) return done(s);
    CountUsage(kUsageSlice);
  }
  auto super = std::make_shared<meta::SuperBlock>(of->super);
  Change(
      id, [dir, quota, super](meta::Txn& txn) { return ChangeQuota(txn, dir, quota, super.get()); },
      [this, id, dir, quota, super, done = std::move(done)](const Status& s) {
        auto fs = file_systems_.find(id);
        // The directory may be gone meanwhile, and its quota with it.
        if (s.ok() && fs != file_systems_.end() && fs->second.usage) {
          auto inode = meta::Reader(*overlay_, fs->second.context).GetInode(dir);
          if (dir == kRootInode) fs->second.super = *super;
          for (UsageTree* tree : {fs->second.usage.get(), fs->second.recount.get()}) {
            if (tree != nullptr && inode && inode->nlink > 0) tree->SetQuota(dir, quota);
          }
        }
        done(s);
      });
}

Result<const UsageTree*> ReplicatedCopyset::CountedUsage(FsId id) {
  ASSIGN_OR_RETURN(FileSystem * fs, Known(id));
  if (!fs->usage) RETURN_IF_ERROR(TrackUsage(fs));
  if (fs->usage->counted_to() != kCounted) CountUsage(kUsageAtOnce);
  if (fs->usage->counted_to() != kCounted)
    return Fail(Code::kUnavailable, "the usage of directories is being counted");
  return fs->usage.get();
}

Result<std::vector<InodeId>> ReplicatedCopyset::CheckUsage(FsId id, bool repair) {
  ASSIGN_OR_RETURN(const UsageTree* usage, CountedUsage(id));
  FileSystem& fs = file_systems_.at(id);
  if (!fs.recount) {
    ASSIGN_OR_RETURN(fs.recount, NewUsage(fs));
  }
  fs.recount_asked = clock_.Steady();
  CountUsage(kUsageAtOnce);
  if (fs.recount->counted_to() != kCounted)
    return Fail(Code::kUnavailable, "the usage of directories is being counted anew");
  auto wrong = usage->Differences(*fs.recount, kWrongFiguresTold);
  if (repair) fs.usage = std::move(fs.recount);
  fs.recount.reset();
  return wrong;
}

// ---- What becomes free

// Whoever evaluates reclaims, too. And who waits for a lease may have yet to say what he has open.
bool ReplicatedCopyset::KeepsOthersOut(FsId fs) const {
  const auto held = write_leases_.find(fs);
  return held != write_leases_.end() && (!held->second.content || held->second.wanted);
}

bool ReplicatedCopyset::MayReclaim(OpenFile orphan) const {
  if (KeepsOthersOut(orphan.fs)) return false;
  // Whoever relied on it may have opened it, and not said so yet.
  if (auto whole = whole_orphans_.find(orphan); whole != whole_orphans_.end() && whole->second >= looks_)
    return false;
  return !sessions_.IsOpen(orphan) && !reclaiming_.contains(orphan) && !damaged_orphans_.contains(orphan);
}

void ReplicatedCopyset::ReclaimOrphans() {
  if (settling()) return;
  ++looks_;
  for (auto whole = whole_orphans_.begin(); whole != whole_orphans_.end();) {
    auto& [orphan, until] = *whole;
    // Its time runs while nobody has it open, and nobody is kept from saying so.
    if (until >= looks_ && (sessions_.IsOpen(orphan) || KeepsOthersOut(orphan.fs))) ++until;
    const bool named = until + 1 == looks_ &&
                       !meta::Reader(*overlay_, ContextOf(orphan.fs)).IsOrphan(orphan.inode).value_or(true);
    whole = named ? whole_orphans_.erase(whole) : std::next(whole);
  }
  to_reclaim_.clear();
  Status s = ForEachPartition(*store_, [&](FsId fs, PartitionId partition) {
    const size_t most = to_reclaim_.size() + kOrphansPerLook;
    return KeepsOthersOut(fs) || FindOrphans(*store_, fs, partition, [&](InodeId inode) {
                                   if (MayReclaim({fs, inode})) to_reclaim_.push_back({fs, inode});
                                   return to_reclaim_.size() < most;
                                 }).ok();
  });
  if (!s.ok()) Log(LogLevel::kWarning, "orphans cannot be listed: " + s.ToString());
  ReclaimNext();
}

// A few of those that were found; when they are done, the next.
void ReplicatedCopyset::ReclaimNext() {
  std::vector<std::pair<OpenFile, uint32_t>> orphans;  // with their shares of one turn of the loop
  for (uint32_t records = 0; !to_reclaim_.empty() && records < kReclaimSlice; to_reclaim_.pop_front()) {
    const OpenFile orphan = to_reclaim_.front();
    if (!MayReclaim(orphan)) continue;
    // A step looks at a whole chunk however little it removes: a file that may have many records gets much.
    const uint64_t pages = Proposed(orphan.fs).GetInode(orphan.inode).value_or(meta::Inode()).length / 4096;
    const auto most =
        static_cast<uint32_t>(std::clamp<uint64_t>(pages, kReclaimSlice / kOrphansAtOnce, kReclaimSlice));
    records += orphans.emplace_back(orphan, most).second;
    reclaiming_.insert(orphan);
    whole_orphans_.erase(orphan);
  }
  for (const auto& share : orphans) {
    const OpenFile orphan = share.first;
    Change(
        orphan.fs, [share](meta::Txn& txn) { return meta::Reclaim(txn, share.first.inode, share.second); },
        [this, orphan](const Result<bool>& done) {
          reclaiming_.erase(orphan);
          if (!done && done.error().code() == Code::kCorrupt) {
            damaged_orphans_.insert(orphan);
            Log(LogLevel::kWarning,
                "the deleted inode " + std::to_string(orphan.inode.value) + " of file system " +
                    std::to_string(orphan.fs.value) +
                    " is damaged and keeps its space (run `curvefs fsck`): " + done.error().ToString());
          }
          if (done && !*done) to_reclaim_.push_back(orphan);
          if (done && reclaiming_.empty()) pins_.WhenResumed([this] { ReclaimNext(); });
        },
        Locks::kInner);
  }
}

bool ReplicatedCopyset::HasTurn(uint64_t session, FsId fs, Chore chore) {
  auto& [whose, until] = turns_[{fs, chore}];
  const SteadyTime now = clock_.Steady();
  if (whose != session && now < until) return false;
  whose = session;
  until = now + kFreedTurn;
  return true;
}

// An object whose record of being free is committed is dead for good: no id is used twice. So it does no harm
// if two delete it, and none is forgotten: the record goes after the object.
Result<std::vector<object::ObjectName>> ReplicatedCopyset::FreedFor(uint64_t session, FsId fs, size_t max) {
  std::vector<object::ObjectName> names;
  Status failure;
  RETURN_IF_ERROR(ForEachPartition(*store_, [&](FsId of, PartitionId partition) {
    if (of == fs) failure = FindFreed(*store_, fs, partition, &names, max);
    return failure.ok() && names.size() < max;
  }));
  RETURN_IF_ERROR(failure);
  if (!names.empty() && !HasTurn(session, fs, Chore::kDelete)) names.clear();
  return names;
}

}  // namespace curvefs::metaserver
