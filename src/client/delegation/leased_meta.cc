#include "client/delegation/leased_meta.h"

#include <algorithm>
#include <utility>
#include <variant>

#include "client/rpc/pause.h"

namespace curvefs::client {
namespace {

using meta::Reader;
using meta::Txn;

// Most orphans are purged before they are ever sent.
constexpr Duration kReclaimAfter = std::chrono::milliseconds(5);
constexpr uint32_t kReclaimSlice = 2'000;  // Records per purge step.

}  // namespace

LeasedMeta::LeasedMeta(ClusterMeta& below, WriteLease::Options lease)
    : below_(below),
      remote_(*below.SoleCopyset().meta),
      lease_(*below.SoleCopyset().copyset, Complete(std::move(lease))),
      reclaim_(kReclaimAfter, [this] { ReclaimOrphans(); }) {}

WriteLease::Options LeasedMeta::Complete(WriteLease::Options options) {
  options.context = below_.context();
  options.before_taking = [this] {
    remote_.FlushAccessTimes();
    Status s = below_.Sync();
    MutexLock lock(mu_);
    if (failure_.ok()) failure_ = std::move(s);
  };
  options.before_giving_back = [this] {
    remote_.leases().Clear();  // The cache is empty; this invalidates the kernel's cached attributes.
    // The kernel's directory dentries cannot be invalidated, and the leader does not know about them.
    proto::LeaseRecall all;
    all.set_all(true);
    PauseFor(remote_.leases().RemainingDentryTtl(all));
    return remote_.ReportOpenInodes();
  };
  return options;
}

void LeasedMeta::Finish() {
  reclaim_.Stop();
  lease_.Finish();
}

template <typename F, typename Ask, typename Then>
auto LeasedMeta::Read(F f, Ask ask, Then then) -> decltype(ask()) {
  for (;;) {
    WriteLease::Operation operation(lease_, false);
    if (!operation.own()) return ask();
    auto result = operation.Read(f);
    if (result && *result) then(**result);
    if (result) return *std::move(result);
  }
}

template <typename F, typename Ask, typename Then>
auto LeasedMeta::Change(F f, Ask ask, Then then) -> decltype(ask()) {
  for (;;) {
    WriteLease::Operation operation(lease_, true);
    if (!operation.own()) return ask();
    auto result = operation.Change(f);
    if (result && *result) then(**result);
    if (result) return *std::move(result);
  }
}

template <typename Op>
Result<typename Op::Reply> LeasedMeta::Run(const Op& op) {
  const auto forward = [&] { return below_.Execute(op); };
  if constexpr (meta::kIsMutation<Op>) {
    if (op.flags().needs_intact_locks) RETURN_IF_ERROR(CheckLocks(op.routing_inode()));
    return Change([&](Txn& txn) { return op.Evaluate(txn); }, forward);
  } else {
    return Read([&](const Reader& reader) { return op.Evaluate(reader); }, forward);
  }
}

Result<meta::AnyReply> LeasedMeta::ExecuteAny(const meta::AnyOp& any) {
  return std::visit([this](const auto& op) -> Result<meta::AnyReply> { return Run(op); }, any);
}

Status LeasedMeta::NoteAccess(InodeId inode, Timestamp time) {
  auto noted = Change(
      [&](Txn& t) -> Result<bool> {
        RETURN_IF_ERROR(meta::RaiseAccessTime(t, inode, time));
        return true;
      },
      [&]() -> Result<bool> {
        RETURN_IF_ERROR(below_.NoteAccess(inode, time));
        return true;
      });
  return noted ? Status() : noted.error();
}

Duration LeasedMeta::AttrTtl(const meta::Inode& inode) {
  const Duration held = lease_.Holds();
  return held > Duration() ? held : below_.AttrTtl(inode);
}

bool LeasedMeta::DentryLeaseHolds(InodeId parent, std::string_view name, InodeId dir) {
  return lease_.Holds() > Duration() || below_.DentryLeaseHolds(parent, name, dir);
}

// ---- File data

Result<std::vector<meta::ChunkRecord>> LeasedMeta::GetChunkRecords(InodeId inode, uint64_t offset,
                                                                   uint64_t len) {
  return Read([&](const Reader& r) { return meta::RecordsInRange(r, inode, offset, len); },
              [&] { return below_.GetChunkRecords(inode, offset, len); });
}
Result<std::vector<Result<meta::AppendReply>>> LeasedMeta::AppendChunks(
    const std::vector<meta::AppendRequest>& requests) {
  return Change([&](Txn& t) { return meta::AppendChunks(t, requests); },
                [&]() -> Result<std::vector<Result<meta::AppendReply>>> {
                  // The lease was lost meanwhile, so the versions in these requests are unreliable.
                  if (std::ranges::any_of(requests, [&](const auto& r) { return lease_.IsVoid(r.inode); }))
                    return Fail(Code::kBusy);
                  return below_.AppendChunks(requests);
                });
}
Result<std::vector<Status>> LeasedMeta::ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) {
  return Change([&](Txn& t) { return meta::ReplaceChunks(t, requests); },
                [&] { return below_.ReplaceChunks(requests); });
}
Result<ObjectId> LeasedMeta::AllocateObjectIds(uint32_t n) {
  auto first = Change([&](Txn& t) { return t.AllocateObjectIds(PartitionId(0), n); },
                      [&] { return below_.AllocateObjectIds(n); });
  if (first) RETURN_IF_ERROR(lease_.Commit());
  return first;
}

// ---- Open files

Result<meta::Inode> LeasedMeta::OpenInode(InodeId inode) {
  return Read([&](const Reader& r) { return r.GetInode(inode); }, [&] { return below_.OpenInode(inode); },
              [&](const meta::Inode& opened) { remote_.NoteOpened(opened.id); });
}
Result<meta::Inode> LeasedMeta::CreateOpen(const meta::CreateOp& request) {
  return Change(
      [&](Txn& t) {
        return request.name.empty() ? meta::CreateUnnamed(t, request) : meta::Create(t, request);
      },
      [&] { return below_.CreateOpen(request); },
      [&](const meta::Inode& made) { remote_.NoteOpened(made.id); });
}

// The copyset normally purges orphans that are not open. While the lease is held, this mount does.
void LeasedMeta::ReleaseOrphan(InodeId inode) {
  {
    MutexLock lock(mu_);
    orphans_.push_back(inode);
  }
  reclaim_.Schedule();
}

void LeasedMeta::ReclaimOrphans() {
  std::vector<InodeId> orphans;
  {
    MutexLock lock(mu_);
    orphans.swap(orphans_);
  }
  for (const InodeId orphan : orphans) {
    for (bool gone = lease_.OpenElsewhere(orphan); !gone;) {
      WriteLease::Operation operation(lease_, false);
      if (!operation.own()) break;
      auto reclaimed = operation.Change([&](Txn& t) { return meta::PurgeOrphan(t, orphan, kReclaimSlice); });
      gone = !reclaimed || !*reclaimed || **reclaimed;
    }
  }
}

// ---- Locks, which the copyset manages even under the lease

// An append to a shared file is a section of the lease, so no other mount appends concurrently.
Status LeasedMeta::SetLock(InodeId inode, const meta::FileLock& lock) {
  if (lock.kind == meta::LockKind::kAppend) {
    if (lock.type == meta::LockType::kUnlock) {
      bool own = false;
      {
        MutexLock held(mu_);
        own = appending_.erase(inode) > 0;
      }
      if (own) return lease_.EndSection();
    } else if (lease_.BeginSection()) {
      MutexLock held(mu_);
      appending_.insert(inode);
      return {};
    }
  }
  // The copyset must know the inode before it can lock it.
  RETURN_IF_ERROR(lease_.Commit());
  return below_.SetLock(inode, lock);
}
Result<std::optional<meta::FileLock>> LeasedMeta::LockConflict(InodeId inode, const meta::FileLock& wanted) {
  return below_.LockConflict(inode, wanted);
}
bool LeasedMeta::HoldsLock(InodeId inode, const std::function<bool(const meta::FileLock&)>& which) {
  return below_.HoldsLock(inode, which);
}
bool LeasedMeta::ReleaseLocks(InodeId inode, const std::function<bool(const meta::FileLock&)>& which) {
  return below_.ReleaseLocks(inode, which);
}

// ---- The whole file system

Status LeasedMeta::Sync() {
  Status s = lease_.Sync();
  Status below = below_.Sync();
  MutexLock lock(mu_);
  Status before = std::exchange(failure_, Status());
  return !s.ok() ? s : !below.ok() ? below : before;
}
Result<MetaUsage> LeasedMeta::Usage() {
  return Read(
      [&](const Reader& r) -> Result<MetaUsage> {
        ASSIGN_OR_RETURN(const meta::PartitionRecord counters, r.GetPartition(PartitionId(0)));
        return MetaUsage{.inodes = counters.inodes, .bytes = counters.bytes};
      },
      [&] { return below_.Usage(); });
}
// A file system with quotas has no write lease, so no limits apply under one.
std::vector<Limit> LeasedMeta::LimitsAbove(InodeId inode) {
  return *Read([](const Reader&) { return Result<std::vector<Limit>>(std::in_place); },
               [&] { return Result<std::vector<Limit>>(below_.LimitsAbove(inode)); });
}
std::string LeasedMeta::StatsText() {
  const WriteLease::Counters c = lease_.counters();
  std::string text = below_.StatsText();
  for (auto [name, value] : std::initializer_list<std::pair<const char*, uint64_t>>{
           {"held", c.held},
           {"taken", c.taken},
           {"refused", c.refused},
           {"wanted", c.wanted},
           {"changes", c.changes},
           {"batches", c.batches},
           {"reads", c.reads},
           {"records", c.records},
           {"lost", c.lost},
           {"files", lease_.files_kept()},
           {"files_lost", lease_.files_lost()},
       }) {
    text += std::string("write_lease_") + name + " " + std::to_string(value) + "\n";
  }
  return text;
}

}  // namespace curvefs::client
