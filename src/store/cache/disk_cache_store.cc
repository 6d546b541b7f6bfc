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
#include "common/base/wording.h"
#include "store/object_format.h"

namespace curvefs::store {
namespace {

// Returns false if the range exceeds `data`.
bool CopyRange(const BufferList& data, uint64_t offset, char* out, size_t n) {
  BufferCursor cursor{.offset = offset};
  for (; cursor.slice < data.size() && cursor.offset > data[cursor.slice].size; ++cursor.slice)
    cursor.offset -= data[cursor.slice].size;
  return cursor.slice < data.size() && cursor.CopyOut(data, out, n) == n;
}

uint64_t BytesToLeaveFree(const DiskCacheOptions& options, const DiskSpace& space) {
  return static_cast<uint64_t>(options.free_space_ratio * static_cast<double>(space.total_bytes));
}

}  // namespace

Result<std::unique_ptr<DiskCacheStore>> DiskCacheStore::Open(Disk& disk, std::unique_ptr<ObjectStore>&& inner,
                                                             DiskCacheOptions options) {
  CURVEFS_CHECK(!options.dirs.empty());
  std::vector<CacheShard> shards;
  std::vector<CacheDisk::ScanResult> scans;
  for (const std::string& dir : options.dirs) {
    auto opened =
        CacheDisk::Open(disk, dir, options.uuid, options.read_only, options.timeouts, &scans.emplace_back());
    if (!opened) {
      if (opened.error().code() == Code::kNotPermitted) return Fail(opened.error());
      return Fail(opened.error().code(),
                  fmt::format("the cache directory {} cannot be used: {}; fix the problem, or remove the "
                              "directory from --cache-dir",
                              dir, ErrorText(opened.error())));
    }
    shards.push_back({.disk = *std::move(opened)});
  }
  std::unique_ptr<DiskCacheStore> store(new DiskCacheStore(std::move(inner), std::move(options)));
  store->shards_ = std::move(shards);
  for (size_t i = 0; i < scans.size(); ++i)
    store->Adopt(static_cast<uint16_t>(i), std::exchange(scans[i], {}));
  DiskCacheStore* const self = store.get();
  const DiskCacheOptions& o = self->options_;
  // Fills are best effort, and their failures are counted.
  const FillQueue::Writer fill = [self](const auto& name, const auto& data) {
    (void)self->FillNow(name, data);
  };
  self->fills_.emplace(o.read_only || o.pending_only ? nullptr : fill, o.serves_group);
  if (o.read_only) return store;
  for (size_t i = 0; i < self->shards_.size() && !o.pending_only; ++i) {
    CacheDisk& cache_disk = *self->shards_[i].disk;
    const auto space = cache_disk.Space();
    MutexLock lock(self->mu_);
    const uint64_t own_bytes = self->index_.usage(static_cast<uint16_t>(i)).bytes;
    if (!space || space->free_bytes + own_bytes >= BytesToLeaveFree(o, *space)) continue;
    LogWarning("the cache stores nothing on a disk that has less free space than --free-space-ratio",
               {{"path", cache_disk.path()}, {"free_bytes", space->free_bytes}});
  }
  if (o.check_interval > Duration(0)) self->checker_.Schedule();
  self->uploader_.FlushNow();
  return store;
}

// Adds the objects that were found on a disk at startup to the index.
void DiskCacheStore::Adopt(uint16_t disk, const CacheDisk::ScanResult& found) {
  MutexLock lock(mu_);
  CacheShard& shard = shards_[disk];
  for (const CachedObject& object : found.cached) {
    if (index_.Find(object.name) != nullptr)
      continue;  // Another disk has it: the number of disks has changed.
    index_.Reserve(disk, object.bytes);
    Entry& entry = index_.Insert(object.name, disk, object.bytes);
    entry.in_read = true;
    index_.MarkClean(object.name, &entry);
  }
  for (const CacheDisk::PendingUpload& w : found.pending) {
    if (const Entry* known = index_.Find(w.object.name)) {
      if (known->state != State::kClean) continue;
      index_.Erase(w.object.name);
    }
    index_.Reserve(disk, w.object.bytes);
    Entry& entry = index_.Insert(w.object.name, disk, w.object.bytes);
    entry.state = State::kPending;
    entry.in_write = true;
    entry.in_read = !options_.read_only;
    entry.tried = true;
    entry.digest = w.digest;
    ++pending_;
    pending_bytes_ += entry.bytes;
    if (!options_.read_only) uploads_.push_back(w.object.name);
  }
  stats_.foreign += found.foreign;
  if (found.torn > 0) {
    LogWarning("discarded incomplete cache files that a crash left before they were synced",
               {{"path", shard.disk->path()}, {"objects", found.torn}});
  }
}

DiskCacheStore::~DiskCacheStore() {
  {
    MutexLock lock(mu_);
    stop_ = true;
  }
  changed_.NotifyAll();
  checker_.Stop();
  uploader_.Stop();
}

// ---- Index

// Waits until no thread is using the object's files. Returns false if it is still being uploaded at `until`.
bool DiskCacheStore::AwaitIdle(const ObjectName& name, SteadyTime until) {
  for (;;) {
    const Entry* e = index_.Find(name);
    const bool in_use =
        e != nullptr && (e->state == State::kUploading || e->state == State::kRemoving || e->pins > 0);
    if (!in_use && !filling_.contains(name)) return true;
    if (e == nullptr || e->state != State::kUploading || until == SteadyTime::max()) {
      changed_.Wait(mu_);
    } else if (Clock::System().Steady() >= until) {
      return false;
    } else {
      (void)changed_.WaitUntil(mu_, until);
    }
  }
}

// Picks the disk for a new object by hash, skipping disks that are out of use. Returns -1 if all are.
int DiskCacheStore::ShardFor(const ObjectName& name) const {
  const size_t n = shards_.size();
  const size_t first = ObjectNameHash()(name) % n;
  for (size_t i = 0; i < n; ++i) {
    const size_t at = (first + i) % n;
    if (!shards_[at].disk->out_of_use()) return static_cast<int>(at);
  }
  return -1;
}

// ---- Space

// Reserves `bytes` on a disk. Evicts slightly more than necessary, so that not every write has to evict.
// Returns false if pending uploads or other programs' files leave too little space.
bool DiskCacheStore::ReserveSpace(uint16_t disk, uint64_t bytes) {
  CacheShard& shard = shards_[disk];
  if (!shard.disk->IsAttached()) return false;
  auto space = shard.disk->Space();
  shard.disk->RecordResult(StatusOnly(space));
  uint64_t lacking = 0;  // The shortfall against free_space_ratio.
  if (space) {
    const uint64_t keep = BytesToLeaveFree(options_, *space);
    lacking = keep + bytes > space->free_bytes ? keep + bytes - space->free_bytes : 0;
  }
  std::vector<ObjectName> victims;
  bool fits;
  {
    MutexLock lock(mu_);
    const CacheIndex::DiskUsage& used = index_.usage(disk);
    const uint64_t limit = options_.size_bytes / shards_.size();
    const uint64_t over = used.bytes + bytes > limit ? used.bytes + bytes - limit : 0;
    uint64_t need = std::max(over, lacking);
    fits = need <= used.clean_bytes;
    if (need > 0 && fits) need += limit / 64;
    if (over > used.clean_bytes) need = lacking;  // Eviction cannot get below the size limit.
    victims = index_.Evict(disk, need, kMaxCachedObjects);
    stats_.evicted += victims.size();
    if (fits) index_.Reserve(disk, bytes);
  }
  for (const ObjectName& name : victims) shard.disk->DeleteCached(name);
  return fits;
}

// Releases the reservation of a write that failed with `error`. Also evicts objects if the disk was full.
void DiskCacheStore::ReleaseSpace(uint16_t disk, uint64_t bytes, const Status& error) {
  CacheShard& shard = shards_[disk];
  std::vector<ObjectName> victims;
  {
    MutexLock lock(mu_);
    index_.Release(disk, bytes);
    if (error.code() == Code::kNoSpace) victims = index_.Evict(disk, 2 * bytes);
    stats_.evicted += victims.size();
  }
  for (const ObjectName& name : victims) shard.disk->DeleteCached(name);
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
      Entry* e = index_.Find(name);
      if (e == nullptr || e->state == State::kRemoving || !(e->in_read || e->in_write)) return Local::kMiss;
      disk = shards_[e->disk].disk.get();
      written = e->in_write;
      if ((disk->out_of_use() || options_.pending_only) && !written)
        return Local::kMiss;  // A pending upload is read even from such a disk, because it has no other copy.
      if (e->state == State::kClean) index_.Touch(*e);
    }
    if (written) {
      (void)disk->IsAttached();
      const TimedCalls::Required required([&] {
        const MutexLock lock(mu_);
        const Entry* e = index_.Find(name);
        return e == nullptr || e->stored;
      });
      *result = read(disk->write());
    } else {
      *result = read(disk->read());
    }
    if (result->ok()) return Local::kDone;
    disk->RecordResult(*result);
    if (result->code() == Code::kNotFound && attempt + 1 < kMaxAttempts) {
      const Presence presence = Verify(name);
      if (presence == Presence::kPresent) continue;
      if (presence != Presence::kNotDurable) return Local::kMiss;  // An earlier upload may have succeeded.
    }
    RelockableMutexLock lock(mu_);
    Entry* found = index_.Find(name);
    if (found == nullptr || found->in_write != written) continue;  // Uploaded or deleted meanwhile.
    if (written) return found->stored ? Local::kMiss : Local::kDone;
    const Code code = result->code();
    const bool bad = code == Code::kCorrupt || code == Code::kNotFound || code == Code::kUnsupportedVersion;
    if (!bad || found->state != State::kClean) return Local::kMiss;
    ++stats_.damaged;
    index_.Erase(name);
    lock.Unlock();
    (void)disk->read().Delete(name);  // Best effort: a later read would detect the damage again.
    return Local::kMiss;
  }
  return Local::kMiss;
}

// Like ReadLocal, but reads the whole object into a new buffer.
DiskCacheStore::Local DiskCacheStore::ReadLocalWhole(const ObjectName& name, uint32_t digest,
                                                     std::shared_ptr<Buffer>* bytes, Status* result) {
  const auto read = [&](ObjectStore& store) -> Status {
    ASSIGN_OR_RETURN(*bytes, store.ReadWhole(name, digest));
    return {};
  };
  return ReadLocal(name, read, result);
}

// Returns null unless the object is in the fill queue or on a disk. An object leaves the queue after it has
// reached the disk, so this order cannot miss it.
std::shared_ptr<Buffer> DiskCacheStore::FindWhole(const ObjectName& name, uint32_t digest) {
  std::shared_ptr<Buffer> bytes;
  if (const auto queued = fills_->Find(name, digest)) {
    bytes = Buffer::Make(TotalSize(*queued));
    CopyOut(*queued, bytes->data());
  } else {
    Status ignored;
    (void)ReadLocalWhole(name, digest, &bytes, &ignored);
  }
  return bytes;
}

// Reads [0, n) of the object, or all of it if `whole`, from the store. Shares a read in flight that covers
// this range, so the result may be longer.
Result<std::shared_ptr<Buffer>> DiskCacheStore::Fetch(const ObjectName& name, uint32_t digest, uint64_t n,
                                                      bool whole) {
  auto shared = std::make_shared<SharedRead>();
  shared->digest = digest;
  shared->n = whole ? ~uint64_t{0} : n;
  shared->whole = whole || n == name.hint.object_bytes;
  {
    RelockableMutexLock lock(mu_);
    auto [it, first] = shared_reads_.try_emplace(name, shared);
    if (!first && it->second->digest == digest && (it->second->whole || it->second->n >= n)) {
      shared = it->second;
      while (!shared->done) {
        if (!WaitUnlessCancelled(changed_, mu_)) return Fail(CancelledError());
      }
      if (shared->cancelled || (shared->result && !shared->whole && shared->n < n)) {
        lock.Unlock();
        return Fetch(name, digest, n, whole);
      }
      return shared->result;
    }
    if (!first) shared = nullptr;  // The read in flight does not match, so this one is not shared.
  }
  Result<std::shared_ptr<Buffer>> result = Fail(Code::kIo);
  // Another reader may have fetched the object since the caller's miss.
  const std::shared_ptr<Buffer> cached = FindWhole(name, digest);
  if (cached) {
    result = cached;
  } else if (whole) {
    result = inner_->ReadWhole(name, digest);
  } else {
    auto bytes = Buffer::Make(n);
    Status s = inner_->Read(name, digest, 0, bytes->data(), n);
    result = s.ok() ? Result<std::shared_ptr<Buffer>>(std::move(bytes)) : Fail(std::move(s));
  }
  if (result && !cached) {
    BufferList data{{*result, 0, (*result)->size()}};
    // The digest matches only if the range is the whole object.
    whole = whole || (name.foreign ? n == name.foreign->size : MakeTrailer(data).digest == digest);
    if (whole) fills_->Add(name, digest, std::move(data));
  }
  if (shared != nullptr) {
    const bool cancelled = !result && IsCancelled();
    MutexLock lock(mu_);
    shared->cancelled = cancelled;
    shared->whole = whole;
    shared->done = true;
    shared->result = result;
    shared_reads_.erase(name);
    changed_.NotifyAll();
  }
  return result;
}

bool DiskCacheStore::Contains(const ObjectName& name) {
  if (fills_->Contains(name)) return true;
  const MutexLock lock(mu_);
  const Entry* e = index_.Find(name);
  return e != nullptr && (e->in_write || !shards_[e->disk].disk->out_of_use());
}

Status DiskCacheStore::ReadCached(const ObjectName& name, uint32_t digest, uint64_t offset, char* out,
                                  size_t n) {
  if (const auto queued = fills_->Find(name, digest); !queued || !CopyRange(*queued, offset, out, n)) {
    Status s;
    const auto read = [&](ObjectStore& store) { return store.Read(name, digest, offset, out, n); };
    if (ReadLocal(name, read, &s) == Local::kMiss) return Code::kNotFound;
    RETURN_IF_ERROR(s);
  }
  const MutexLock lock(mu_);
  ++stats_.hits;
  stats_.hit_bytes += n;
  if (name.hint.packed) pack_budget_.RecordHit(n);
  return {};
}

Result<ChecksumTable> DiskCacheStore::ReadCachedChecksums(const ObjectName& name, uint32_t digest) {
  if (const auto queued = fills_->Find(name, digest)) return ComputeChecksums(*queued);
  Result<ChecksumTable> table;
  const auto read = [&](ObjectStore& store) { return StatusOnly(table = store.ReadChecksums(name, digest)); };
  if (Status s; ReadLocal(name, read, &s) == Local::kMiss) return Fail(Code::kNotFound);
  return table;
}

bool DiskCacheStore::CanFill() {
  if (fills_->stalled()) return false;
  const MutexLock lock(mu_);
  return !options_.read_only && !options_.pending_only && ShardFor(ObjectName()) >= 0 &&
         Clock::System().Steady() >= fill_backoff_until_;
}

bool DiskCacheStore::RecordMiss(const ObjectName& name, uint64_t n) {
  const bool can_fill = CanFill();
  const MutexLock lock(mu_);
  ++stats_.misses;
  if (!can_fill) return false;
  if (shared_reads_.contains(name)) return true;
  if (!name.hint.packed) return recent_misses_.Record(name) || n >= kWholeFrom || n == name.hint.object_bytes;
  if (options_.serves_group && pack_budget_.TrySpend(name.hint.object_bytes)) return true;
  pack_budget_.RecordMiss(n);
  uint64_t cost = 0;
  for (const ObjectName& part : index_.PartsOf(name)) cost += std::max(PartSize(part), kMinRequestCost);
  return cost >= name.hint.object_bytes;
}

Status DiskCacheStore::Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) {
  const Status s = ReadCached(name, digest, offset, out, n);
  // The pending upload is damaged. The store may still have the object, if Put fell back to it after a disk
  // error.
  if (s.code() == Code::kCorrupt) return inner_->Read(name, digest, offset, out, n).ok() ? Status() : s;
  if (s.code() != Code::kNotFound) return s;
  const ObjectName part = PartName(name, digest, offset, n);
  if (name.hint.packed && ReadCached(part, digest, 0, out, n).ok()) return {};
  // If the read covers the object, its size is known, which saves the store a copy.
  const bool whole = RecordMiss(name, n) && (offset > 0 || n != name.hint.object_bytes);
  if (options_.read_only || options_.pending_only || ShardFor(name) < 0 || n == 0 ||
      (!whole && (offset > 0 || name.hint.packed))) {
    if (!name.hint.packed || n == 0) return inner_->Read(name, digest, offset, out, n);
    // The part must not come from `out`, which an abandoned read may overwrite. See ReadIntoNewBuffer.
    const BufferSlice bytes{Buffer::Make(n), 0, n};
    RETURN_IF_ERROR(inner_->Read(name, digest, offset, bytes.buffer->data(), n));
    std::memcpy(out, bytes.data(), n);
    fills_->Add(part, digest, {bytes});
    return {};
  }
  const auto bytes = Fetch(name, digest, offset + n, whole);
  if (!bytes && (!whole || bytes.error().code() != Code::kCorrupt)) return bytes.error();
  // Damage in another part of the object must not fail this read. A wrong range gets the store's error.
  if (bytes) {
    if (CopyRange({{*bytes, 0, (*bytes)->size()}}, offset, out, n)) return {};
  }
  return inner_->Read(name, digest, offset, out, n);
}

Result<std::shared_ptr<Buffer>> DiskCacheStore::ReadWhole(const ObjectName& name, uint32_t digest) {
  Status s;
  std::shared_ptr<Buffer> bytes;
  const Local local = ReadLocalWhole(name, digest, &bytes, &s);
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

// Returns null unless the object is a pending upload.
ObjectStore* DiskCacheStore::WriteDirectoryOf(const ObjectName& name) {
  MutexLock lock(mu_);
  const Entry* e = index_.Find(name);
  return e != nullptr && e->in_write ? &shards_[e->disk].disk->write() : nullptr;
}

Result<ObjectStat> DiskCacheStore::Stat(const ObjectName& name) {
  ObjectStore* written = WriteDirectoryOf(name);
  if (written == nullptr) return inner_->Stat(name);
  const TimedCalls::Required required;
  auto stat = written->Stat(name);
  if (!stat && stat.error().code() == Code::kNotFound) return inner_->Stat(name);  // Uploaded meanwhile.
  return stat;
}

Result<Timestamp> DiskCacheStore::WrittenAt(const ObjectName& name) {
  ObjectStore* written = WriteDirectoryOf(name);
  if (written == nullptr) return inner_->WrittenAt(name);
  const TimedCalls::Required required;
  auto at = written->WrittenAt(name);
  if (!at && at.error().code() == Code::kNotFound) return inner_->WrittenAt(name);  // Uploaded meanwhile.
  return at;
}

// Merges the pending uploads into the store's listing. For an object that is in both, the store's attributes
// are omitted, because they may be those of an earlier attempt.
Status DiskCacheStore::ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) {
  std::vector<ObjectName> pending;
  {
    MutexLock lock(mu_);
    if (pending_ > 0) {
      for (const auto& [name, e] : index_.entries()) {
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

// Writes the object to the read cache, unless it is cached or another thread is writing it.
Status DiskCacheStore::FillNow(ObjectName name, const BufferList& data) {
  const uint64_t bytes = TotalSize(data) + TrailerBytes(TotalSize(data));
  const ObjectName full_name = name;
  name.foreign.reset();  // The index needs only the identity.
  const int shard = ShardFor(name);
  {
    RelockableMutexLock lock(mu_);
    if (const Entry* found = index_.Find(name);
        shard >= 0 && found != nullptr && shards_[found->disk].disk->out_of_use()) {
      lock.Unlock();
      EvictClean(name, /*only_parts=*/false);
      lock.Lock();
    }
    if (index_.entries().contains(name) || !filling_.insert(name).second) return {};
  }
  if (shard >= 0 && PartSize(name) == 0) EvictClean(name, /*only_parts=*/true);
  Status s = shard < 0 ? Status(Code::kUnavailable, "all cache disks are out of use; see the log") : Status();
  const auto disk = static_cast<uint16_t>(std::max(shard, 0));
  if (s.ok() && !ReserveSpace(disk, bytes))
    s = {Code::kNoSpace,
         "the disk cache is full of pending uploads, or its disk has too little free space; wait for the "
         "uploads, raise --cache-size, lower --free-space-ratio, or free space on the disk"};
  if (s.ok()) {
    auto put = shards_[disk].disk->read().Put(full_name, data);
    if (!put) {
      s = put.error();
      shards_[disk].disk->RecordResult(s);
      if (s == Code::kUnavailable) shards_[disk].disk->DeleteCached(name);
      ReleaseSpace(disk, bytes, s);
    }
  }
  RelockableMutexLock lock(mu_);
  filling_.erase(name);
  changed_.NotifyAll();
  if (!s.ok()) {
    fill_backoff_until_ = Clock::System().Steady() + kFillBackoff;
    ++stats_.fills_skipped;
    return s;
  }
  Entry& e = index_.Insert(name, disk, bytes);
  e.in_read = true;
  index_.MarkClean(name, &e);
  fill_backoff_until_ = {};
  const bool saves = ++stats_.fills % kFillsPerSave == 0;
  lock.Unlock();
  if (saves) SaveOrder();
  return {};
}

void DiskCacheStore::SaveOrder() {
  for (size_t disk = 0; disk < shards_.size(); ++disk) {
    CacheShard& shard = shards_[disk];
    std::vector<CachedObject> order;
    {
      MutexLock lock(mu_);
      const auto& lru = index_.usage(disk).lru;
      order.reserve(lru.size());
      for (auto it = lru.rbegin(); it != lru.rend(); ++it) {
        order.push_back({*it, index_.entries().at(*it).bytes});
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
  const Entry* e = index_.Find(name);
  return e != nullptr && e->state != State::kRemoving &&
         (e->in_write || !shards_[e->disk].disk->out_of_use());
}

Status DiskCacheStore::Warm(const ObjectName& name, uint32_t digest) {
  if (IsCached(name)) return {};
  if (options_.read_only) return {Code::kReadOnly, "the disk cache is open read-only"};
  ASSIGN_OR_RETURN(auto bytes, Fetch(name, digest, ~uint64_t{0}, /*whole=*/true));
  fills_->Await(name);
  const size_t size = bytes->size();
  return FillNow(name, {{std::move(bytes), 0, size}});  // The fill may have been skipped, or may have failed.
}

bool DiskCacheStore::Evict(const ObjectName& name) {
  if (!EvictClean(name, /*only_parts=*/false)) return false;
  const MutexLock lock(mu_);
  recent_misses_.Forget(name);
  ++stats_.evicted;
  return true;
}

bool DiskCacheStore::EvictClean(const ObjectName& name, bool only_parts) {
  std::vector<std::pair<CacheDisk*, ObjectName>> victims;
  if (!options_.read_only) {
    const MutexLock lock(mu_);
    std::vector<ObjectName> names = index_.PartsOf(name);
    if (!only_parts) names.push_back(name);
    for (const ObjectName& victim : names) {
      const Entry* found = index_.Find(victim);
      if (found == nullptr || found->state != State::kClean) continue;
      victims.emplace_back(shards_[found->disk].disk.get(), victim);
      index_.Erase(victim);
    }
  }
  for (const auto& [disk, victim] : victims) disk->DeleteCached(victim);
  return !victims.empty();
}

DiskCacheStats DiskCacheStore::stats() const {
  const uint64_t skipped = fills_->skipped();
  MutexLock lock(mu_);
  DiskCacheStats s = stats_;
  s.fills_skipped += skipped;
  for (size_t disk = 0; disk < shards_.size(); ++disk) {
    const CacheShard& shard = shards_[disk];
    s.bytes += index_.usage(disk).bytes;
    s.disk_errors += shard.disk->errors();
    s.disks_out += shard.disk->out_of_use();
    s.disk_stalled |= shard.disk->stalled();
    if (s.disk_problem.empty() || shard.disk->stalled()) s.disk_problem = shard.disk->CurrentProblem();
  }
  s.objects = index_.entries().size();
  s.lost_objects = lost_.size();
  s.waiting_objects = pending_;
  s.waiting_bytes = pending_bytes_;
  return s;
}

}  // namespace curvefs::store
