#include "client/cache/lease_cache.h"

#include <algorithm>
#include <tuple>
#include <unordered_set>

#include "proto/meta_wire.h"

namespace curvefs::client {
namespace {

// A leader gives half a second, or half of that when its own lease is about to be asked for again.
constexpr Duration kRenew = std::chrono::milliseconds(240);
// One that has not been asked for a while has little left to give, and more after one round of messages.
constexpr Duration kFirstPause = std::chrono::milliseconds(1), kLongestPause = std::chrono::milliseconds(50);

// What it takes in memory, in about as much as a name does.
size_t SizeOf(const LeaseCache::Content& content) {
  size_t size = 1;
  for (const meta::ChunkRecord& record : content.records) size += 1 + record.inline_data.size() / 256;
  return size;
}

// To who calls stat(2). The access time may be a later one: this mount's own, which it has yet to say.
bool ShowsTheSame(const meta::Inode& kept, const meta::Inode& now) {
  const auto shown = [](const meta::Inode& i) {
    return std::tie(i.length, i.mtime, i.ctime, i.mode, i.uid, i.gid, i.nlink, i.bytes, i.rdev);
  };
  return shown(kept) == shown(now) && kept.atime <= now.atime;
}

}  // namespace

LeaseCache::Ticket LeaseCache::Begin() const {
  MutexLock lock(mu_);
  return {sequence_};
}

LeaseCache::Attempt LeaseCache::Sending(size_t server) const {
  MutexLock lock(mu_);
  auto it = lost_.find(server);
  return {.server = server, .connection = it == lost_.end() ? 0 : it->second, .sent = clock_.Steady()};
}

void LeaseCache::Keep(const Ticket& ticket, const Attempt& attempt, const proto::ResponseHeader& header,
                      const Answer& answer) {
  if (header.lease_epoch() == 0) return;
  MutexLock lock(mu_);
  auto lost = lost_.find(attempt.server);
  if (ticket.sequence < floor_ || (lost != lost_.end() && lost->second != attempt.connection)) return;
  const SteadyTime until = attempt.sent + std::chrono::microseconds(header.lease_us());
  if (epoch_ != header.lease_epoch() || server_ != attempt.server) {
    ForgetAll();
    epoch_ = header.lease_epoch();
    server_ = attempt.server;
    until_ = until;
    floor_ = ticket.sequence;  // this one is of the new leader, and knows all its news
  }
  until_ = std::max(until_, until);
  const std::unordered_set<uint64_t> busy_inodes(header.busy_inode_id().begin(),
                                                 header.busy_inode_id().end());
  auto busy = [&](InodeId inode) { return busy_inodes.contains(inode.value); };
  const auto keep_inode = [&](const meta::Inode& inode) CURVEFS_REQUIRES(mu_) {
    if (SlotOf(inode_slots_, inode.id) <= ticket.sequence && !busy(inode.id)) Put(inode);
  };
  const auto names_of = [&](InodeId dir) CURVEFS_REQUIRES(mu_) {
    return SlotOf(name_slots_, dir) <= ticket.sequence && !busy(dir) ? &directories_[dir] : nullptr;
  };
  for (const meta::Inode& inode : answer.inodes) keep_inode(inode);
  for (const Name& name : answer.names) {
    if (Directory* directory = names_of(name.dir))
      PutName(directory, name.name, {.inode = name.inode, .elsewhere = name.elsewhere});
  }
  if (answer.page) {
    Directory* directory = names_of(answer.page_of);
    for (const MetaClient::Listed& entry : answer.page->entries) {
      const bool elsewhere = !entry.inode.id;
      if (!elsewhere) keep_inode(entry.inode);
      if (directory != nullptr)
        PutName(directory, entry.name, {.inode = entry.dentry.inode, .elsewhere = elsewhere});
    }
    if (directory != nullptr) PutPage(directory, answer.page);
  }
  if (answer.content && SlotOf(inode_slots_, answer.content_of) <= ticket.sequence &&
      !busy(answer.content_of)) {
    auto& kept = contents_[answer.content_of];
    std::erase_if(kept, [&](const auto& old) CURVEFS_REQUIRES(mu_) {
      if (old->begin < answer.content->begin || old->end > answer.content->end) return false;
      records_ -= SizeOf(*old);
      return true;
    });
    kept.push_back(answer.content);
    records_ += SizeOf(*answer.content);
  }
  Bound();
}

std::shared_ptr<const LeaseCache::Content> LeaseCache::ContentOf(InodeId inode, uint64_t begin,
                                                                 uint64_t end) {
  MutexLock lock(mu_);
  auto it = contents_.find(inode);
  if (it == contents_.end() || !Usable(inode)) return nullptr;
  for (const auto& kept : it->second) {
    if (kept->begin <= begin && end <= kept->end) return kept;
  }
  return nullptr;
}

std::shared_ptr<const LeaseCache::Page> LeaseCache::PageAfter(InodeId dir, uint64_t cookie) {
  MutexLock lock(mu_);
  auto it = directories_.find(dir);
  if (it == directories_.end() || !Usable(dir)) return nullptr;
  for (const auto& page : it->second.pages) {
    if (page->after > cookie) continue;
    if (page->last || (!page->entries.empty() && cookie < page->entries.back().cookie)) return page;
  }
  return nullptr;
}

bool LeaseCache::Usable(InodeId inode) const {
  return paused_ == 0 && clock_.Steady() < until_ && !changing_.contains(inode);
}

bool LeaseCache::ShouldRenew() {
  const SteadyTime now = clock_.Steady();
  if (until_ - now > kRenew || now < renew_at_) return false;
  const bool in_vain = now - renew_at_ < kLongestPause;  // the last time
  renew_pause_ = std::clamp(in_vain ? 2 * renew_pause_ : Duration(), kFirstPause, kLongestPause);
  renew_at_ = now + renew_pause_;
  return true;
}

std::optional<meta::Inode> LeaseCache::Inode(InodeId inode) {
  MutexLock lock(mu_);
  auto it = inodes_.find(inode);
  if (it == inodes_.end() || !Usable(inode) || ShouldRenew()) {
    ++counters_.misses;
    return std::nullopt;
  }
  ++counters_.hits;
  return it->second;
}

std::optional<LeaseCache::Found> LeaseCache::Lookup(InodeId dir, std::string_view name) {
  MutexLock lock(mu_);
  auto it = directories_.find(dir);
  if (it == directories_.end() || !Usable(dir)) return std::nullopt;
  auto entry = it->second.names.find(name);
  if (entry != it->second.names.end())
    return Found{.inode = entry->second.inode, .elsewhere = entry->second.elsewhere};
  if (!it->second.complete) return std::nullopt;
  return Found{};
}

void LeaseCache::Put(const meta::Inode& inode) {
  inodes_[inode.id] = inode;
}

void LeaseCache::PutName(Directory* directory, std::string_view name, const Kept& kept) {
  names_ += directory->names.insert_or_assign(std::string(name), kept).second ? 1 : 0;
}

void LeaseCache::PutPage(Directory* directory, const std::shared_ptr<const Page>& page) {
  std::erase_if(directory->pages, [&](const auto& old) CURVEFS_REQUIRES(mu_) {
    if (old->after != page->after) return false;
    names_ -= old->entries.size();
    return true;
  });
  directory->pages.push_back(page);
  names_ += page->entries.size();
}

void LeaseCache::Drop(InodeId inode) {
  SlotOf(inode_slots_, inode) = sequence_;
  inodes_.erase(inode);
  DropContent(inode);
}

void LeaseCache::DropContent(InodeId inode) {
  auto it = contents_.find(inode);
  if (it == contents_.end()) return;
  constexpr size_t kFew = 32, kMostChurn = 256;
  for (const auto& content : it->second) {
    const size_t size = SizeOf(*content);
    records_ -= size;
    if (size > kFew) SlotOf(churn_, inode) = std::max(SlotOf(churn_, inode), std::min(size / 8, kMostChurn));
  }
  contents_.erase(it);
}

bool LeaseCache::ContentChurns(InodeId inode) {
  MutexLock lock(mu_);
  uint64_t& left = SlotOf(churn_, inode);
  return left > 0 && left-- > 0;
}

void LeaseCache::DropNames(InodeId dir) {
  SlotOf(name_slots_, dir) = sequence_;
  auto it = directories_.find(dir);
  if (it == directories_.end()) return;
  DropPages(&it->second);
  names_ -= it->second.names.size();
  directories_.erase(it);
}

void LeaseCache::DropPages(Directory* directory) {
  for (const auto& page : directory->pages) names_ -= page->entries.size();
  directory->pages.clear();
}

Duration LeaseCache::Holds(const meta::Inode& inode) const {
  MutexLock lock(mu_);
  const auto kept = inodes_.find(inode.id);
  const bool holds = Usable(inode.id) && kept != inodes_.end() && ShowsTheSame(kept->second, inode);
  return holds ? until_ - clock_.Steady() : Duration();
}

void LeaseCache::Watch(AttributeWatcher watcher) {
  MutexLock lock(mu_);
  watcher_ = std::move(watcher);
}

// Of all, if there are none.
void LeaseCache::Tell(const std::vector<InodeId>& changed) {
  if (watcher_.changed) watcher_.changed(changed);
}

Duration LeaseCache::PlacesRelied(const proto::LeaseRecall& news) const {
  const std::unordered_set<uint64_t> in_place(news.in_place_inode_id().begin(),
                                              news.in_place_inode_id().end());
  std::vector<InodeId> moved;
  for (const uint64_t inode : news.inode_id()) {
    if (!in_place.contains(inode)) moved.emplace_back(inode);
  }
  if (moved.empty() && !news.all()) return {};
  MutexLock lock(mu_);
  return watcher_.places ? watcher_.places(moved) : Duration();
}

void LeaseCache::News(const proto::LeaseRecall& news) {
  MutexLock lock(mu_);
  ++sequence_;
  ++counters_.news;
  if (news.all()) return ForgetAll();
  const bool current = epoch_ != 0 && news.lease_epoch() == epoch_;
  std::vector<InodeId> changed;
  for (const uint64_t inode : news.inode_id()) changed.emplace_back(inode);
  for (const proto::Inode& inode : news.inode()) changed.emplace_back(inode.inode_id());
  if (!changed.empty()) Tell(changed);
  for (const uint64_t inode : news.inode_id()) Drop(InodeId(inode));
  for (const uint64_t dir : news.dir_inode_id()) DropNames(InodeId(dir));
  for (const proto::Inode& inode : news.inode()) {
    Drop(InodeId(inode.inode_id()));
    if (current) Put(FromWire(inode));
  }
  for (const uint64_t dir : news.empty_dir_inode_id()) {
    DropNames(InodeId(dir));
    if (current) directories_[InodeId(dir)].complete = true;
  }
  for (const proto::LeaseName& changed : news.name()) {
    const InodeId dir(changed.dir_inode_id());
    SlotOf(name_slots_, dir) = sequence_;
    auto it = directories_.find(dir);
    if (it == directories_.end()) {
      if (!current) continue;
      it = directories_.try_emplace(dir).first;
    }
    if (!current) {
      DropNames(dir);
      continue;
    }
    Directory& directory = it->second;
    DropPages(&directory);
    if (changed.inode_id() == 0 && directory.complete) {
      names_ -= directory.names.erase(changed.name());
      continue;
    }
    PutName(&directory, changed.name(), {.inode = InodeId(changed.inode_id()), .elsewhere = false});
  }
  Bound();
}

void LeaseCache::Lost(size_t server) {
  MutexLock lock(mu_);
  ++lost_[server];
  if (server == server_ && epoch_ != 0) ForgetAll();
}

bool LeaseCache::active() const {
  MutexLock lock(mu_);
  return epoch_ != 0;
}

void LeaseCache::Clear() {
  MutexLock lock(mu_);
  ForgetAll();
}

void LeaseCache::Forget() {
  inodes_.clear();
  directories_.clear();
  contents_.clear();
  names_ = records_ = 0;
}

void LeaseCache::ForgetAll() {
  Forget();
  epoch_ = 0;
  until_ = {};
  floor_ = ++sequence_;
  Tell({});
}

void LeaseCache::Bound() {
  if (inodes_.size() + names_ + directories_.size() + records_ > kMaxKept) Forget();
}

void LeaseCache::Pause() {
  MutexLock lock(mu_);
  ++paused_;
  Tell({});
}

void LeaseCache::Resume() {
  MutexLock lock(mu_);
  --paused_;
  Forget();
  floor_ = ++sequence_;
}

LeaseCache::Counters LeaseCache::counters() const {
  MutexLock lock(mu_);
  Counters c = counters_;
  c.kept = inodes_.size() + names_ + records_;
  return c;
}

// ---- Changing

LeaseCache::Changing::Changing(LeaseCache& cache, std::initializer_list<InodeId> inodes,
                               std::initializer_list<Entry> names)
    : cache_(cache), inodes_(inodes) {
  MutexLock lock(cache_.mu_);
  for (const Entry& entry : names) {
    auto it = cache_.directories_.find(entry.dir);
    if (it == cache_.directories_.end()) continue;
    auto kept = it->second.names.find(entry.name);
    if (kept != it->second.names.end() && kept->second.inode) inodes_.push_back(kept->second.inode);
  }
  Mark();
}

LeaseCache::Changing::Changing(LeaseCache& cache, std::vector<InodeId> inodes)
    : cache_(cache), inodes_(std::move(inodes)) {
  MutexLock lock(cache_.mu_);
  Mark();
}

void LeaseCache::Changing::Mark() {
  for (const InodeId inode : inodes_) ++cache_.changing_[inode];
  if (!inodes_.empty()) cache_.Tell(inodes_);  // others may see the change before this mount is answered
}

LeaseCache::Changing::~Changing() {
  MutexLock lock(cache_.mu_);
  for (const InodeId inode : inodes_) {
    auto it = cache_.changing_.find(inode);
    if (--it->second == 0) cache_.changing_.erase(it);
  }
}

}  // namespace curvefs::client
