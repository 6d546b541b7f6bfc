#include "client/delegation/leased_meta.h"

#include <algorithm>
#include <utility>

#include "client/list_page.h"
#include "client/rpc/pause.h"

namespace curvefs::client {
namespace {

using meta::Reader;
using meta::Txn;

constexpr Duration kReclaimAfter =
    std::chrono::milliseconds(5);          // most are gone before anybody hears of them
constexpr uint32_t kReclaimSlice = 2'000;  // records in one go

}  // namespace

LeasedMeta::LeasedMeta(ClusterMeta& below, WriteLease::Options lease)
    : below_(below),
      remote_(*below.SoleCopyset().meta),
      lease_(*below.SoleCopyset().copyset, Complete(std::move(lease))),
      reclaim_(kReclaimAfter, [this] { ReclaimOrphans(); }) {}

WriteLease::Options LeasedMeta::Complete(WriteLease::Options options) {
  options.context = below_.context();
  options.before_taking = [this] {
    remote_.SayAccessTimes();
    Status s = below_.Sync();
    MutexLock lock(mu_);
    if (failure_.ok()) failure_ = std::move(s);
  };
  options.before_giving_back = [this] {
    remote_.leases().Clear();  // nothing is kept there; the kernel relies on what was evaluated here
    // It cannot be told to forget where directories are, and the leader does not know that it relies on that.
    proto::LeaseRecall all;
    all.set_all(true);
    PauseFor(remote_.leases().PlacesRelied(all));
    return remote_.SayOpen();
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

// ---- Names

Result<meta::Inode> LeasedMeta::Lookup(InodeId parent, std::string_view name) {
  return Read([&](const Reader& r) { return meta::Lookup(r, parent, name); },
              [&] { return below_.Lookup(parent, name); });
}
Result<std::vector<MetaClient::Listed>> LeasedMeta::List(InodeId dir, uint64_t cookie, uint32_t max,
                                                         bool with_inodes) {
  return Read([&](const Reader& r) { return ListPage(r, dir, cookie, max, with_inodes); },
              [&] { return below_.List(dir, cookie, max, with_inodes); });
}
Result<meta::Inode> LeasedMeta::Create(const meta::CreateRequest& request) {
  return Change([&](Txn& t) { return meta::Create(t, request); }, [&] { return below_.Create(request); });
}
Result<meta::Inode> LeasedMeta::CreateUnnamed(const meta::CreateRequest& request) {
  return Change([&](Txn& t) { return meta::CreateUnnamed(t, request); },
                [&] { return below_.CreateUnnamed(request); });
}
Result<meta::Inode> LeasedMeta::Link(InodeId inode, InodeId parent, std::string_view name) {
  return Change([&](Txn& t) { return meta::Link(t, inode, parent, name); },
                [&] { return below_.Link(inode, parent, name); });
}
Result<meta::Inode> LeasedMeta::Unlink(InodeId parent, std::string_view name, InodeId trash) {
  return Change([&](Txn& t) { return meta::Unlink(t, parent, name, trash); },
                [&] { return below_.Unlink(parent, name, trash); });
}
Result<meta::Inode> LeasedMeta::RemoveDirectory(InodeId parent, std::string_view name, InodeId trash) {
  return Change([&](Txn& t) { return meta::RemoveDirectory(t, parent, name, trash); },
                [&] { return below_.RemoveDirectory(parent, name, trash); });
}
Result<meta::RenameReply> LeasedMeta::Rename(const meta::RenameRequest& request) {
  return Change([&](Txn& t) { return meta::Rename(t, request); }, [&] { return below_.Rename(request); });
}

// ---- Attributes

Result<meta::Inode> LeasedMeta::GetInode(InodeId inode) {
  return Read([&](const Reader& r) { return r.GetInode(inode); }, [&] { return below_.GetInode(inode); });
}
Result<meta::Inode> LeasedMeta::SetAttributes(const meta::SetAttrRequest& request) {
  if (request.size) RETURN_IF_ERROR(CheckLocks(request.inode));
  return Change([&](Txn& t) { return meta::SetAttributes(t, request); },
                [&] { return below_.SetAttributes(request); });
}
Status LeasedMeta::NoteAccess(InodeId inode, Timestamp time) {
  auto noted = Change(
      [&](Txn& t) -> Result<bool> {
        RETURN_IF_ERROR(meta::Touch(t, inode, time));
        return true;
      },
      [&]() -> Result<bool> {
        RETURN_IF_ERROR(below_.NoteAccess(inode, time));
        return true;
      });
  return noted ? Status() : noted.error();
}
Result<meta::Inode> LeasedMeta::SetXattr(const meta::SetXattrRequest& request) {
  return Change([&](Txn& t) { return meta::SetXattr(t, request); }, [&] { return below_.SetXattr(request); });
}
Result<meta::Inode> LeasedMeta::RemoveXattr(InodeId inode, std::string_view name) {
  return Change([&](Txn& t) { return meta::RemoveXattr(t, inode, name); },
                [&] { return below_.RemoveXattr(inode, name); });
}
Result<std::string> LeasedMeta::GetXattr(InodeId inode, std::string_view name) {
  return Read([&](const Reader& r) { return meta::GetXattr(r, inode, name); },
              [&] { return below_.GetXattr(inode, name); });
}
Result<std::string> LeasedMeta::ListXattrs(InodeId inode) {
  return Read([&](const Reader& r) { return meta::ListXattrs(r, inode); },
              [&] { return below_.ListXattrs(inode); });
}

Duration LeasedMeta::AttrTtl(const meta::Inode& inode) {
  const Duration held = lease_.Holds();
  return held > Duration() ? held : below_.AttrTtl(inode);
}

bool LeasedMeta::DentryLeaseHolds(InodeId parent, std::string_view name, InodeId dir) {
  return lease_.Holds() > Duration() || below_.DentryLeaseHolds(parent, name, dir);
}

// ---- Content

Result<std::vector<meta::ChunkRecord>> LeasedMeta::Records(InodeId inode, uint64_t offset, uint64_t len) {
  return Read([&](const Reader& r) { return meta::RecordsInRange(r, inode, offset, len); },
              [&] { return below_.Records(inode, offset, len); });
}
Result<std::vector<Result<meta::AppendReply>>> LeasedMeta::AppendChunks(
    const std::vector<meta::AppendRequest>& requests) {
  return Change([&](Txn& t) { return meta::AppendChunks(t, requests); },
                [&]() -> Result<std::vector<Result<meta::AppendReply>>> {
                  // The lease was lost on the way here, and with it what their versions count.
                  if (std::ranges::any_of(requests, [&](const auto& r) { return lease_.IsVoid(r.inode); }))
                    return Fail(Code::kBusy);
                  return below_.AppendChunks(requests);
                });
}
Result<std::vector<Status>> LeasedMeta::ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) {
  return Change([&](Txn& t) { return meta::ReplaceChunks(t, requests); },
                [&] { return below_.ReplaceChunks(requests); });
}
Result<meta::Inode> LeasedMeta::ZeroRange(InodeId inode, uint64_t offset, uint64_t len, bool kill_suid_gid) {
  RETURN_IF_ERROR(CheckLocks(inode));
  return Change([&](Txn& t) { return meta::ZeroRange(t, inode, offset, len, kill_suid_gid); },
                [&] { return below_.ZeroRange(inode, offset, len, kill_suid_gid); });
}
Result<meta::Inode> LeasedMeta::Allocate(InodeId inode, uint64_t end, bool extend, bool kill_suid_gid) {
  return Change([&](Txn& t) { return meta::Allocate(t, inode, end, extend, kill_suid_gid); },
                [&] { return below_.Allocate(inode, end, extend, kill_suid_gid); });
}
Result<meta::CloneReply> LeasedMeta::CloneRange(const meta::CloneRequest& request) {
  RETURN_IF_ERROR(CheckLocks(request.to));
  return Change([&](Txn& t) { return meta::CloneRange(t, request); },
                [&] { return below_.CloneRange(request); });
}
Result<ObjectId> LeasedMeta::NewChunks(uint32_t n) {
  auto first =
      Change([&](Txn& t) { return t.NewChunks(PartitionId(0), n); }, [&] { return below_.NewChunks(n); });
  if (first) RETURN_IF_ERROR(lease_.Commit());
  return first;
}

// ---- Open files

Result<meta::Inode> LeasedMeta::OpenInode(InodeId inode) {
  return Read([&](const Reader& r) { return r.GetInode(inode); }, [&] { return below_.OpenInode(inode); },
              [&](const meta::Inode& opened) { remote_.NoteOpened(opened.id); });
}
Result<meta::Inode> LeasedMeta::CreateOpen(const meta::CreateRequest& request) {
  return Change(
      [&](Txn& t) {
        return request.name.empty() ? meta::CreateUnnamed(t, request) : meta::Create(t, request);
      },
      [&] { return below_.CreateOpen(request); },
      [&](const meta::Inode& made) { remote_.NoteOpened(made.id); });
}

// The copyset gives back the space of an orphan that nobody has open; while the lease is held that is ours.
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
      auto reclaimed = operation.Change([&](Txn& t) { return meta::Reclaim(t, orphan, kReclaimSlice); });
      gone = !reclaimed || !*reclaimed || **reclaimed;
    }
  }
}

// ---- Locks: the copyset keeps them, as ever

// An append to a shared file is a section of the lease: nobody else appends meanwhile.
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
  // Of an inode that the copyset must have heard of.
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

// ---- Of all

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
// There is no lease where there are limits.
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
