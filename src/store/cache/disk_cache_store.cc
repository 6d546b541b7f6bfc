#include "store/cache/disk_cache_store.h"

#include <pthread.h>

#include <algorithm>
#include <cstring>
#include <map>
#include <utility>

#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "common/base/limits.h"
#include "common/base/log.h"
#include "store/object_format.h"

namespace curvefs::object {
namespace {

uint64_t FileBytes(uint64_t data_bytes) {
  return data_bytes + TrailerBytes(data_bytes);
}

}  // namespace

size_t DiskCacheStore::NameHash::operator()(const ObjectName& n) const noexcept {
  uint64_t h = n.object_id.value * 0x9e3779b97f4a7c15u ^ n.inode.value ^ (uint64_t{n.block} << 32) ^
               (uint64_t{n.compaction} << 48) ^ n.fs.value;
  h = (h ^ h >> 31) * 0xbf58476d1ce4e5b9u;
  return static_cast<size_t>(h ^ h >> 29);
}

Result<std::unique_ptr<DiskCacheStore>> DiskCacheStore::Open(Disk& disk, std::unique_ptr<ObjectStore>&& inner,
                                                             DiskCacheOptions options) {
  CURVEFS_CHECK(!options.dirs.empty());
  std::unique_ptr<DiskCacheStore> store(new DiskCacheStore(std::move(inner), std::move(options)));
  uint16_t number = 0;
  for (const std::string& dir : store->options_.dirs) {
    CacheDisk::ScanResult found;
    auto opened = CacheDisk::Open(disk, dir, store->options_.uuid, store->options_.read_only, &found);
    if (!opened) {
      inner = std::move(store->inner_);
      if (opened.error().code() == Code::kNotPermitted) return Fail(opened.error());
      return Fail(opened.error().code(),
                  fmt::format("the cache directory {} cannot be used: {}; fix the problem, or remove the "
                              "directory from --cache-dir",
                              dir, opened.error()));
    }
    CacheShard shard;
    shard.disk = *std::move(opened);
    store->shards_.push_back(std::move(shard));
    store->Adopt(number++, found);
  }
  store->Start();
  return store;
}

// Adds the objects that were found on a disk at startup to the index.
void DiskCacheStore::Adopt(uint16_t disk, const CacheDisk::ScanResult& found) {
  MutexLock lock(mu_);
  CacheShard& shard = shards_[disk];
  for (const CachedObject& object : found.cached) {
    auto [it, fresh] = entries_.try_emplace(object.name);
    if (!fresh) continue;  // Another disk has it too, because the number of disks has changed.
    it->second.disk = disk;
    it->second.bytes = object.bytes;
    it->second.in_read = true;
    shard.bytes += object.bytes;
    AddClean(object.name, &it->second);
  }
  for (const CacheDisk::PendingUpload& w : found.pending) {
    auto it = entries_.find(w.object.name);
    if (it != entries_.end() && it->second.state != State::kClean) continue;
    if (it != entries_.end()) EraseClean(it);
    Entry entry;
    entry.disk = disk;
    entry.state = State::kPending;
    entry.in_write = true;
    entry.in_read = !options_.read_only;
    entry.tried = true;
    entry.digest = w.digest;
    entry.bytes = w.object.bytes;
    entries_[w.object.name] = entry;
    shard.bytes += entry.bytes;
    ++pending_;
    pending_bytes_ += entry.bytes;
    uploads_.push_back(w.object.name);
  }
  stats_.foreign += found.foreign;
  if (found.torn > 0) {
    LogWarning("discarded incomplete cache files that a crash left before they were synced",
               {{"path", shard.disk->path()}, {"objects", found.torn}});
  }
}

void DiskCacheStore::Start() {
  if (options_.read_only) return;
  for (size_t i = 0; i < kFillThreads; ++i) {
    threads_.emplace_back([this] { FillMain(); });
    pthread_setname_np(threads_.back().native_handle(), fmt::format("cfs-fill-{}", i).c_str());
  }
  if (options_.check_interval > Duration(0)) {
    threads_.emplace_back([this] { CheckMain(); });
    pthread_setname_np(threads_.back().native_handle(), "cfs-cache-check");
  }
  for (size_t i = 0; i < options_.upload_threads; ++i) {
    threads_.emplace_back([this] { UploadMain(); });
    pthread_setname_np(threads_.back().native_handle(), fmt::format("cfs-upload-{}", i).c_str());
  }
}

DiskCacheStore::~DiskCacheStore() {
  {
    MutexLock lock(mu_);
    stop_ = true;
  }
  upload_work_.NotifyAll();
  fill_work_.NotifyAll();
  stopping_.NotifyAll();
  changed_.NotifyAll();
  for (auto& thread : threads_) thread.join();
}

// ---- Index

DiskCacheStore::Entry* DiskCacheStore::Find(const ObjectName& name) {
  auto it = entries_.find(name);
  return it == entries_.end() ? nullptr : &it->second;
}

// Returns true if no thread is using the object's files.
bool DiskCacheStore::IsIdle(const ObjectName& name) {
  if (filling_.contains(name)) return false;
  const Entry* e = Find(name);
  return e == nullptr || ((e->state == State::kClean || e->state == State::kPending) && e->pins == 0);
}

// Returns false if the object is still being uploaded at `until`.
bool DiskCacheStore::AwaitIdle(const ObjectName& name, SteadyTime until) {
  while (!IsIdle(name)) {
    const Entry* e = Find(name);
    if (e == nullptr || e->state != State::kUploading || until == SteadyTime::max()) {
      changed_.Wait(mu_);
    } else if (Now() >= until) {
      return false;
    } else {
      (void)changed_.WaitUntil(mu_, until);
    }
  }
  return true;
}

void DiskCacheStore::AddClean(const ObjectName& name, Entry* entry) {
  CacheShard& shard = shards_[entry->disk];
  entry->state = State::kClean;
  shard.lru.push_front(name);
  entry->lru = shard.lru.begin();
  shard.clean_bytes += entry->bytes;
}

// Removes a clean object from the index. The caller deletes its file.
void DiskCacheStore::EraseClean(Entries::iterator it) {
  CacheShard& shard = shards_[it->second.disk];
  shard.bytes -= it->second.bytes;
  shard.clean_bytes -= it->second.bytes;
  shard.lru.erase(it->second.lru);
  entries_.erase(it);
}

// Picks the disk for a new object by hash, skipping disks that are out of use. Returns -1 if all are.
int DiskCacheStore::ShardFor(const ObjectName& name) const {
  const size_t n = shards_.size();
  const size_t first = NameHash()(name) % n;
  for (size_t i = 0; i < n; ++i) {
    const size_t at = (first + i) % n;
    if (!shards_[at].disk->out_of_use()) return static_cast<int>(at);
  }
  return -1;
}

// Returns true if the same object also missed recently.
bool DiskCacheStore::RecordMiss(const ObjectName& name) {
  if (!recent_misses_.insert(name).second) return true;
  recent_miss_order_.push_back(name);
  if (recent_miss_order_.size() > kMaxRecentMisses) {
    recent_misses_.erase(recent_miss_order_.front());
    recent_miss_order_.pop_front();
  }
  return false;
}

// ---- Space

// Reserves `bytes` on a disk. Evicts slightly more than necessary, so that not every write has to evict.
// Returns false if pending uploads or other programs' files leave too little space.
bool DiskCacheStore::ReserveSpace(uint16_t disk, uint64_t bytes) {
  CacheShard& shard = shards_[disk];
  if (!shard.disk->IsAttached()) return false;
  auto space = shard.disk->Space();
  shard.disk->RecordResult(space ? Status() : space.error());
  uint64_t lacking = 0;  // The shortfall against free_space_ratio.
  if (space) {
    const auto keep =
        static_cast<uint64_t>(options_.free_space_ratio * static_cast<double>(space->total_bytes));
    lacking = keep + bytes > space->free_bytes ? keep + bytes - space->free_bytes : 0;
  }
  std::vector<ObjectName> victims;
  bool fits;
  {
    MutexLock lock(mu_);
    const uint64_t limit = options_.size_bytes / shards_.size();
    const uint64_t over = shard.bytes + bytes > limit ? shard.bytes + bytes - limit : 0;
    uint64_t need = std::max(over, lacking);
    fits = need <= shard.clean_bytes;
    if (need > 0 && fits) need += limit / 64;
    if (over > shard.clean_bytes) need = lacking;  // Eviction cannot get below the size limit.
    for (uint64_t freed = 0; !shard.lru.empty() && (freed < need || shard.lru.size() >= kMaxCachedObjects);) {
      auto it = entries_.find(shard.lru.back());
      freed += it->second.bytes;
      victims.push_back(it->first);
      EraseClean(it);
    }
    stats_.evicted += victims.size();
    if (fits) shard.bytes += bytes;
  }
  for (const ObjectName& name : victims) shard.disk->RecordResult(shard.disk->read().Delete(name));
  return fits;
}

// Frees `bytes` after a write failed with kNoSpace despite its reservation.
void DiskCacheStore::EvictFrom(uint16_t disk, uint64_t bytes) {
  CacheShard& shard = shards_[disk];
  std::vector<ObjectName> victims;
  {
    MutexLock lock(mu_);
    for (uint64_t freed = 0; freed < bytes && !shard.lru.empty();) {
      auto it = entries_.find(shard.lru.back());
      freed += it->second.bytes;
      victims.push_back(it->first);
      EraseClean(it);
    }
    stats_.evicted += victims.size();
  }
  for (const ObjectName& name : victims) shard.disk->RecordResult(shard.disk->read().Delete(name));
}

void DiskCacheStore::ReleaseSpace(uint16_t disk, uint64_t bytes) {
  MutexLock lock(mu_);
  shards_[disk].bytes -= bytes;
}

// ---- Reads

// Calls `read` with the cache directory that holds the object. Returns kDone if *result is final, and kMiss
// if the caller must read from the store.
DiskCacheStore::Local DiskCacheStore::ReadLocal(const ObjectName& name,
                                                const std::function<Status(ObjectStore&)>& read,
                                                Status* result) {
  for (size_t attempt = 0; attempt < kMaxAttempts; ++attempt) {
    CacheDisk* disk;
    bool written;
    {
      MutexLock lock(mu_);
      Entry* e = Find(name);
      if (e == nullptr || e->state == State::kRemoving || !(e->in_read || e->in_write)) return Local::kMiss;
      disk = shards_[e->disk].disk.get();
      written = e->in_write;
      if ((disk->out_of_use() || options_.pending_only) && !written)
        return Local::kMiss;  // A pending upload is read even from such a disk, because it has no other copy.
      if (e->state == State::kClean) {
        auto& lru = shards_[e->disk].lru;
        lru.splice(lru.begin(), lru, e->lru);
      }
    }
    if (!disk->IsAttached() && !written) return Local::kMiss;
    *result = read(written ? disk->write() : disk->read());
    if (result->ok()) return Local::kDone;
    disk->RecordResult(*result);
    if (result->code() == Code::kNotFound && attempt + 1 < kMaxAttempts) {
      const Presence presence = Verify(name);
      if (presence == Presence::kPresent) continue;
      if (presence != Presence::kNotDurable) return Local::kMiss;  // An earlier upload may have succeeded.
    }
    RelockableMutexLock lock(mu_);
    auto it = entries_.find(name);
    if (it == entries_.end() || it->second.in_write != written) continue;  // Uploaded or deleted meanwhile.
    if (written) return it->second.stored ? Local::kMiss : Local::kDone;
    const Code code = result->code();
    const bool bad = code == Code::kCorrupt || code == Code::kNotFound || code == Code::kUnsupportedVersion;
    if (!bad || it->second.state != State::kClean) return Local::kMiss;
    ++stats_.damaged;
    EraseClean(it);
    lock.Unlock();
    (void)disk->read().Delete(name);  // Best effort: a later read would detect the damage again.
    return Local::kMiss;
  }
  return Local::kMiss;
}

// Reads [0, n) of the object, or all of it if `whole`, from the store. Shares a read in flight that covers
// this range, so the result may be longer.
Result<std::shared_ptr<Buffer>> DiskCacheStore::Fetch(const ObjectName& name, uint32_t digest, uint64_t n,
                                                      bool whole) {
  auto shared = std::make_shared<SharedRead>();
  shared->digest = digest;
  shared->n = whole ? ~uint64_t{0} : n;
  {
    RelockableMutexLock lock(mu_);
    auto [it, first] = shared_reads_.try_emplace(name, shared);
    if (!first && it->second->digest == digest && it->second->n >= n) {
      shared = it->second;
      while (!shared->done) {
        if (!WaitUnlessCancelled(changed_, mu_)) return Fail(CancelledError());
      }
      if (shared->cancelled) {
        lock.Unlock();
        return Fetch(name, digest, n, whole);
      }
      if (!shared->status.ok()) return Fail(shared->status);
      return shared->bytes;
    }
    if (!first) shared = nullptr;  // The read in flight does not match, so this one is not shared.
  }
  Result<std::shared_ptr<Buffer>> result = Fail(Code::kIo);
  if (whole) {
    result = inner_->ReadWhole(name, digest);
  } else {
    auto bytes = Buffer::Make(n);
    Status s = inner_->Read(name, digest, 0, bytes->data(), n);
    result = s.ok() ? Result<std::shared_ptr<Buffer>>(std::move(bytes)) : Fail(std::move(s));
  }
  if (result) {
    BufferList data{{*result, 0, (*result)->size()}};
    // The digest matches only if the range is the whole object.
    whole = whole || MakeTrailer(data).digest == digest;
    if (whole) EnqueueFill(name, std::move(data), FileBytes((*result)->size()));
  }
  if (shared != nullptr) {
    const bool cancelled = !result && IsCancelled();
    MutexLock lock(mu_);
    shared->cancelled = cancelled;
    shared->done = true;
    if (result) {
      shared->bytes = *result;
    } else {
      shared->status = result.error();
    }
    shared_reads_.erase(name);
    changed_.NotifyAll();
  }
  return result;
}

Status DiskCacheStore::Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) {
  Status s;
  auto read = [&](ObjectStore& store) { return store.Read(name, digest, offset, out, n); };
  const Local local = ReadLocal(name, read, &s);
  // The pending upload is damaged. The store may still have the object, if Put fell back to it after a disk
  // error.
  if (s.code() == Code::kCorrupt && local == Local::kDone) {
    return inner_->Read(name, digest, offset, out, n).ok() ? Status() : s;
  }
  bool whole;
  {
    MutexLock lock(mu_);
    if (local == Local::kDone) {
      ++stats_.hits;
      stats_.hit_bytes += n;
      return s;
    }
    ++stats_.misses;
    whole = (RecordMiss(name) || (offset > 0 && n >= kWholeFrom)) && Now() >= fill_backoff_until_;
  }
  if (options_.read_only || options_.pending_only || ShardFor(name) < 0 || n == 0 || (offset > 0 && !whole)) {
    return inner_->Read(name, digest, offset, out, n);
  }
  ASSIGN_OR_RETURN(const auto bytes, Fetch(name, digest, offset + n, whole));
  if (offset > bytes->size() || n > bytes->size() - offset) {
    return inner_->Read(name, digest, offset, out, n);  // Produces the right error.
  }
  std::memcpy(out, bytes->data() + offset, n);
  return {};
}

Result<std::shared_ptr<Buffer>> DiskCacheStore::ReadWhole(const ObjectName& name, uint32_t digest) {
  Status s;
  std::shared_ptr<Buffer> bytes;
  auto read = [&](ObjectStore& store) -> Status {
    ASSIGN_OR_RETURN(bytes, store.ReadWhole(name, digest));
    return {};
  };
  const Local local = ReadLocal(name, read, &s);
  if (s.code() == Code::kCorrupt && local == Local::kDone) {  // See Read.
    auto in_store = inner_->ReadWhole(name, digest);
    return in_store ? std::move(in_store) : Fail(std::move(s));
  }
  {
    MutexLock lock(mu_);
    ++(local == Local::kDone ? stats_.hits : stats_.misses);
    if (bytes != nullptr) stats_.hit_bytes += bytes->size();
  }
  if (local == Local::kDone) {
    if (!s.ok()) return Fail(std::move(s));
    return bytes;
  }
  return Fetch(name, digest, ~uint64_t{0}, /*whole=*/true);
}

void DiskCacheStore::Prefetch(const ObjectName& name, uint64_t offset, size_t n) {
  ObjectStore* store = inner_.get();
  {
    MutexLock lock(mu_);
    if (const Entry* e = Find(name); e != nullptr && (e->in_read || e->in_write)) {
      CacheDisk& disk = *shards_[e->disk].disk;
      store = e->in_write ? &disk.write() : &disk.read();
    }
  }
  store->Prefetch(name, offset, n);
}

Result<ObjectStat> DiskCacheStore::Stat(const ObjectName& name) {
  ObjectStore* written = nullptr;
  {
    MutexLock lock(mu_);
    if (const Entry* e = Find(name); e != nullptr && e->in_write) written = &shards_[e->disk].disk->write();
  }
  if (written == nullptr) return inner_->Stat(name);
  auto stat = written->Stat(name);
  if (!stat && stat.error().code() == Code::kNotFound) return inner_->Stat(name);  // Uploaded meanwhile.
  return stat;
}

Result<Timestamp> DiskCacheStore::WrittenAt(const ObjectName& name) {
  ObjectStore* written = nullptr;
  {
    MutexLock lock(mu_);
    if (const Entry* e = Find(name); e != nullptr && e->in_write) written = &shards_[e->disk].disk->write();
  }
  if (written == nullptr) return inner_->WrittenAt(name);
  auto at = written->WrittenAt(name);
  if (!at && at.error().code() == Code::kNotFound) return inner_->WrittenAt(name);  // Uploaded meanwhile.
  return at;
}

Status DiskCacheStore::List(ObjectId from, const std::function<bool(const ObjectName&)>& visit,
                            uint64_t* foreign) {
  return ListDetails(from, [&](const ObjectDetails& object) { return visit(object.name); }, foreign);
}

// Merges the pending uploads into the store's listing. For an object that is in both, the store's attributes
// are omitted, because they may be those of an earlier attempt.
Status DiskCacheStore::ListDetails(ObjectId from, const std::function<bool(const ObjectDetails&)>& visit,
                                   uint64_t* foreign) {
  std::vector<ObjectName> pending;
  {
    MutexLock lock(mu_);
    if (pending_ > 0) {
      for (const auto& [name, e] : entries_) {
        if (name.object_id >= from && (e.state == State::kPending || e.state == State::kUploading)) {
          pending.push_back(name);
        }
      }
    }
  }
  std::ranges::sort(pending);
  auto next = pending.begin();
  bool keep_going = true;
  RETURN_IF_ERROR(inner_->ListDetails(
      from,
      [&](const ObjectDetails& object) {
        bool waits = false;
        for (; keep_going && next != pending.end() && *next <= object.name; ++next) {
          keep_going = visit({.name = *next});
          waits = *next == object.name;
        }
        return keep_going = keep_going && (waits || visit(object));
      },
      foreign));
  for (; keep_going && next != pending.end(); ++next) keep_going = visit({.name = *next});
  return {};
}

// ---- Filling the read cache

void DiskCacheStore::EnqueueFill(const ObjectName& name, BufferList data, uint64_t bytes) {
  MutexLock lock(mu_);
  if (stop_ || options_.read_only || options_.pending_only || fill_bytes_ + bytes > kMaxFillQueue ||
      fills_.size() >= kMaxFills) {
    ++stats_.fills_skipped;
    return;
  }
  fill_bytes_ += bytes;
  fills_.push_back({name, std::move(data), bytes});
  fill_work_.NotifyOne();
}

// Writes the object to the read cache, unless it is cached or another thread is writing it.
Status DiskCacheStore::FillNow(const ObjectName& name, const BufferList& data, uint64_t bytes) {
  {
    MutexLock lock(mu_);
    if (auto it = entries_.find(name); it != entries_.end() && it->second.state == State::kClean &&
                                       shards_[it->second.disk].disk->out_of_use())
      EraseClean(it);
    if (entries_.contains(name) || !filling_.insert(name).second) return {};
  }
  const int shard = ShardFor(name);
  Status s = shard < 0 ? Status(Code::kUnavailable, "all cache disks are out of use; see the log") : Status();
  const auto disk = static_cast<uint16_t>(std::max(shard, 0));
  if (s.ok() && !ReserveSpace(disk, bytes))
    s = {Code::kNoSpace,
         "the disk cache is full of pending uploads, or its disk has too little free space; wait for the "
         "uploads, raise --cache-size, or free space on the disk"};
  if (s.ok()) {
    auto put = shards_[disk].disk->read().Put(name, data);
    if (!put) {
      s = put.error();
      shards_[disk].disk->RecordResult(s);
      ReleaseSpace(disk, bytes);
      if (s.code() == Code::kNoSpace) EvictFrom(disk, 2 * bytes);
    }
  }
  MutexLock lock(mu_);
  filling_.erase(name);
  changed_.NotifyAll();
  if (!s.ok()) {
    fill_backoff_until_ = Now() + kFillBackoff;
    ++stats_.fills_skipped;
    return s;
  }
  Entry& e = entries_[name];
  e.disk = disk;
  e.bytes = bytes;
  e.in_read = true;
  AddClean(name, &e);
  ++stats_.fills;
  fill_backoff_until_ = {};
  return {};
}

void DiskCacheStore::FillMain() {
  RelockableMutexLock lock(mu_);
  while (true) {
    while (!stop_ && fills_.empty()) fill_work_.Wait(mu_);
    if (stop_) return;
    Fill fill = std::move(fills_.front());
    fills_.pop_front();
    ++running_fills_;
    lock.Unlock();
    (void)FillNow(fill.name, fill.data, fill.bytes);  // Best effort. Failures are counted.
    fill.data.clear();
    lock.Lock();
    fill_bytes_ -= fill.bytes;
    --running_fills_;
    changed_.NotifyAll();
    if (stats_.fills >= save_at_) {
      save_at_ = stats_.fills + kFillsPerSave;
      lock.Unlock();
      SaveOrder();
      lock.Lock();
    }
  }
}

void DiskCacheStore::AwaitFills() {
  MutexLock lock(mu_);
  while (!stop_ && !(fills_.empty() && running_fills_ == 0)) changed_.Wait(mu_);
}

void DiskCacheStore::SaveOrder() {
  for (CacheShard& shard : shards_) {
    std::vector<CachedObject> order;
    {
      MutexLock lock(mu_);
      order.reserve(shard.lru.size());
      for (auto it = shard.lru.rbegin(); it != shard.lru.rend(); ++it) {
        order.push_back({*it, entries_.at(*it).bytes});
      }
    }
    if (!options_.read_only && shard.disk->IsAttached() && !shard.disk->out_of_use())
      shard.disk->RecordResult(shard.disk->SaveOrder(order));
  }
}

// ---- Warm-up

bool DiskCacheStore::IsCached(const ObjectName& name) {
  if (Verify(name) != Presence::kPresent) return false;
  MutexLock lock(mu_);
  const Entry* e = Find(name);
  return e != nullptr && e->state != State::kRemoving &&
         (e->in_write || !shards_[e->disk].disk->out_of_use());
}

Status DiskCacheStore::Warm(const ObjectName& name, uint32_t digest) {
  if (IsCached(name)) return {};
  if (options_.read_only) return {Code::kReadOnly, "the disk cache is open read-only"};
  ASSIGN_OR_RETURN(auto bytes, inner_->ReadWhole(name, digest));
  const size_t size = bytes->size();
  return FillNow(name, {{std::move(bytes), 0, size}}, FileBytes(size));
}

bool DiskCacheStore::Evict(const ObjectName& name) {
  CacheDisk* disk;
  {
    MutexLock lock(mu_);
    auto it = entries_.find(name);
    if (it == entries_.end() || it->second.state != State::kClean || options_.read_only) return false;
    disk = shards_[it->second.disk].disk.get();
    EraseClean(it);
    recent_misses_.erase(name);
    std::erase(recent_miss_order_, name);
    ++stats_.evicted;
  }
  disk->RecordResult(disk->read().Delete(name));
  return true;
}

DiskCacheStats DiskCacheStore::stats() const {
  MutexLock lock(mu_);
  DiskCacheStats s = stats_;
  for (const CacheShard& shard : shards_) {
    s.bytes += shard.bytes;
    s.disk_errors += shard.disk->errors();
    s.disks_out += shard.disk->out_of_use();
  }
  s.objects = entries_.size();
  s.lost_objects = lost_.size();
  s.waiting_objects = pending_;
  s.waiting_bytes = pending_bytes_;
  return s;
}

}  // namespace curvefs::object
