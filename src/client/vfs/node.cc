#include "client/vfs/node.h"

#include <algorithm>
#include <utility>

#include "client/vfs/process_info.h"
#include "common/base/injected_bug.h"

namespace curvefs::vfs {
namespace {

// The bits of the state in a slot. They are part of mount::kRestartFormat.
enum : uint64_t {
  kUnsyncedData = 1 << 0,
  kUnsyncedMetadata = 1 << 1,
  kLocked = 1 << 2,
  kSyncError = 1 << 3,
  kWriteError = 1 << 4,
  kDamaged = 1 << 5,
  kUnreported = 1 << 6,
  kOwnLoss = 1 << 7,
  kStaleHandle = 1 << 8,
  kSawLoss = 1 << 9,
  kAppendOnlyHandle = 1 << 10,
  kDeleted = 1 << 11,
  kWriterLeft = 1 << 12,
  kTaintsTree = 1 << 13,
  kHasLoss = 1 << 14,
  kFurtherName = 1 << 15,
  kRevokedHandle = 1 << 16,
  kDetachedHandle = 1 << 17,
};

// The upper bits of a handle's state are its `program_version` or its `mapped_version`, plus one.
constexpr int kVersionShift = 24;

constexpr size_t kMaxNames = 16;  // Per node. Only the directory reports the loss of further hard links.
constexpr std::string_view kEarlierLoss = "an earlier mount process had a failure";

uint64_t BitIf(bool set, uint64_t bit) {
  return set ? bit : 0;
}

uint64_t ErrorBits(Code sync_error, Code write_error) {
  return BitIf(sync_error != Code::kOk, kSyncError) | BitIf(write_error != Code::kOk, kWriteError);
}

Code ErrorIf(uint64_t state, uint64_t bit) {
  return (state & bit) != 0 ? Code::kIo : Code::kOk;
}

}  // namespace

// The version of a program is left out while this mount's own commits can still raise it.
uint64_t Node::StateOf(const Handle& handle) const {
  const std::optional<uint64_t> version =
      handle.program_version && GetUncommitted().end == 0 ? handle.program_version : handle.mapped_version;
  return ErrorBits(handle.sync_error, handle.write_error) | BitIf(handle.stale, kStaleHandle) |
         BitIf(handle.saw_loss, kSawLoss) | BitIf(handle.append_only, kAppendOnlyHandle) |
         BitIf(handle.revoked, kRevokedHandle) | BitIf(handle.detached, kDetachedHandle) |
         BitIf(version.has_value(), (version.value_or(0) + 1) << kVersionShift);
}

// The slots stay, because the next process needs them if this one gives up.
Node::~Node() {
  if (buffer_) data_.Unpin(std::move(buffer_));
}

void Node::Persist(const Handle& handle) {
  if (handle.slot != nullptr) handle.slot->state.set(StateOf(handle));
}

void Node::Persist() {
  CURVEFS_CHECK(writers_ <= handles_.size());
  CURVEFS_CHECK(queued_ || !(unsynced_data_ || unsynced_metadata_));
  CURVEFS_CHECK(!loss_ || loss_->own || !loss_->unreported);
  if (table_ == nullptr) return;
  uint64_t state = BitIf(unsynced_data_, kUnsyncedData) | BitIf(unsynced_metadata_, kUnsyncedMetadata) |
                   BitIf(locked_, kLocked);
  if (state != 0) state |= BitIf(deleted_, kDeleted) | BitIf(writer_left_, kWriterLeft);
  if (loss_) {
    state |= BitIf(loss_->taints_tree, kTaintsTree) | BitIf(loss_->writer_left, kWriterLeft);
    state |= kHasLoss | ErrorBits(loss_->sync_error, loss_->write_error) | BitIf(loss_->damaged, kDamaged) |
             BitIf(loss_->unreported, kUnreported) | BitIf(loss_->own, kOwnLoss);
  }
  const size_t lost_names = loss_ ? loss_->names.size() : 0, names = lost_names + names_.size();
  const size_t wanted = state == 0 ? 0 : std::max<size_t>(names, 1);
  for (; slots_.size() > wanted; slots_.pop_back()) table_->Remove(slots_.back());
  while (slots_.size() < wanted) {
    RecoveryTable::NodeSlot* slot = table_->AddNode(id);
    if (slot == nullptr) break;
    slot->SetName(InodeId(), "");
    slot->state.set(slots_.empty() ? 0 : uint64_t{kFurtherName});
    slots_.push_back(slot);
    name_changed_ = true;
  }
  if (slots_.empty()) return;
  for (size_t i = 0; name_changed_ && i < slots_.size(); ++i) {
    static const NewName none;
    const NewName& name = i >= names ? none : i < lost_names ? loss_->names[i] : names_[i - lost_names];
    slots_[i]->SetName(name.parent, name.name);
  }
  name_changed_ = false;
  RecoveryTable::NodeSlot& slot = *slots_.front();
  slot.length.set(kernel_length_);
  if (loss_) slot.loss_time.set(static_cast<uint64_t>(loss_->boot_time_ns));
  slot.state.set(state);
}

// ---- Handles

Handle* Node::Find(HandleId handle) {
  const auto found = std::ranges::lower_bound(handles_, handle, {}, &Handle::id);
  return found != handles_.end() && found->id == handle ? &*found : nullptr;
}

void Node::AddHandle(Handle handle) {
  const MutexLock lock(mu_);
  CURVEFS_CHECK(handle.id != 0 && Find(handle.id) == nullptr);
  if (handle.slot != nullptr) {
    uint64_t state = handle.slot->state.get();
    if ((state & kSawLoss) != 0 && InjectedBug("restart_forgets_failed_handle")) state &= kAppendOnlyHandle;
    handle.sync_error = ErrorIf(state, kSyncError);
    handle.write_error = ErrorIf(state, kWriteError);
    handle.stale = (state & kStaleHandle) != 0;
    handle.saw_loss = (state & kSawLoss) != 0;
    handle.append_only = (state & kAppendOnlyHandle) != 0;
    handle.detached = (state & kDetachedHandle) != 0;
    if (handle.detached) handle.program_version.reset();
    if (const uint64_t saved = state >> kVersionShift; saved != 0)
      (handle.writes() ? handle.mapped_version : handle.program_version) = saved - 1;
  } else {
    if (loss_) handle.sync_error = loss_->sync_error;
    if (handle.sync_error != Code::kOk && InjectedBug("new_descriptor_misses_loss"))
      handle.sync_error = Code::kOk;
    if (loss_ && handle.writes()) handle.write_error = loss_->write_error;
    if (table_ != nullptr) handle.slot = table_->AddHandle(handle.id, id, handle.flags, StateOf(handle));
  }
  writers_ += handle.writes();
  if (handle.program_version) runs_program_ = true;
  const auto position = std::ranges::lower_bound(handles_, handle.id, {}, &Handle::id);
  handles_.insert(position, std::move(handle));
  AdvancePrograms();
  Persist();
}

std::optional<Handle> Node::RemoveHandle(HandleId handle) {
  const MutexLock lock(mu_);
  Handle* found = Find(handle);
  if (found == nullptr) return std::nullopt;
  Handle removed = std::move(*found);
  handles_.erase(found);
  if (removed.slot != nullptr) table_->Remove(removed.slot);
  if (removed.writes() && --writers_ == 0) acl_changed = false;
  if (handles_.empty()) locked_ = false;
  writer_left_ |= removed.writes() && unsynced_data_;
  if (loss_ && removed.saw_loss && removed.write_error != Code::kOk) {  // Its program has yet to find out.
    loss_->write_error = removed.write_error;
    loss_->writer_left = true;
  }
  Persist();
  return removed;
}

std::optional<Handle> Node::FindHandle(HandleId handle) {
  const MutexLock lock(mu_);
  const Handle* found = Find(handle);
  return found != nullptr ? std::optional(*found) : std::nullopt;
}

std::vector<HandleId> Node::ListWriters() {
  const MutexLock lock(mu_);
  std::vector<HandleId> writers;
  for (const Handle& handle : handles_) {
    if (handle.writes()) writers.push_back(handle.id);
  }
  return writers;
}

void Node::RevokeWriters() {
  const MutexLock lock(mu_);
  for (Handle& handle : handles_) {
    handle.revoked = handle.writes();
    Persist(handle);
  }
}

bool Node::IsRevoked(const RecoveryTable::HandleSlot& slot) {
  return (slot.state.get() & kRevokedHandle) != 0;
}

bool Node::HasUnrestrictedWriter() {
  const MutexLock lock(mu_);
  return std::ranges::any_of(handles_, [](const Handle& h) { return h.writes() && !h.append_only; });
}

bool Node::MayBeMappedWritable() {
  const MutexLock lock(mu_);
  return std::ranges::any_of(handles_, [](const Handle& h) { return (h.flags & O_ACCMODE) == O_RDWR; });
}

void Node::NoteLocks(bool locked, HandleId acquired_by) {
  const MutexLock lock(mu_);
  locked_ = locked && !handles_.empty();
  // A program reads the file again after it has acquired a lock, as it does after an open.
  if (Handle* handle = Find(acquired_by); handle != nullptr && std::exchange(handle->stale, false))
    Persist(*handle);
  Persist();
}

// A program can start before this mount has committed its data.
void Node::AdvancePrograms() {
  if (!runs_program_ || !buffer_) return;
  const data::VersionRun own = buffer_->GetOwnVersions();
  for (Handle& handle : handles_) {
    if (!handle.program_version) continue;
    if (own.from <= *handle.program_version)
      handle.program_version = std::max(*handle.program_version, own.to);
    Persist(handle);
  }
}

bool Node::IsProgramOverwritten(uint64_t version, bool take) {
  if (!runs_program_) return false;
  const MutexLock lock(mu_);
  const bool committed = GetUncommitted().end == 0;
  AdvancePrograms();
  const bool overwritten = std::ranges::any_of(handles_, [&](const Handle& handle) {
    return handle.program_version && (handle.detached || (committed && version > *handle.program_version));
  });
  for (Handle& handle : handles_) {
    if (!overwritten) break;
    handle.detached = true;
    if (take) handle.program_version.reset();
    Persist(handle);
  }
  return overwritten;
}

// ---- File data

void Node::PinBuffer() {
  if (buffer_) return;
  buffer_ = data_.Pin(id);
  buffer_view_.store(buffer_.get(), std::memory_order_release);
}

bool Node::TrackOrigins(IdleOrigins& idle, const Handle& handle, uint64_t version, bool keep_cache) {
  const MutexLock lock(mu_);
  IdleOrigins::Ptr tracked = idle.Take(id);
  if (IdleOrigins::Ptr current = origins()) tracked = std::move(current);
  if (!keep_cache && handles_.size() == 1) tracked = nullptr;
  if (!tracked && (handle.flags & O_ACCMODE) == O_RDWR) {
    tracked = idle.Make(version);
    keep_cache = false;
  }
  if (tracked) PinBuffer();
  if (buffer_) buffer_->SetOrigins(std::move(tracked));
  return keep_cache;
}

void Node::NotePagesInvalidated(const StalePages& stale) {
  WithPages([&](KernelPages& pages) { pages.NotePagesInvalidated(stale); });
  const MutexLock lock(mu_);
  AdvanceMappedVersions();
}

// The origins of the pages end with this process. The next one can only tell whether the file has changed.
void Node::AdvanceMappedVersions() {
  const std::shared_ptr<data::PageOrigins> tracked = origins();
  if (!tracked) return;
  pages_.NoteOwnVersions(buffer_->GetOwnVersions());
  const uint64_t version = std::max(pages_.min_version(), tracked->unshared_version().value_or(0));
  for (Handle& handle : handles_) {
    if (!handle.mapped_version || *handle.mapped_version >= version) continue;
    handle.mapped_version = version;
    Persist(handle);
  }
}

bool Node::ReportsForFile(const Handle* handle) const {
  return loss_ && !(handle != nullptr && handle->saw_loss && loss_->writer_left);
}

Result<uint64_t> Node::BeginWrite(HandleId handle_id, bool from_page_cache) {
  const MutexLock lock(mu_);
  Handle* handle = Find(handle_id);
  if (from_page_cache) {
    if (handle != nullptr && handle->stale) return Fail(Code::kIo, "earlier writes to the file were lost");
  } else if (loss_ || (handle != nullptr && (handle->stale || handle->write_error != Code::kOk))) {
    Code error = ReportsForFile(handle) ? std::exchange(loss_->write_error, Code::kOk) : Code::kOk;
    if (handle != nullptr) {
      if (const Code own = std::exchange(handle->write_error, Code::kOk); own != Code::kOk) error = own;
      if (handle->stale) error = Code::kIo;
      if (error != Code::kOk && !handle->saw_loss && InjectedBug("write_after_loss")) error = Code::kOk;
      Persist(*handle);
    }
    RETURN_IF_ERROR(Report(error));
  }
  PinBuffer();
  return buffer_->GetUncommitted().discards;
}

bool Node::RefusesWrites() {
  const MutexLock lock(mu_);
  return (loss_ && loss_->write_error != Code::kOk) ||
         std::ranges::any_of(handles_, [](const Handle& h) { return h.stale || h.write_error != Code::kOk; });
}

// ---- Durability

bool Node::NoteChange(const Change& change) {
  const MutexLock lock(mu_);
  ++changes_;
  (change.data ? unsynced_data_ : unsynced_metadata_) = true;
  kernel_length_ = change.truncates ? change.length : std::max(kernel_length_, change.length);
  if (change.parent) {
    if (names_.size() == kMaxNames || (change.moved && names_.size() == 1)) names_.pop_back();
    names_.push_back({change.parent, std::string(change.name)});
    name_changed_ = true;
  }
  const bool was_queued = std::exchange(queued_, true);
  Persist();
  return !was_queued;
}

uint64_t Node::BeginSync() {
  const MutexLock lock(mu_);
  // Appends move to the buffer, so they are examined first.
  if (appends.gathering || deferred_length > 0) return 0;
  const data::Uncommitted dirty = GetUncommitted();
  return dirty.end > 0 || dirty.attributes ? 0 : changes_;
}

void Node::EndSync(uint64_t ticket) {
  const MutexLock lock(mu_);
  AdvancePrograms();
  AdvanceMappedVersions();
  if (ticket != changes_) return;
  unsynced_data_ = unsynced_metadata_ = deleted_ = writer_left_ = false;
  name_changed_ = !names_.empty();
  names_.clear();
  Persist();
}

bool Node::Dequeue() {
  const MutexLock lock(mu_);
  CURVEFS_CHECK(queued_);
  queued_ = unsynced_data_ || unsynced_metadata_;
  return !queued_;
}

bool Node::IsUnsynced() {
  const MutexLock lock(mu_);
  return unsynced_data_ || unsynced_metadata_;
}

// ---- Losses

void Node::RecordLoss(const Loss& loss) {
  using enum Loss::Kind;
  CURVEFS_CHECK(loss.error != Code::kOk);
  const MutexLock lock(mu_);
  const bool discards = loss.kind == kData || loss.kind == kReported;
  const bool of_data = discards || loss.kind == kWrite;
  if (discards && buffer_) buffer_->Discard();
  if (loss.kind != kSyncOnly) pages_.Invalidate();  // Other mounts will reuse the version numbers.
  for (Handle& handle : handles_) {
    handle.sync_error = loss.error;
    if (of_data && handle.writes()) {
      handle.write_error = loss.error;
      handle.saw_loss = true;
      // Later writes would leave zeros in place of the lost ones. After any other error, such as a full disk,
      // programs expect to continue.
      handle.stale |= discards && loss.error == Code::kIo;
    }
    Persist(handle);
  }
  if (loss.kind == kReported) return;

  if (!loss_) loss_ = std::make_unique<LossState>();
  loss_->sync_error = loss.error;
  loss_->boot_time_ns = BootTimeNs();
  if (loss.kind != kSyncOnly) {
    loss_->cause = loss.cause;
    loss_->path.clear();
    loss_->own = loss_->unreported = loss_->taints_tree = true;
    deleted_ = false;
    std::ranges::move(names_, std::back_inserter(loss_->names));
    names_.clear();
  }
  if (of_data || loss.kind == kName) loss_->write_error = loss.error;
  loss_->damaged |= of_data;
  loss_->writer_left |= of_data && writer_left_;
  Persist();
}

void Node::Supersede(Fate fate) {
  const MutexLock lock(mu_);
  const bool deleted = fate != Fate::kLives, stays = fate == Fate::kTrashed && loss_ && loss_->damaged;
  loss_ = stays ? std::make_unique<LossState>(LossState{.damaged = true}) : nullptr;
  failure_reported = false;
  for (Handle& handle : handles_) {
    if (handle.saw_loss) continue;
    handle.sync_error = handle.write_error = Code::kOk;
    Persist(handle);
  }
  if (deleted) names_.clear();
  deleted_ |= deleted;
  writer_left_ &= deleted;
  name_changed_ = true;
  Persist();
}

bool Node::HasDataAtRisk() {
  const MutexLock lock(mu_);
  return unsynced_data_ || (loss_ && loss_->damaged);
}

void Node::NoteFailureReported() {
  const MutexLock lock(mu_);
  if (!writer_left_) failure_reported = true;
}

Status Node::Report(Code error) {
  if (error == Code::kOk) return {};
  if (loss_) loss_->unreported = false;
  Persist();
  return {error, "earlier changes were lost before they were durable; see the mount's log"};
}

Status Node::ReportToSync(HandleId handle_id) {
  constexpr Duration kUnknownHandleTime = std::chrono::minutes(1);
  const MutexLock lock(mu_);
  if (Handle* handle = Find(handle_id)) {
    const Code error = std::exchange(handle->sync_error, Code::kOk);
    if (error == Code::kOk) return {};
    handle->write_error = Code::kOk;
    if (loss_) loss_->sync_error = Code::kOk;
    if (handle->writes() && ReportsForFile(handle)) loss_->write_error = Code::kOk;
    if (loss_) loss_->taints_tree &= loss_->damaged;
    Persist(*handle);
    return Report(error);
  }
  if (!loss_) return {};
  Code error = std::exchange(loss_->sync_error, Code::kOk);
  loss_->taints_tree &= loss_->damaged;
  // Any descriptor may have been open at the time of the loss.
  if (handle_id == kUnknownHandle && error == Code::kOk &&
      Duration(BootTimeNs() - loss_->boot_time_ns) < kUnknownHandleTime)
    error = Code::kIo;
  return Report(error);
}

// The error stays, because other processes may share the handle.
Status Node::ReportToClose(HandleId handle_id) {
  const MutexLock lock(mu_);
  const Handle* handle = Find(handle_id);
  return handle != nullptr && handle->saw_loss ? Report(handle->sync_error) : Status();
}

Status Node::CheckIntact() {
  const MutexLock lock(mu_);
  if (!loss_) return {};
  if (!loss_->damaged) return Report(std::exchange(loss_->write_error, Code::kOk));  // See Loss::Kind::kName.
  if (InjectedBug("rename_of_lost_file")) return {};
  return {Report(Code::kIo).code(), "the file has lost data; write it again from the start, or delete it"};
}

void Node::MarkReported(bool by_rename_of_tree) {
  const MutexLock lock(mu_);
  if (loss_ && by_rename_of_tree) loss_->taints_tree = false;
  (void)Report(Code::kIo);
}

std::optional<Node::LossState> Node::GetLoss() {
  const MutexLock lock(mu_);
  return loss_ ? std::optional(*loss_) : std::nullopt;
}

void Node::SetLostPath(std::string path) {
  const MutexLock lock(mu_);
  if (loss_) loss_->path = std::move(path);
}

size_t Node::MoveLostName(const NewName& name, InodeId parent) {
  const MutexLock lock(mu_);
  if (!loss_) return 0;
  if (std::erase(loss_->names, name) > 0 && parent) loss_->names.push_back({parent, name.name});
  name_changed_ = true;
  Persist();
  return loss_->names.size();
}

// ---- Restarts

Node::Restored Node::Restore(const RecoveryTable::NodeSlot& slot) {
  const uint64_t state = slot.state.get();
  const auto has = [state](uint64_t bit) { return (state & bit) != 0; };
  const Restored restored{.lost_data = has(kUnsyncedData),
                          .lost_metadata = has(kUnsyncedMetadata),
                          .locked = has(kLocked),
                          .deleted = has(kDeleted)};
  if (!has(kHasLoss | kUnsyncedData | kUnsyncedMetadata | kFurtherName)) return restored;
  if (has(kDamaged) && InjectedBug("restart_forgets_lost_data")) return restored;
  if (has(kSyncError) && !has(kDamaged) && InjectedBug("restart_forgets_lost_names")) return restored;
  const MutexLock lock(mu_);
  if (!loss_) loss_ = std::make_unique<LossState>(LossState{.cause = kEarlierLoss});
  if (has(kSyncError)) loss_->sync_error = Code::kIo;
  if (has(kWriteError)) loss_->write_error = Code::kIo;
  loss_->damaged |= has(kDamaged);
  loss_->unreported |= has(kUnreported);
  loss_->taints_tree |= has(kTaintsTree);
  loss_->writer_left |= has(kWriterLeft);
  loss_->own |= has(kOwnLoss);
  if (const NewName name{InodeId(slot.parent.get()), slot.GetName()};
      name.parent && std::ranges::count(loss_->names, name) == 0)
    loss_->names.push_back(name);
  name_changed_ = true;
  if (has(kHasLoss))
    loss_->boot_time_ns = std::max(loss_->boot_time_ns, static_cast<int64_t>(slot.loss_time.get()));
  Persist();
  return restored;
}

}  // namespace curvefs::vfs
