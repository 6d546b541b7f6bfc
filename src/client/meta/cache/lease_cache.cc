#include "client/meta/cache/lease_cache.h"

#include <algorithm>
#include <tuple>
#include <unordered_set>

#include "meta/proto/meta_wire.h"

namespace curvefs::client {
namespace {

// Renew when less than this remains. A leader grants 500 ms, or half of that just before it renews its own
// lease.
constexpr Duration kRenewBefore = std::chrono::milliseconds(240);
// An idle leader has little lease time to grant, but has more after one round of Raft messages.
constexpr Duration kFirstPause = std::chrono::milliseconds(1), kLongestPause = std::chrono::milliseconds(50);

// Returns the memory use, in units of about one dentry.
size_t SizeOf(const LeaseCache::Extents& content) {
  size_t size = 1;
  for (const meta::ChunkRecord& record : content.records)
    size +=
        1 + (record.inline_data.size() + record.foreign.size()) / 256 + record.location.extents.size() / 16;
  return size;
}

// Returns whether stat(2) would show the same. The access time may be later, because this mount's updates are
// delayed.
bool ShowsTheSame(const meta::Inode& cached, const meta::Inode& now) {
  const auto shown = [](const meta::Inode& i) {
    return std::tie(i.length, i.mtime, i.ctime, i.mode, i.uid, i.gid, i.nlink, i.bytes, i.rdev);
  };
  return shown(cached) == shown(now) && cached.atime <= now.atime;
}

}  // namespace

LeaseCache::Ticket LeaseCache::Begin() const {
  MutexLock lock(mu_);
  return {sequence_};
}

LeaseCache::Attempt LeaseCache::BeginAttempt(size_t server) const {
  MutexLock lock(mu_);
  auto it = disconnects_.find(server);
  return {.server = server, .connection = it == disconnects_.end() ? 0 : it->second, .sent = clock_.Steady()};
}

void LeaseCache::Insert(const Ticket& ticket, const Attempt& attempt, const proto::ResponseHeader& header,
                        const Facts& facts) {
  if (header.lease_epoch() == 0) return;
  MutexLock lock(mu_);
  auto lost = disconnects_.find(attempt.server);
  if (ticket.sequence < floor_ || (lost != disconnects_.end() && lost->second != attempt.connection)) return;
  const SteadyTime until = attempt.sent + std::chrono::microseconds(header.lease_us());
  if (epoch_ != header.lease_epoch() || server_ != attempt.server) {
    ClearLocked();
    epoch_ = header.lease_epoch();
    server_ = attempt.server;
    until_ = until;
    floor_ = ticket.sequence;  // This reply comes from the new leader, and reflects all of its recalls.
  }
  until_ = std::max(until_, until);
  const std::unordered_set<uint64_t> busy_inodes(header.busy_inode_id().begin(),
                                                 header.busy_inode_id().end());
  auto busy = [&](InodeId inode) { return busy_inodes.contains(inode.value); };
  const auto cache_inode = [&](const meta::Inode& inode) CURVEFS_REQUIRES(mu_) {
    if (SlotOf(inode_slots_, inode.id) <= ticket.sequence && !busy(inode.id)) PutInode({inode});
  };
  const auto names_of = [&](InodeId dir) CURVEFS_REQUIRES(mu_) {
    return SlotOf(name_slots_, dir) <= ticket.sequence && !busy(dir) ? AddDirectory(dir) : nullptr;
  };
  for (const meta::Inode& inode : facts.inodes) cache_inode(inode);
  for (const Name& name : facts.names) {
    if (Directory* directory = names_of(name.dir))
      PutName(directory, name.name, {.inode = name.inode, .remote = name.remote});
  }
  for (const auto& [dir, page] : facts.pages) {
    Directory* directory = names_of(dir);
    for (const meta::DirEntry& entry : page->entries) {
      const bool remote = !entry.inode.id;
      if (!remote) cache_inode(entry.inode);
      if (directory != nullptr)
        PutName(directory, entry.name, {.inode = entry.dentry.inode, .remote = remote});
    }
    if (directory != nullptr) PutPage(directory, page);
  }
  for (const auto& [inode, extents] : facts.extents) {
    if (SlotOf(inode_slots_, inode) <= ticket.sequence && !busy(inode)) PutExtents(inode, extents);
  }
  ChargeBudget();
}

void LeaseCache::PutInode(LeasedAttributes attributes) {
  const InodeId inode = attributes.inode.id;
  CachedInode& entry = table_.FindOrAdd(inode);
  entry.Lease(std::move(attributes));
  if (entry.HasLeasedState()) leased_.insert(inode);
}

LeaseCache::Directory* LeaseCache::AddDirectory(InodeId dir) {
  std::unique_ptr<Directory>& directory = table_.FindOrAdd(dir).records.directory;
  if (!directory) directory = std::make_unique<Directory>();
  leased_.insert(dir);
  return directory.get();
}

void LeaseCache::PutExtents(InodeId inode, const std::shared_ptr<const Extents>& extents) {
  leased_.insert(inode);
  auto& cached = table_.FindOrAdd(inode).records.extents;
  std::erase_if(cached, [&](const auto& old) CURVEFS_REQUIRES(mu_) {
    if (old->begin < extents->begin || old->end > extents->end) return false;
    records_ -= SizeOf(*old);
    return true;
  });
  cached.push_back(extents);
  records_ += SizeOf(*extents);
}

std::shared_ptr<const LeaseCache::Extents> LeaseCache::FindExtents(InodeId inode, uint64_t begin,
                                                                   uint64_t end) {
  MutexLock lock(mu_);
  const CachedInode& entry = table_.Get(inode);
  if (!Usable(entry)) return nullptr;
  for (const auto& cached : entry.records.extents) {
    if (cached->begin <= begin && end <= cached->end) return cached;
  }
  return nullptr;
}

std::shared_ptr<const LeaseCache::Page> LeaseCache::PageAfter(InodeId dir, uint64_t cookie) {
  MutexLock lock(mu_);
  const Directory* directory = UsableDirectory(dir);
  if (directory == nullptr) return nullptr;
  for (const auto& page : directory->pages) {
    if (page->after > cookie) continue;
    if (page->last || (!page->entries.empty() && cookie < page->entries.back().cookie)) return page;
  }
  return nullptr;
}

bool LeaseCache::Usable(const CachedInode& entry) const {
  return paused_ == 0 && entry.mutations == 0 && clock_.Steady() < until_;
}

const LeaseCache::Directory* LeaseCache::UsableDirectory(InodeId dir) const {
  const CachedInode& entry = table_.Get(dir);
  return Usable(entry) ? entry.records.directory.get() : nullptr;
}

bool LeaseCache::NeedsRenewal() {
  mu_.AssertHeld();
  const SteadyTime now = clock_.Steady();
  if (until_ - now > kRenewBefore || now < renew_at_) return false;
  const bool futile = now - renew_at_ < kLongestPause;  // The last renewal did not gain enough time.
  renew_pause_ = std::clamp(futile ? 2 * renew_pause_ : Duration(), kFirstPause, kLongestPause);
  renew_at_ = now + renew_pause_;
  return true;
}

std::optional<meta::Inode> LeaseCache::Inode(InodeId inode) {
  MutexLock lock(mu_);
  return InodeLocked(table_.Get(inode));
}

std::optional<meta::Inode> LeaseCache::InodeLocked(const CachedInode& entry) {
  mu_.AssertHeld();
  const bool hit = Remaining(entry) > Duration() && !NeedsRenewal();
  ++(hit ? counters_.hits : counters_.misses);
  return hit ? std::optional(entry.leased()->inode) : std::nullopt;
}

std::optional<LeaseCache::Found> LeaseCache::Lookup(InodeId dir, std::string_view name) {
  MutexLock lock(mu_);
  const Directory* directory = UsableDirectory(dir);
  if (directory == nullptr) return std::nullopt;
  if (const auto entry = directory->names.find(name); entry != directory->names.end()) return entry->second;
  return directory->complete ? std::optional(Found()) : std::nullopt;
}

void LeaseCache::PutName(Directory* directory, std::string_view name, const Found& cached) {
  names_ += directory->names.insert_or_assign(std::string(name), cached).second ? 1 : 0;
}

void LeaseCache::PutPage(Directory* directory, const std::shared_ptr<const Page>& page) {
  std::erase_if(directory->pages, [&](const auto& old) CURVEFS_REQUIRES(mu_) {
    if (old->after != page->after) return false;
    names_ -= old->entries.size();
    return true;
  });
  directory->pages.push_back(page);
  names_ += page->entries.size();
  directory->complete |= page->after <= meta::kMaxReservedCookie && page->last;
}

void LeaseCache::Drop(InodeId inode) {
  SlotOf(inode_slots_, inode) = sequence_;
  if (!leased_.contains(inode)) return;
  table_.Update(inode, [&](CachedInode& entry) {
    mu_.AssertHeld();
    constexpr size_t kFew = 32, kMaxChurn = 256;
    entry.Recall();
    for (const auto& extents : std::exchange(entry.records.extents, {})) {
      const size_t size = SizeOf(*extents);
      records_ -= size;
      if (size > kFew) SlotOf(churn_, inode) = std::max(SlotOf(churn_, inode), std::min(size / 8, kMaxChurn));
    }
    if (!entry.HasLeasedState()) leased_.erase(inode);
  });
}

bool LeaseCache::ExtentsChurn(InodeId inode) {
  MutexLock lock(mu_);
  uint64_t& left = SlotOf(churn_, inode);
  return left > 0 && left-- > 0;
}

void LeaseCache::DropNames(InodeId dir) {
  SlotOf(name_slots_, dir) = sequence_;
  if (!table_.Get(dir).records.directory) return;
  table_.Update(dir, [&](CachedInode& entry) {
    mu_.AssertHeld();
    DropPages(entry.records.directory.get());
    names_ -= std::exchange(entry.records.directory, nullptr)->names.size();
    if (!entry.HasLeasedState()) leased_.erase(dir);
  });
}

void LeaseCache::DropName(InodeId dir, const std::string& name) {
  SlotOf(name_slots_, dir) = sequence_;
  Directory* directory = table_.Get(dir).records.directory.get();
  if (directory == nullptr) return;
  DropPages(directory);
  names_ -= directory->names.erase(name);
  directory->complete = false;
}

void LeaseCache::DropPages(Directory* directory) {
  for (const auto& page : directory->pages) names_ -= page->entries.size();
  directory->pages.clear();
}

Duration LeaseCache::RemainingTtl(const meta::Inode& inode) const {
  MutexLock lock(mu_);
  const CachedInode& entry = table_.Get(inode.id);
  return entry.leased() && ShowsTheSame(entry.leased()->inode, inode) ? Remaining(entry) : Duration();
}

void LeaseCache::Watch(AttributeWatcher watcher) {
  MutexLock lock(mu_);
  watcher_ = std::move(watcher);
}

// An empty list means all inodes.
void LeaseCache::NotifyWatcher(const std::vector<InodeId>& changed) {
  if (watcher_.changed) watcher_.changed(changed);
}

Duration LeaseCache::RemainingNameTtl(InodeId dir, std::string_view name, InodeId inode) const {
  MutexLock lock(mu_);
  const Directory* directory = UsableDirectory(dir);
  if (directory == nullptr) return {};
  const auto entry = directory->names.find(name);
  return entry != directory->names.end() && entry->second.inode == inode ? Remaining() : Duration();
}

Duration LeaseCache::Remaining() const {
  mu_.AssertHeld();
  return std::max(until_ - clock_.Steady(), Duration());
}

Duration LeaseCache::Remaining(const CachedInode& entry) const {
  mu_.AssertHeld();
  if (!entry.leased() || entry.mutations > 0 || paused_ > 0) return {};
  return std::max(std::min(until_, entry.leased()->until) - clock_.Steady(), Duration());
}

void LeaseCache::NotifyChanged(const std::vector<InodeId>& inodes) {
  mu_.AssertHeld();
  if (!inodes.empty()) NotifyWatcher(inodes);
}

void LeaseCache::Invalidate(const std::vector<InodeId>& inodes) {
  mu_.AssertHeld();
  ++sequence_;
  for (const InodeId inode : inodes) {
    Drop(inode);
    DropNames(inode);
  }
}

bool LeaseCache::RecallNames(const proto::LeaseRecall& recall, std::function<void()> done) const {
  NameRecall names{.all = recall.all()};
  for (const uint64_t dir : recall.dir_inode_id()) names.directories.emplace_back(dir);
  for (const proto::LeaseName& name : recall.changing_name())
    names.names.emplace_back(InodeId(name.dir_inode_id()), name.name());
  if (!names.all && names.directories.empty() && names.names.empty()) return true;
  MutexLock lock(mu_);
  return !watcher_.names_recalled || watcher_.names_recalled(names, std::move(done));
}

bool LeaseCache::NotifyDataChanged(const proto::FileVersion& file, std::function<void()> done) const {
  MutexLock lock(mu_);
  return !watcher_.data_changed ||
         watcher_.data_changed({InodeId(file.inode_id()), file.version(), file.length()}, std::move(done));
}

void LeaseCache::ApplyRecall(const proto::LeaseRecall& recall) {
  MutexLock lock(mu_);
  ++sequence_;
  ++counters_.recalls;
  if (recall.all()) return ClearLocked();
  const bool current = epoch_ != 0 && recall.lease_epoch() == epoch_;
  std::vector<InodeId> changed;
  for (const uint64_t inode : recall.inode_id()) changed.emplace_back(inode);
  for (const proto::Inode& inode : recall.inode()) changed.emplace_back(inode.inode_id());
  if (!changed.empty()) NotifyWatcher(changed);
  for (const uint64_t inode : recall.inode_id()) Drop(InodeId(inode));
  for (const uint64_t dir : recall.dir_inode_id()) DropNames(InodeId(dir));
  for (const proto::LeaseName& name : recall.changing_name())
    DropName(InodeId(name.dir_inode_id()), name.name());
  for (const auto& accessed : recall.accessed()) {
    if (CachedInode* entry = table_.Find(InodeId(accessed.inode_id())); entry != nullptr && entry->leased())
      entry->leased()->inode.atime = std::max(entry->leased()->inode.atime, Timestamp{accessed.atime_ns()});
  }
  for (const proto::Inode& inode : recall.inode()) {
    Drop(InodeId(inode.inode_id()));
    if (current) PutInode({FromWire(inode)});
  }
  for (const proto::Inode& dir : recall.shared_directory()) {
    if (const CachedInode& own = table_.Get(InodeId(dir.inode_id())); current && own.mutations > 0)
      PutInode({FromWire(dir), own.mutating_since + kMaxSharedDirectoryLag});
  }
  for (const uint64_t dir : recall.empty_dir_inode_id()) {
    DropNames(InodeId(dir));
    if (current) AddDirectory(InodeId(dir))->complete = true;
  }
  for (const proto::LeaseName& changed : recall.name()) {
    const InodeId dir(changed.dir_inode_id());
    if (!current) {
      DropNames(dir);
      continue;
    }
    SlotOf(name_slots_, dir) = sequence_;
    Directory& directory = *AddDirectory(dir);
    DropPages(&directory);
    if (changed.inode_id() == 0 && directory.complete) {
      names_ -= directory.names.erase(changed.name());
      continue;
    }
    PutName(&directory, changed.name(), {.inode = InodeId(changed.inode_id()), .remote = false});
  }
  ChargeBudget();
}

void LeaseCache::OnDisconnect(size_t server) {
  MutexLock lock(mu_);
  ++disconnects_[server];
  if (server == server_ && epoch_ != 0) ClearLocked();
}

bool LeaseCache::active() const {
  MutexLock lock(mu_);
  return epoch_ != 0;
}

void LeaseCache::Clear() {
  MutexLock lock(mu_);
  ClearLocked();
}

void LeaseCache::DropEntries() {
  for (const InodeId inode : std::exchange(leased_, {})) {
    table_.Update(inode, [](CachedInode& entry) {
      entry.Recall();
      entry.records = {};
    });
  }
  table_.ShrinkIfSparse();
  names_ = records_ = 0;
}

void LeaseCache::ClearLocked() {
  mu_.AssertHeld();
  DropEntries();
  ChargeBudget();
  epoch_ = 0;
  until_ = {};
  floor_ = ++sequence_;
  NotifyWatcher({});
}

void LeaseCache::ChargeBudget() {
  account_.SetBytes((leased_.size() * 3 / 2 + names_ + records_) * kBytesPerEntry);
}

void LeaseCache::Pause() {
  MutexLock lock(mu_);
  ++paused_;
  NotifyWatcher({});
}

void LeaseCache::Resume() {
  MutexLock lock(mu_);
  --paused_;
  DropEntries();
  ChargeBudget();
  floor_ = ++sequence_;
}

size_t LeaseCache::entries() const {
  MutexLock lock(mu_);
  return leased_.size() + names_ + records_;
}

void LeaseCache::AddCounters(CounterSums& sums) const {
  sums["meta_lease_entries"] += entries();
  MutexLock lock(mu_);
  sums["meta_lease_hits"] += counters_.hits;
  sums["meta_lease_misses"] += counters_.misses;
  sums["meta_lease_recalls"] += counters_.recalls;
}

// ---- MutationGuard

LeaseCache::MutationGuard::MutationGuard(LeaseCache& cache, std::initializer_list<InodeId> inodes,
                                         std::initializer_list<Entry> names)
    : cache_(cache), inodes_(inodes) {
  MutexLock lock(cache_.mu_);
  for (const Entry& entry : names) {
    const auto& directory = cache_.table_.Get(entry.dir).records.directory;
    if (!directory) continue;
    auto cached = directory->names.find(entry.name);
    if (cached != directory->names.end() && cached->second.inode) inodes_.push_back(cached->second.inode);
  }
  Mark();
}

LeaseCache::MutationGuard::MutationGuard(LeaseCache& cache, std::vector<InodeId> inodes)
    : cache_(cache), inodes_(std::move(inodes)) {
  MutexLock lock(cache_.mu_);
  Mark();
}

void LeaseCache::MutationGuard::Mark() {
  for (const InodeId inode : inodes_) {
    CachedInode& entry = cache_.table_.FindOrAdd(inode);
    if (entry.mutations++ == 0) entry.mutating_since = cache_.clock_.Steady();
  }
  cache_.NotifyChanged(inodes_);  // Other mounts may see the mutation before this one gets the reply.
}

LeaseCache::MutationGuard::~MutationGuard() {
  MutexLock lock(cache_.mu_);
  for (const InodeId inode : inodes_)
    cache_.table_.Update(inode, [](CachedInode& entry) { CURVEFS_CHECK(entry.mutations-- > 0); });
}

}  // namespace curvefs::client
