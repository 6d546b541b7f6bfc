// Writing through the disk cache: what waits on a disk, and its upload.
#include <algorithm>
#include <map>
#include <optional>
#include <utility>

#include "base/limits.h"
#include "base/log.h"
#include "object/cache/disk_cache_store.h"
#include "object/not_owner.h"
#include "object/object_format.h"

namespace curvefs::object {
namespace {

SteadyTime Now() {
  return Clock::System().Steady();
}

}  // namespace

// Whether objects may wait: it is noted outside that the store alone is not all. If so, the caller counts in
// putting_ until it has tried.
bool DiskCacheStore::MayWait() {
  if (!options_.writeback || options_.read_only) return false;
  MutexLock lock(mark_mu_);
  if (!marked_) {
    Status s = options_.before_writeback ? options_.before_writeback() : Status();
    marked_ = s.ok();
    if (!marked_ && !mark_failure_logged_)
      Log(LogLevel::kWarning, "write-back is not used, data go to the store at once: " + s.ToString());
    mark_failure_logged_ = !marked_;
  }
  putting_ += marked_;
  return marked_;
}

Status DiskCacheStore::EndWriteback(const std::function<Status()>& forget) {
  MutexLock lock(mark_mu_);
  if (putting_ > 0 || stats().waiting_objects > 0) return Code::kBusy;
  for (CacheShard& shelf : shelves_) RETURN_IF_ERROR(shelf.disk->SyncAllRemoved());
  marked_ = false;  // whatever comes of it: noting it again does no harm
  return forget();
}

Result<bool> DiskCacheStore::PassRound() {
  uint64_t next;
  {
    MutexLock lock(mu_);
    if (waiting_ > 0 && std::ranges::any_of(entries_, [&](const auto& e) CURVEFS_REQUIRES(mu_) {
          return e.second.state != State::kClean && e.second.round < round_;
        }))
      return false;
    next = round_ + 1;
  }
  for (CacheShard& shelf : shelves_) RETURN_IF_ERROR(shelf.disk->SyncAllRemoved());
  MutexLock lock(mu_);
  round_ = next;
  return true;
}

Result<uint32_t> DiskCacheStore::Put(const ObjectName& name, const BufferList& data) {
  if (options_.read_only) return Fail(Code::kReadOnly, "the cache is opened for reading only");
  const uint64_t size = TotalSize(data);
  if (size > kMaxObjectData) {
    return Fail(Code::kTooBig, "object " + name.ToString() + " is larger than a block");
  }
  bool write_through;
  {
    MutexLock lock(mu_);
    const Entry* known = Find(name);
    if (known != nullptr && known->state != State::kClean) {
      if (known->digest != MakeTrailer(data).digest) return Fail(NameConflict(name));
      if (known->in_write && known->state != State::kLeaving && !lost_.contains(name)) return known->digest;
    }
    // Only the store can tell whether a cached name is still taken, or whether it accepts writes again.
    write_through = known != nullptr || store_is_read_only_;
  }
  // The cached copy stays if the store refuses, so that the name remains known.
  std::optional<uint32_t> stored;
  if (write_through) {
    ASSIGN_OR_RETURN(stored, inner_->Put(name, data));
    MutexLock lock(mu_);
    store_is_read_only_ = false;
  }
  // A stale copy must not come back with a crash.
  bool inside;
  RETURN_IF_ERROR(DropLocal(name, SteadyTime::max(), &inside));
  for (CacheShard& shelf : shelves_) RETURN_IF_ERROR(shelf.disk->SyncRemoved(std::span(&name, 1)));

  if (!stored && MayWait()) {
    const int disk = ShelfFor(name);
    Result<uint32_t> digest = Fail(Code::kUnavailable);
    if (disk >= 0) digest = PutWaiting(name, data, static_cast<uint16_t>(disk));
    {
      MutexLock lock(mark_mu_);
      --putting_;
    }
    if (digest) return digest;
    MutexLock lock(mu_);
    stats_.put_through += disk >= 0;
  }
  if (!stored) {
    ASSIGN_OR_RETURN(stored, inner_->Put(name, data));
  }
  Enqueue(name, data, size + TrailerBytes(size));
  return *stored;
}

// On failure the object is on no disk.
Result<uint32_t> DiskCacheStore::PutWaiting(const ObjectName& name, const BufferList& data, uint16_t shelf) {
  const uint64_t size = TotalSize(data);
  const uint64_t bytes = size + TrailerBytes(size);
  CacheDisk& disk = *shelves_[shelf].disk;
  {
    MutexLock lock(mu_);
    if (waiting_ >= kMaxWaitingObjects) return Fail(Code::kNoSpace);
  }
  if (!MakeRoom(shelf, bytes)) return Fail(Code::kNoSpace);
  auto digest = disk.write().Put(name, data);
  if (!digest) {
    disk.Note(digest.error());
    disk.Note(disk.RemoveWritten(name));  // what a failed write left may be whole
    GiveBack(shelf, bytes);
    if (digest.error().code() == Code::kNoSpace) EvictFrom(shelf, 2 * bytes);
    return digest;
  }
  Status linked = disk.LinkForReading(name);
  if (linked.code() == Code::kExists) {  // left there by an earlier process
    (void)disk.read().Delete(name);      // best effort: then it is not kept after the upload
    linked = disk.LinkForReading(name);
  }
  disk.Note(linked);
  MutexLock lock(mu_);
  Entry& e = entries_[name];
  e.disk = shelf;
  e.state = State::kWaiting;
  e.in_write = true;
  e.in_read = linked.ok();
  e.digest = *digest;
  e.bytes = bytes;
  e.round = round_;
  ++waiting_;
  waiting_bytes_ += bytes;
  uploads_.push_back(name);
  upload_work_.NotifyOne();
  return digest;
}

Status DiskCacheStore::Sync(std::span<const ObjectName> names) {
  std::map<uint16_t, std::vector<ObjectName>> written;
  std::vector<ObjectName> inside;
  Status result;
  // Syncing the open descriptor of a deleted file would succeed and make nothing durable.
  for (const ObjectName& name : names) {
    if (!options_.writeback || Verify(name) != Presence::kNotDurable) continue;
    return {Code::kIo, "object " + name.ToString() +
                           " was deleted from the write-back cache and cannot be written there again; it "
                           "becomes durable with its upload"};
  }
  {
    MutexLock lock(mu_);
    for (const ObjectName& name : names) {
      // Said once; then what others have written must not wait for what never comes.
      if (auto lost = lost_.find(name); lost != lost_.end()) {
        if (!std::exchange(lost->second, true))
          result = {Code::kIo, "object " + name.ToString() + " was lost on the cache disk before its upload"};
        continue;
      }
      Entry* e = Find(name);
      if (e != nullptr && e->in_write && !e->stored && e->state != State::kLeaving) {
        ++e->pins;
        written[e->disk].push_back(name);
      } else {
        inside.push_back(name);
      }
    }
  }
  for (const auto& [shelf, group] : written) {
    CacheDisk& disk = *shelves_[shelf].disk;
    Status s = disk.SyncWritten(group);
    disk.Note(s);
    if (result.ok()) result = std::move(s);
  }
  if (!written.empty()) {
    MutexLock lock(mu_);
    for (const auto& [shelf, group] : written) {
      for (const ObjectName& name : group) --entries_.at(name).pins;
    }
    changed_.NotifyAll();
  }
  if (!result.ok() || inside.empty()) return result;
  return inner_->Sync(inside);
}

// Takes an object off the disks. *may_be_inside: the store may have it too. kBusy: it is still being uploaded
// at `until`.
Status DiskCacheStore::DropLocal(const ObjectName& name, SteadyTime until, bool* may_be_inside) {
  RelockableMutexLock lock(mu_);
  *may_be_inside = true;
  std::erase_if(fills_, [&](const Fill& fill) CURVEFS_REQUIRES(mu_) {
    if (fill.name != name) return false;
    fill_bytes_ -= fill.bytes;
    return true;
  });
  if (!AwaitIdle(name, until)) return Code::kBusy;
  auto it = entries_.find(name);
  if (it == entries_.end()) {
    lost_.erase(name);
    return {};
  }
  if (options_.read_only) return {Code::kReadOnly, "the cache is opened for reading only"};
  CacheDisk& disk = *shelves_[it->second.disk].disk;
  if (it->second.state == State::kClean) {
    Take(it);
    lock.Unlock();
    disk.Note(disk.read().Delete(name));  // best effort: if it stays, it is evicted one day
    return {};
  }
  Entry& e = it->second;
  *may_be_inside = e.tried;
  e.state = State::kLeaving;
  lock.Unlock();
  Status s = disk.RemoveWritten(name);
  if (s.ok()) disk.Note(disk.read().Delete(name));
  disk.Note(s);
  lock.Lock();
  if (s.ok()) {
    --waiting_;
    waiting_bytes_ -= e.bytes;
    shelves_[e.disk].bytes -= e.bytes;
    entries_.erase(name);
    lost_.erase(name);
  } else {
    e.state = State::kWaiting;
    uploads_.push_back(name);
    upload_work_.NotifyOne();
  }
  changed_.NotifyAll();
  return s;
}

Status DiskCacheStore::Delete(const ObjectName& name) {
  return DeleteMany(std::span(&name, 1));
}

// Whether the uploads, which go on trying, find the store away: then it need not be asked for anything else.
bool DiskCacheStore::StoreIsAway() {
  MutexLock lock(mu_);
  return waiting_ > 0 && failures_in_a_row_ >= kFailuresToTell && !store_is_full_;
}

// Adds to `busy` what is still being uploaded at `until`.
Status DiskCacheStore::DeleteIdle(std::span<const ObjectName> names, SteadyTime until,
                                  std::vector<ObjectName>* busy) {
  std::vector<ObjectName> inside;
  Status first;
  for (const ObjectName& name : names) {
    bool may_be_inside;
    Status s = DropLocal(name, until, &may_be_inside);
    if (s.ok() && may_be_inside) inside.push_back(name);
    if (s.code() == Code::kBusy) {
      busy->push_back(name);
    } else if (first.ok()) {
      first = std::move(s);
    }
  }
  // Before the store: else a crash could bring one back, to be uploaded again when nobody knows it any more.
  for (CacheShard& shelf : shelves_) {
    Status s = shelf.disk->SyncRemoved(names);
    if (s.ok()) continue;
    if (first.ok()) first = std::move(s);
    std::erase_if(inside,
                  [&](const ObjectName& name) { return !shelf.disk->SyncRemoved(std::span(&name, 1)).ok(); });
  }
  if (inside.empty()) return first;
  Status s = StoreIsAway()
                 ? Status(Code::kUnavailable, "the store is away; objects are deleted when it is back")
             : inside.size() == 1 ? inner_->Delete(inside[0])
                                  : inner_->DeleteMany(inside);
  if (first.ok()) first = std::move(s);
  return first;
}

// What is being uploaded comes last, and is not waited for for long: with the store away an upload takes as
// long as it is tried.
Status DiskCacheStore::DeleteMany(std::span<const ObjectName> names) {
  if (options_.read_only) return {Code::kReadOnly, "the cache is opened for reading only"};
  std::vector<ObjectName> busy, still_busy;
  Status first = DeleteIdle(names, Now(), &busy);
  if (busy.empty()) return first;
  if (Status s = DeleteIdle(busy, Now() + kUploadPatience, &still_busy); first.ok()) first = std::move(s);
  if (!first.ok() || still_busy.empty()) return first;
  return {Code::kBusy, std::to_string(still_busy.size()) +
                           " objects are being uploaded; they can be deleted when that has ended"};
}

// ---- uploads

// *fault: of the file on the disk.
Status DiskCacheStore::Upload(const ObjectName& name, CacheDisk& disk, uint32_t digest, Fault* fault) {
  auto bytes = disk.write().ReadWhole(name, digest);
  if (!bytes && bytes.error().code() == Code::kNotFound && Verify(name) != Presence::kLost)
    bytes = disk.ReadWritten(name, digest);
  if (!bytes) {
    disk.Note(bytes.error());
    const Code code = bytes.error().code();
    if (code != Code::kCorrupt && code != Code::kNotFound) {
      *fault = Fault::kUnreadable;
      return bytes.error();
    }
    auto inside = inner_->Stat(name);
    if (inside && inside->digest == digest) return inner_->Sync(std::span(&name, 1));  // stored all the same
    if (!inside && inside.error().code() != Code::kNotFound) return inside.error();
    *fault = Fault::kDamaged;
    return bytes.error();
  }
  const size_t size = (*bytes)->size();
  const auto stored = inner_->Put(name, {{*std::move(bytes), 0, size}});
  if (!stored && stored.error().code() == Code::kExists) *fault = Fault::kDamaged;  // no retry can succeed
  if (!stored) return stored.error();
  if (*stored != digest) {
    return {Code::kCorrupt, "the store says that object " + name.ToString() + " is not what was uploaded"};
  }
  return inner_->Sync(std::span(&name, 1));
}

void DiskCacheStore::UploadMain() {
  RelockableMutexLock lock(mu_);
  while (!stop_) {
    const SteadyTime now = Now();
    for (; !later_.empty() && later_.begin()->first <= now; later_.erase(later_.begin()))
      uploads_.push_back(later_.begin()->second);
    if (uploads_.empty() && later_.empty()) {
      upload_work_.Wait(mu_);
      continue;
    }
    if (uploads_.empty() || now < retry_at_) {
      upload_work_.WaitUntil(mu_, uploads_.empty() ? later_.begin()->first : retry_at_);
      continue;
    }
    const ObjectName name = uploads_.front();
    uploads_.pop_front();
    Entry* e = Find(name);
    if (e == nullptr || e->state != State::kWaiting) continue;  // deleted since
    e->state = State::kUploading;
    e->tried = true;
    CacheDisk& disk = *shelves_[e->disk].disk;
    const uint32_t digest = e->digest;
    const bool stored = e->stored;
    lock.Unlock();
    Fault fault = Fault::kNone;
    const Status s = stored ? Status() : Upload(name, disk, digest, &fault);
    lock.Lock();
    EndUpload(name, s, fault);
  }
}

// Because of its disk, which says nothing of the store.
void DiskCacheStore::TryLater(const ObjectName& name, Entry* entry) {
  entry->state = State::kWaiting;
  later_.emplace(Now() + options_.min_backoff * (int64_t{1} << std::min<int>(entry->faults, 8)), name);
  entry->faults += entry->faults < UINT8_MAX;
  ++stats_.upload_failures;
}

// The entry is in kUploading, so nobody else takes it away.
void DiskCacheStore::EndUpload(const ObjectName& name, Status status, Fault fault) {
  Entry& e = entries_.at(name);
  CacheDisk& disk = *shelves_[e.disk].disk;
  const bool damaged =
      fault == Fault::kDamaged ||
      (fault == Fault::kUnreadable && status.code() == Code::kIo && e.faults >= kMostUnreadable);
  const bool news = damaged && lost_.emplace(name, false).second;
  lost_count_ += news;
  if (fault == Fault::kNone) store_is_read_only_ = IsNotOwnerError(status);
  if (status.ok()) {
    e.stored = true;
    lost_.erase(name);  // the disk has come back
    if (failures_in_a_row_ >= kFailuresToTell) Log(LogLevel::kInfo, "uploads to the store work again");
    failures_in_a_row_ = 0;
    retry_at_ = {};
  }
  if (status.ok() || damaged) {
    while (e.pins > 0) changed_.Wait(mu_);
    e.in_write = false;  // from here on it is read in read/, or in the store
    mu_.Unlock();
    Status removed = damaged ? disk.SetAside(name) : disk.RemoveWritten(name);
    disk.Note(removed);
    if (news) {
      Log(LogLevel::kError,
          "object " + name.ToString() + " was lost on the cache disk before it was uploaded (" +
              status.ToString() + "); what there is of it is " +
              (removed.ok() ? "put aside as " + disk.path() + "/damaged/" + name.ToString()
                            : "still in " + disk.path() + "/write") +
              ", and the file of inode " + std::to_string(name.inode.value) + " lacks it: run curvefs fsck");
    }
    mu_.Lock();
    if (!removed.ok()) {
      e.in_write = true;
      TryLater(name, &e);
    } else {
      --waiting_;
      waiting_bytes_ -= e.bytes;
      if (e.in_read && !damaged) {
        AddClean(name, &e);
      } else {
        shelves_[e.disk].bytes -= e.bytes;
        entries_.erase(name);
      }
      stats_.uploads += !damaged;
    }
  } else if (fault == Fault::kUnreadable) {
    TryLater(name, &e);
  } else {
    e.state = State::kWaiting;
    uploads_.push_back(name);
    ++stats_.upload_failures;
    store_is_full_ = IsOutOfSpace(status.code());
    // All wait: most likely it is not this object but the store.
    const uint32_t doublings = std::min<uint32_t>(failures_in_a_row_++, 20);
    retry_at_ =
        Now() + std::min<Duration>(options_.max_backoff, options_.min_backoff * (int64_t{1} << doublings));
    if (failures_in_a_row_ == kFailuresToTell) {
      Log(LogLevel::kWarning,
          "cannot upload to the store, " + std::to_string(waiting_) +
              " objects wait on the cache disk and it is tried again and again: " + status.ToString());
    }
  }
  changed_.NotifyAll();
  upload_work_.NotifyOne();
}

// Or given up. Then all that waits is to be taken off a disk that does not let go of it.
bool DiskCacheStore::AllStored() {
  if (waiting_ > later_.size()) return false;  // quick
  return std::ranges::all_of(entries_, [&](const auto& e) CURVEFS_REQUIRES(mu_) {
    return e.second.state == State::kClean || e.second.stored || lost_.contains(e.first);
  });
}

Status DiskCacheStore::Drain(const std::function<bool(uint64_t objects, uint64_t bytes)>& go_on) {
  constexpr auto kTell = std::chrono::milliseconds(200);
  RelockableMutexLock lock(mu_);
  retry_at_ = {};
  for (const auto& [due, name] : std::exchange(later_, {})) uploads_.push_back(name);
  upload_work_.NotifyAll();
  while (!AllStored()) {
    const uint64_t objects = waiting_, bytes = waiting_bytes_;
    const bool refused = store_is_read_only_;
    lock.Unlock();
    if (options_.upload_threads == 0 || options_.read_only || refused || (go_on && !go_on(objects, bytes))) {
      return {Code::kInterrupted, std::to_string(objects) + " objects (" + std::to_string(bytes) +
                                      " bytes) still wait for their upload"};
    }
    lock.Lock();
    const SteadyTime tell_at = Now() + kTell;
    while (waiting_ > 0 && changed_.WaitUntil(mu_, tell_at)) {
    }
  }
  const bool all_gone = waiting_ == 0;
  lock.Unlock();
  for (CacheShard& shelf : shelves_) {
    if (Status s = shelf.disk->SyncAllRemoved(); all_gone && !s.ok()) return s;
  }
  return {};
}

}  // namespace curvefs::object
