#include "client/vfs/file_writer.h"

#include <absl/cleanup/cleanup.h>

#include <algorithm>

#include "client/meta/request_context.h"
#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/log.h"
#include "meta/model/ops/protection.h"

namespace curvefs::vfs {
namespace {

// With its writeback cache the kernel refreshes the block count only at close. We invalidate it whenever
// writeback passes a multiple of this many bytes.
constexpr uint64_t kBlockCountStep = 64 << 10;

// Returns kNotPermitted if the flags of `inode` forbid a write through `handle`, which may be null.
Status CheckWriteProtection(Node& node, const meta::Inode& inode, const Handle* handle,
                            const Vfs::WriteFlags& flags) {
  RETURN_IF_ERROR(meta::CheckNotImmutable(inode));
  // As on local file systems, the append-only flag does not affect handles that were open before it was set.
  if ((inode.flags & meta::kAppendOnly) == 0 || handle == nullptr || !handle->append_only || flags.at_end)
    return {};
  // The kernel writes pages back through any handle of the file.
  return flags.from_page_cache && node.HasUnrestrictedWriter() ? Code::kOk : Code::kNotPermitted;
}

// read(2) asks for the attributes first, which drops such pages. sendfile(2) and mappings do not.
bool MayLackWrite(Node& node, data::Range write, SteadyTime now) {
  bool warns = false;
  const bool races = node.WithPages([&](KernelPages& pages) {
    if (!pages.TakeRacingFill(write, client::CallerThread(), now)) return false;
    warns = pages.TakeRacingFillWarning();
    return true;
  });
  if (warns) {
    LogWarning(
        "a page was read while another thread may have been writing it; in rare cases, sendfile and mappings "
        "on "
        "this mount show the old data for a moment after the write",
        {{"inode", node.id}});
  }
  return races;
}

}  // namespace

Result<size_t> FileWriter::Write(InodeId id, HandleId handle, uint64_t offset, BufferSlice data,
                                 Vfs::WriteFlags flags) {
  state_.Count(OperationKind::kWrite);
  if (state_.virtuals.IsControl(id)) {
    RETURN_IF_ERROR(state_.control.Write(handle, data.view()));
    return data.size;
  }
  RETURN_IF_ERROR(state_.CheckWritable(id));
  const NodeRef node = nodes_.Activate(id);
  const size_t n = data.size;
  std::optional<ArrivingWrite::Scope> arriving;
  if (meta_.shared() && !flags.from_page_cache && !flags.append)
    arriving.emplace(node->arriving_write, data::Range{offset, offset + n});
  Status written = durability_.CheckHandle(id, handle);
  const auto is_write_lock = [](const meta::FileLock& held) {
    return held.type == meta::LockType::kWrite && held.kind != meta::LockKind::kAppend;
  };
  if (flags.from_page_cache && meta_.shared() && state_.revoked_handles.MayBeMappedWritable(id) &&
      !meta_.HoldsLock(id, is_write_lock))
    written = {Code::kIo,
               "the pages may be from a mapping that lost its lock in a restart of the mount process"};
  if (written.ok() && n > 0) written = Write(*node, handle, offset, std::move(data), flags);
  arriving.reset();
  // The kernel drops the pages, and reports that only once, to whichever process closes the file first.
  if (!written.ok() && flags.from_page_cache) {
    nodes_.RecordLoss(*node, {Loss::Kind::kWrite, "the kernel's writeback failed",
                              written.code() == Code::kFenced ? Code::kIo : written.code()});
    // That close(2) or fsync(2) sends no request. A mapping can outlast all descriptors, so none may follow.
    if (!meta_.shared() && !node->MayBeMappedWritable()) node->MarkReported();
  }
  RETURN_IF_ERROR(written);
  state_.bytes_written.fetch_add(n, std::memory_order_relaxed);
  if (flags.sync && n > 0) RETURN_IF_ERROR(durability_.Fsync(id, handle, true));
  return n;
}

Status FileWriter::Write(Node& node, HandleId handle, uint64_t offset, BufferSlice bytes,
                         const Vfs::WriteFlags& flags) {
  const std::optional<Handle> file = node.FindHandle(handle);
  if (file && !file->writes() && !flags.from_page_cache) return Code::kBadHandle;
  const size_t n = bytes.size;
  const bool touch = !flags.from_page_cache || !options_.kernel_times || flags.kill_suid_gid;
  // Other mounts must not see the new mtime before the data, or they would cache the old data as current.
  const bool later = touch && meta_.shared();
  // The kernel sets kill_suid_gid on every write by an unprivileged user, but few files have bits to clear.
  bool privileged = false;
  uint64_t length = node.GetUncommitted().end;
  bool first = flags.from_page_cache && length == 0;
  // Writeback cannot be interrupted, so it must not wait for a metaserver merely to refine `first`.
  // If the file has become immutable, the metaserver refuses the data later.
  if (flags.kill_suid_gid || !meta_.shared() || !flags.from_page_cache || (file && file->append_only)) {
    const Result<meta::Inode> inode = meta_.GetInode(node.id);
    if (!inode) {
      // If the creation of the file was lost, that is the error to report.
      const Result<uint64_t> begun = node.BeginWrite(handle, flags.from_page_cache);
      return begun ? inode.error() : begun.error();
    }
    RETURN_IF_ERROR(CheckWriteProtection(node, *inode, file ? &*file : nullptr, flags));
    node.version = inode->version;
    node.NoteMtime(*inode);
    length = std::max(length, inode->length);
    first = first && inode->bytes == 0;
    privileged = flags.kill_suid_gid && (inode->mode & (S_ISUID | S_ISGID)) != 0;
    // Any write removes file capabilities, even one by the superuser, who preserves set-id bits.
    if (!privileged && (flags.kill_suid_gid || !flags.from_page_cache) &&
        HasCapabilities(node, *inode, handle)) {
      privileged = flags.kill_suid_gid;
      if (!privileged) {
        auto plain = meta_.Execute(meta::RemoveXattrOp{node.id, "security.capability"});
        if (!plain && plain.error().code() != Code::kNoAttribute) return plain.error();
      }
    }
  }
  const bool count_is_stale = flags.from_page_cache && options_.kernel_times &&
                              offset / kBlockCountStep != (offset + n) / kBlockCountStep;
  if (flags.changes_attributes != nullptr) *flags.changes_attributes = privileged || first || count_is_stale;

  if (meta_.shared() && !flags.from_page_cache) kernel_cache_.AwaitQuiet(node.id);
  if (!flags.append) RETURN_IF_ERROR(state_.appender.Store(node));
  const Status locks = meta_.CheckLocks(node.id);
  nodes_.CollectRefusal(node);
  ASSIGN_OR_RETURN(const uint64_t discards, node.BeginWrite(handle, flags.from_page_cache));
  RETURN_IF_ERROR(locks);
  const data::WriteOptions write{.from_page_cache = flags.from_page_cache,
                                 .direct = flags.direct,
                                 .time = later ? std::optional(clock_.Wall()) : std::nullopt,
                                 .discards = discards};
  const bool at_end = meta_.shared() && offset >= node.WithPages(std::mem_fn(&KernelPages::length));
  bool awaits_refresh = false;
  if (meta_.shared() && flags.append) {
    RETURN_IF_ERROR(AppendShared(node, handle, bytes, length, flags.sync));
    meta_.AwaitWatchers(node.id);
    if (kernel_cache_.attached()) kernel_cache_.NoteAppended(node, offset + n);
    // If O_APPEND was set with fcntl(2), the write came through the page cache, and its pages may be locked.
    if (file && (file->flags & O_APPEND) != 0 && flags.bypassed_pages != nullptr) {
      const bool may_be_mapped = node.MayBeMappedWritable();
      node.WithPages([&](KernelPages& pages) {
        *flags.bypassed_pages = pages.was_read();
        *flags.needs_refresh = awaits_refresh =
            pages.MisplacesAppend(offset) || (may_be_mapped && pages.was_filled());
        if (awaits_refresh) pages.Invalidate();
      });
    }
  } else if (meta_.shared() && flags.from_page_cache && !bytes.is_zero()) {
    bool warns = false;
    const std::vector<data::Range> parts = node.WithPages([&](KernelPages& pages) {
      if (flags.needs_refresh != nullptr && (*flags.needs_refresh = pages.NoteWriteback(offset + n)))
        warns = pages.TakeClearingWarning();
      return pages.zeroed_tails().ListStoredParts(offset, bytes.view());
    });
    if (warns) {
      LogWarning(
          "the kernel has cleared the bytes of a write in a mapped page; the file retains them, but this "
          "mount can show zeros for a moment, and ignores a store of zeros to them until it has reloaded the "
          "page",
          {{"inode", node.id}, {"offset", offset + n}});
    }
    for (const data::Range& part : parts)
      RETURN_IF_ERROR(
          WriteShared(node, part.begin, bytes.Sub(part.begin - offset, part.size()), write, length));
  } else if (meta_.shared()) {
    if (flags.extends_mapped_page != nullptr && !flags.direct) {
      *flags.extends_mapped_page = node.WithPages(
          [&](KernelPages& pages) { return pages.zeroed_tails().ExtendsMappedPage({offset, offset + n}); });
    }
    RETURN_IF_ERROR(WriteShared(node, offset, std::move(bytes), write, length));
    // A direct write that extends the file bypasses the last page, as an append does.
    if (flags.direct && !flags.from_page_cache && offset + n > length && flags.needs_refresh != nullptr &&
        node.MayBeMappedWritable()) {
      node.WithPages([&](KernelPages& pages) {
        if ((*flags.needs_refresh = awaits_refresh = pages.was_filled())) pages.Invalidate();
      });
    }
  } else if (flags.append) {
    BlockingLock appending(node.appends.mu);
    ASSIGN_OR_RETURN(const meta::Inode inode, attributes_.Get(node));
    RETURN_IF_ERROR(BufferWrite(node, inode.length, std::move(bytes), write));
  } else {
    RETURN_IF_ERROR(BufferWrite(node, offset, std::move(bytes), write));
  }
  nodes_.NoteChange(node, {.data = true, .length = offset + n});
  if (meta_.shared() && !flags.from_page_cache)
    node.WithPages(
        [&](KernelPages& pages) { pages.NoteWrite({offset, offset + n}, at_end, awaits_refresh); });
  if (meta_.shared() && !flags.from_page_cache && !flags.append && !flags.direct &&
      flags.needs_refresh != nullptr)
    *flags.needs_refresh = MayLackWrite(node, {offset, offset + n}, clock_.Steady());
  if (touch && (!later || privileged)) {
    const Timestamp now = clock_.Wall();
    const auto touched = meta_.Execute(
        meta::SetAttrOp{.inode = node.id, .mtime = now, .ctime = now, .kill_suid_gid = flags.kill_suid_gid});
    if (!touched) return touched.error();
  }
  if (privileged) {
    ASSIGN_OR_RETURN(meta::Inode inode, meta_.GetInode(node.id));
    ASSIGN_OR_RETURN(inode, attributes_.DropForeignSetgid(flags.caller, std::move(inode)));
  }
  return {};
}

Status FileWriter::BufferWrite(Node& node, uint64_t at, BufferSlice bytes, data::WriteOptions write) {
  const size_t n = bytes.size;
  if (at > state_.layout.max_file_size() || n > state_.layout.max_file_size() - at) return Code::kFileTooBig;
  RETURN_IF_ERROR(state_.quotas.Charge(node, at + n, write.from_page_cache));
  write.version = node.version;
  write.previous_mtime = node.data_mtime;
  const Status s = data_.Write(node.id, at, std::move(bytes), write);
  if (s.ok()) node.failure_reported = false;
  if (!s.ok() && meta_.quotas().tracks_usage())
    (void)meta_.quotas().AnnounceLength(node.id, node.GetUncommitted().end, /*exactly=*/true);
  return s;
}

Status FileWriter::WriteShared(Node& node, uint64_t at, BufferSlice bytes, const data::WriteOptions& write,
                               uint64_t length) {
  if (at > state_.layout.max_file_size() || bytes.size > state_.layout.max_file_size() - at)
    return Code::kFileTooBig;
  // The write can wait for memory, space or a quota. If its lock is lost from now on, it counts as dirty
  // data.
  ++node.pending_writes;
  const absl::Cleanup finish = [&] { --node.pending_writes; };
  RETURN_IF_ERROR(meta_.CheckLocks(node.id));
  if (write.from_page_cache) {
    // A mapping cannot extend the file. But the kernel keeps writing pages back during an open with O_TRUNC,
    // and they must not undo it.
    const BlockingLock without_truncation(node.truncation_mu);
    if (node.truncations > 0 && at + bytes.size > node.WithPages(std::mem_fn(&KernelPages::max_length))) {
      ASSIGN_OR_RETURN(const meta::Inode inode, attributes_.Get(node));
      if (at >= inode.length) return {};
      bytes = bytes.Sub(0, std::min<uint64_t>(bytes.size, inode.length - at));
    }
    return BufferWrite(node, at, std::move(bytes), write);
  }
  ASSIGN_OR_RETURN(const bool buffered, state_.quotas.MayBuffer(node, length, at + bytes.size));
  if (buffered) return BufferWrite(node, at, std::move(bytes), write);
  AboutToBlock();
  if (!LockUnlessCancelled(node.appends.mu)) return CancelledError();
  const AdoptedLock lock(node.appends.mu);
  RETURN_IF_ERROR(durability_.Flush(
      node, true));  // The earlier writes are acknowledged, so they must not share its fate.
  return StoreWrite(node, at, bytes, *write.discards, /*acknowledged=*/false);
}

Status FileWriter::StoreWrite(Node& node, std::optional<uint64_t> at, const BufferSlice& bytes,
                              uint64_t discards, bool acknowledged) {
  // The write below may wait for memory while it blocks the file's flushes, so the file must hold little.
  constexpr uint64_t kMaxDirtyBytes = 1 << 20;
  if (node.GetUncommitted().bytes > kMaxDirtyBytes) RETURN_IF_ERROR(durability_.Flush(node, false));
  data::DirtyFile& buffer = *node.buffer();
  const bool appends = !at;
  bool buffered = false, deferred = false;
  const auto invalidate = [&] { node.WithPages(std::mem_fn(&KernelPages::Invalidate)); };
  // No other flush may see the bytes unless they are deferred. It would take their refusal for its own
  // failure.
  const Status s = data_.MutateRange(node.id, 0, 0, [&]() -> Status {
    const uint64_t dirty_end = node.GetUncommitted().visible_end;
    ASSIGN_OR_RETURN(const meta::Inode stored, meta_.GetInode(node.id));
    if (appends) {
      at = std::max(stored.length, dirty_end);
      // Another mount can append there first, if the append lock ends with a delegation or a session.
      if (!InjectedBug("pending_append_hides_data")) buffer.HideFrom(*at);
    }
    buffered = true;
    Status written = BufferWrite(node, *at, bytes, {.time = clock_.Wall(), .discards = discards});
    deferred =
        appends && written.ok() && durability_.HasSpaceToDefer() && meta_.DeferData(node.id, stored.version);
    if (deferred) buffer.ShowAll();
    if (appends) invalidate();
    if (deferred) return {};
    buffer.BeginSynchronousWrite(appends ? std::optional(stored.length) : std::nullopt, acknowledged);
    if (written.ok()) written = data_.FlushDuringMutation(buffer);
    // A conflict with another mount's write to a small file is not a failure.
    while (!appends && written == Code::kBusy) written = data_.FlushDuringMutation(buffer);
    // The next append uses the same offset, and a write that has failed must never be stored later.
    const bool withdraws = !written.ok() && node.GetUncommitted().discards == discards;
    buffer.EndSynchronousWrite({*at, *at + (withdraws ? bytes.size : 0)});
    if (withdraws && node.GetUncommitted().end == 0) buffer.ClearWriteTime();
    buffer.ShowAll();
    if (appends || withdraws) invalidate();
    return written;
  });
  if (deferred || !buffered) return s;
  nodes_.CollectRefusal(node);
  if (node.GetUncommitted().discards == discards) return s;
  if (!acknowledged) node.MarkReported();
  return {Code::kIo, "the file has lost data; see the mount's log"};
}

// Appends are gathered only during a burst, only if the file has no advisory lock (they must not outlive it),
// and only if storing them depends neither on the object store nor on a quota. The burst is tracked per file,
// not per handle, because writers that queue in the kernel would each appear to pause.
Status FileWriter::AppendShared(Node& node, HandleId handle, const BufferSlice& bytes, uint64_t length,
                                bool synced) {
  constexpr Duration kMaxBurstPause = std::chrono::milliseconds(2);  // The longest pause within a burst.
  constexpr uint64_t kMinBurstLength = 16;
  // Under a delegation, the write cache gathers the appends.
  if (!options_.gather_appends || meta_.IsDelegated(node.id))
    return state_.appender.Append(node, handle, bytes, /*gather=*/false);
  bool handle_qualifies = false;
  node.WithHandle(handle, [&](Handle& open) {
    handle_qualifies = ++open.appends > kMinBurstLength && open.sync_error == Code::kOk;
  });
  const uint64_t in_a_row =
      clock_.Steady() - node.appends.burst_ended.load() > kMaxBurstPause ? 1 : node.appends.burst + 1;
  const bool gather =
      handle_qualifies && in_a_row > kMinBurstLength && !synced && data_.MayStage(Appender::kMaxGathered) &&
      !meta_.HoldsLock(node.id,
                       [](const meta::FileLock& held) { return held.kind != meta::LockKind::kAppend; }) &&
      state_.quotas.MayBuffer(node, length, length + Appender::kMaxGathered).value_or(false);
  const Status s = state_.appender.Append(node, handle, bytes, gather);
  node.appends.burst = s.ok() ? in_a_row : 0;
  node.appends.burst_ended = clock_.Steady();
  return s;
}

Status FileWriter::LockEnd(InodeId id, bool locked) {
  return meta_.SetLock(id, {.kind = meta::LockKind::kAppend,
                            .type = locked ? meta::LockType::kWrite : meta::LockType::kUnlock});
}

bool FileWriter::HasCapabilities(Node& node, const meta::Inode& inode, HandleId handle) {
  constexpr Duration kCacheTime = std::chrono::seconds(1);
  if ((inode.flags & meta::kHasXattrs) == 0) return false;
  const SteadyTime now = clock_.Steady();
  if (node.FindHandle(handle).value_or(Handle()).no_capabilities_until > now) return false;
  const auto value = meta_.Execute(meta::GetXattrOp{inode.id, "security.capability"});
  const bool none = !value && value.error().code() == Code::kNoAttribute;
  if (none) node.WithHandle(handle, [&](Handle& open) { open.no_capabilities_until = now + kCacheTime; });
  return !none;
}

}  // namespace curvefs::vfs
