#include "client/vfs/extent_editor.h"

#include <absl/cleanup/cleanup.h>

#include <algorithm>

#include "client/vfs/process_info.h"
#include "common/base/blocking.h"
#include "meta/model/ops/protection.h"

namespace curvefs::vfs {
namespace {

// A long range is zeroed in steps of this size, to bound the size of each mutation.
constexpr uint64_t kChangeStep = kChunkSize;
constexpr uint64_t kMaxCopy = uint64_t{1} << 30;  // Bytes per CopyFileRange call.

bool Overlap(uint64_t a, uint64_t b, uint64_t len) {
  return a < b + len && b < a + len;
}

}  // namespace

Status ExtentEditor::Fallocate(const Caller& caller, InodeId id, HandleId handle, uint32_t mode,
                               uint64_t offset, uint64_t len) {
  state_.Count(OperationKind::kFallocate);
  RETURN_IF_ERROR(state_.CheckWritable(id));
  if (len == 0) return Code::kInvalid;
  if (offset > state_.layout.max_file_size() || len > state_.layout.max_file_size() - offset)
    return Code::kFileTooBig;
  const bool keep_size = (mode & FALLOC_FL_KEEP_SIZE) != 0;
  const bool zero = (mode & (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE)) != 0;
  if ((mode & FALLOC_FL_PUNCH_HOLE) != 0 && !keep_size) return Code::kNotSupported;
  const bool kill = Identify(caller).uid != 0;
  const NodeRef node = nodes_.Activate(id);
  if (!keep_size) RETURN_IF_ERROR(CollectPagesBelow(*node, offset + len));
  // The committed length must be current before dirty bytes are dropped or the file is extended.
  RETURN_IF_ERROR(durability_.FlushFirst(*node));
  RETURN_IF_ERROR(BeginDataChange(*node, handle));
  if (zero) {
    RETURN_IF_ERROR(data_.MutateRange(id, offset, len, [&]() -> Status {
      for (uint64_t at = offset; at < offset + len;) {
        uint64_t to = std::min(offset + len, (at / kChangeStep + 1) * kChangeStep);
        auto inode = meta_.Execute(meta::ZeroRangeOp{id, at, to - at, kill});
        if (!inode) return inode.error();
        node->buffer()->NoteOwnVersion(inode->version);
        // Skip holes. Discarding a sparse disk image would otherwise take thousands of steps.
        const auto next = data_.SeekData(id, to, std::min(offset + len, inode->length));
        if (!next) return next.error().code() == Code::kNoSuchExtent ? Status() : next.error();
        at = std::max(to, *next / kChangeStep * kChangeStep);
      }
      return Status();
    }));
  } else {
    ASSIGN_OR_RETURN(meta::Inode inode, attributes_.Get(*node));
    uint64_t grown = offset + len > inode.length ? offset + len - std::max(offset, inode.length) : 0;
    ASSIGN_OR_RETURN(const DiskSpace space, state_.objects.Space());
    if (grown > 0 && grown + data_.unstored_bytes() > space.free_bytes) return Code::kNoSpace;
  }
  Result<meta::Inode> r = Fail(Code::kInvalid);
  RETURN_IF_ERROR(data_.MutateRange(id, 0, 0, [&]() -> Status {
    r = zero && keep_size ? meta_.GetInode(id)
                          : meta_.Execute(meta::AllocateOp{id, offset + len, !keep_size, kill});
    if (r && !(zero && keep_size)) node->buffer()->NoteOwnVersion(r->version);
    return {};
  }));
  node->WithPages([](KernelPages& pages) { pages.NoteOwnChange(); });
  if (r && !keep_size) node->WithPages([&](KernelPages& pages) { pages.NoteGrowth(offset + len); });
  if (r) node->NoteMtime(*r);
  if (r) node->version = r->version;
  if (r && kill) r = attributes_.DropForeignSetgid(caller, *std::move(r));
  if (r) nodes_.NoteChange(*node, {.data = true, .length = keep_size ? 0 : offset + len});
  return StatusOnly(r);
}

Result<size_t> ExtentEditor::CopyFileRange(const Caller& caller, InodeId from, uint64_t from_offset,
                                           InodeId to, HandleId to_handle, uint64_t to_offset, uint64_t len) {
  state_.Count(OperationKind::kCopyFileRange);
  RETURN_IF_ERROR(state_.CheckWritable(to));
  if (VirtualFiles::IsVirtual(from)) return Fail(Code::kNotSupported);
  len = std::min(len, kMaxCopy);
  if (to_offset > state_.layout.max_file_size() || len > state_.layout.max_file_size() - to_offset)
    return Fail(Code::kFileTooBig);
  ASSIGN_OR_RETURN(const meta::Inode seen, attributes_.Get(from));
  ASSIGN_OR_RETURN(const meta::Inode destination, meta_.GetInode(to));
  RETURN_IF_ERROR(meta::CheckUnprotected(destination));
  RETURN_IF_ERROR(CollectPagesBelow(*nodes_.Activate(to), to_offset));
  const bool kill = Identify(caller).uid != 0;
  if (from != to && CopiesByWriting(seen)) {
    ASSIGN_OR_RETURN(const BufferList read, data_.Read(from, from_offset, len, seen.length, nullptr));
    const size_t n = TotalSize(read);
    BufferSlice bytes{Buffer::Make(n), 0, n};
    CopyOut(read, bytes.buffer->data());
    return writer_.Write(to, to_handle, to_offset, std::move(bytes),
                         {.kill_suid_gid = kill, .caller = caller});
  }
  // The owner of an imported object can delete it, so a copy must not share it. After this error, the kernel
  // and the library read and write the bytes.
  if (const uint64_t n = std::min(len, seen.length - std::min(from_offset, seen.length));
      seen.is_file() && n > 0 && !(from == to && Overlap(from_offset, to_offset, n))) {
    ASSIGN_OR_RETURN(const auto extents, meta_.GetChunkRecords(from, from_offset, n));
    if (std::ranges::any_of(extents, &meta::ChunkRecord::is_foreign)) return Fail(Code::kNotSupported);
  }
  const NodeRef node = nodes_.Activate(to);
  RETURN_IF_ERROR(durability_.Flush(*nodes_.Activate(from), false, /*for_writer=*/from == to));
  RETURN_IF_ERROR(durability_.CommitDeferredLength(*nodes_.Activate(from)));
  RETURN_IF_ERROR(durability_.FlushFirst(*node));
  RETURN_IF_ERROR(BeginDataChange(*node, to_handle));
  ASSIGN_OR_RETURN(meta::Inode source, meta_.GetInode(from));
  if (source.is_dir()) return Fail(Code::kIsDirectory);
  if (from_offset >= source.length) return size_t{0};
  len = std::min(len, source.length - from_offset);
  if (from == to && Overlap(from_offset, to_offset, len)) return Fail(Code::kInvalid);
  uint64_t copied = 0;
  Status status = data_.MutateRange(to, to_offset, len, [&]() -> Status {
    while (copied < len) {
      meta::CloneRangeOp request{.from = from,
                                 .from_offset = from_offset + copied,
                                 .to = to,
                                 .to_offset = to_offset + copied,
                                 .len = len - copied,
                                 .kill_suid_gid = kill};
      auto reply = meta_.Execute(request);
      if (!reply) return reply.error();
      copied += reply->bytes;
      node->NoteMtime(reply->to);
      node->version = reply->to.version;
      node->buffer()->NoteOwnVersion(reply->to.version);
      node->WithPages([&](KernelPages& pages) {
        pages.NoteGrowth(to_offset + copied);
        pages.NoteOwnChange();
      });
    }
    return Status();
  });
  if (copied > 0 && kill) {
    ASSIGN_OR_RETURN(meta::Inode target, meta_.GetInode(to));
    ASSIGN_OR_RETURN(target, attributes_.DropForeignSetgid(caller, std::move(target)));
  }
  if (copied > 0) nodes_.NoteChange(*node, {.data = true, .length = to_offset + copied});
  // If the source was truncated during the copy, report a short copy.
  if (!status.ok() && copied == 0) return Fail(status);
  return static_cast<size_t>(copied);
}

Result<meta::Inode> ExtentEditor::Truncate(Node& node, meta::SetAttrOp request, HandleId handle) {
  Result<meta::Inode> reply = Fail(Code::kInvalid);
  const uint64_t size = *request.size;
  kernel_cache_.BeginTruncation(node, size);
  const absl::Cleanup end = [&] { kernel_cache_.EndTruncation(node); };
  RETURN_IF_ERROR(state_.appender.Store(node));
  // Store the data that survives the truncation first. Otherwise a crash could leave zeros in its place.
  const Status stored =
      size > 0 && node.GetUncommitted().end > 0
          ? durability_.Flush(node, state_.high_latency_store || meta_.shared(), /*for_writer=*/false)
          : Status();
  if (size > 0) {  // Shrinking builds on nothing that was lost, and must work on a full disk.
    ASSIGN_OR_RETURN(const meta::Inode before, attributes_.Get(node));
    if (size > before.length) RETURN_IF_ERROR(BeginDataChange(node, handle));
  }
  if (size > 0 && stored.ok() && state_.options.kernel_times && kernel_cache_.MayHaveDirtyPages(node)) {
    ASSIGN_OR_RETURN(std::optional<meta::Inode> deferred, DeferLength(node, request));
    if (deferred) return *std::move(deferred);
  }
  const BlockingLock without_writeback(node.truncation_mu);
  const Status truncated = data_.MutateRange(node.id, size, ~uint64_t{0}, [&]() -> Status {
    ++node.truncations;
    if (const uint64_t unstored_end = stored.ok() ? 0 : node.GetUncommitted().end; unstored_end > 0) {
      ASSIGN_OR_RETURN(const meta::Inode committed, meta_.GetInode(node.id));
      if (committed.length < size) {  // Only the commit of the data may raise the length.
        if (unstored_end < size) return stored;
        RETURN_IF_ERROR(meta::CheckUnprotected(committed));
        RETURN_IF_ERROR(meta_.CheckLocks(node.id));
        request.size.reset();
        request.mtime = request.mtime.value_or(state_.clock.Wall());
        reply = attributes_.ExecuteSetAttr(node, request);
        if (!reply) return reply.error();
        reply->length = size;
        node.deferred_length = 0;
        node.WithPages([&](KernelPages& pages) { pages.NoteAttributes(*reply); });
        return Status();
      }
    }
    do {  // A file with very many records is truncated in several steps.
      data::DirtyFile* const buffer = node.buffer();
      if (buffer != nullptr) buffer->BeginTruncation();
      reply = attributes_.ExecuteSetAttr(node, request);
      if (buffer != nullptr) buffer->EndTruncation(reply ? reply->version : 0);
      if (!reply) return reply.error();
      node.WithPages([&](KernelPages& pages) { pages.NoteAttributes(*reply); });
    } while (reply->length > size);
    node.deferred_length = 0;
    return Status();
  });
  if (!truncated.ok() && !stored.ok()) durability_.NoteFailureReported(node);
  RETURN_IF_ERROR(truncated);
  node.WithPages([&](KernelPages& pages) { pages.NoteTruncated(size, reply->version); });
  node.version = reply->version;
  node.quota.admitted_end = 0;
  nodes_.CollectRefusal(node);
  if (size > 0 || !InjectedBug("crash_forgets_truncation"))
    nodes_.NoteChange(node, {.data = true, .length = size, .truncates = true});
  if (size == 0) node.Supersede();
  // Dirty data beyond `size` no longer counts toward quotas.
  if (meta_.quotas().tracks_usage()) (void)meta_.quotas().AnnounceLength(node.id, size, /*exactly=*/true);
  return reply;
}

Status ExtentEditor::BeginDataChange(Node& node, HandleId handle) {
  // A mount that was frozen notices that it is fenced when it next relies on a delegation.
  if (meta_.shared()) (void)meta_.GetInode(node.id);
  nodes_.CollectRefusal(node);
  const Result<uint64_t> begun = node.BeginWrite(handle);
  return StatusOnly(begun);
}

Result<std::optional<meta::Inode>> ExtentEditor::DeferLength(Node& node, meta::SetAttrOp request) {
  const uint64_t size = *std::exchange(request.size, std::nullopt);
  std::optional<meta::Inode> reply;
  RETURN_IF_ERROR(data_.MutateRange(node.id, 0, 0, [&]() -> Status {
    ASSIGN_OR_RETURN(const meta::Inode committed, meta_.GetInode(node.id));
    if (size <= std::max(committed.length, node.GetUncommitted().end) ||
        size > state_.layout.max_file_size() || !meta::CheckUnprotected(committed).ok() ||
        InjectedBug("length_overtakes_pages"))
      return {};
    if (meta_.quotas().tracks_usage() && !InjectedBug("deferred_length_ignores_quota"))
      RETURN_IF_ERROR(meta_.quotas().AnnounceLength(node.id, size, /*exactly=*/size < node.deferred_length));
    request.mtime = request.mtime.value_or(state_.clock.Wall());
    ASSIGN_OR_RETURN(reply, attributes_.ExecuteSetAttr(node, request));
    node.deferred_length = reply->length = size;
    return {};
  }));
  if (!reply) return reply;
  node.quota.admitted_end = 0;
  nodes_.NoteChange(node, {.data = true, .length = size, .truncates = true});
  kernel_cache_.WriteBackPages(node.id, /*offset=*/0, [this, id = node.id, size] {
    if (const NodeRef written = nodes_.Find(id)) (void)durability_.CommitDeferredLength(*written, size);
  });
  return reply;
}

Status ExtentEditor::CollectPagesBelow(Node& node, uint64_t hole_end) {
  if (!state_.options.kernel_times || !kernel_cache_.MayHaveDirtyPages(node)) return {};
  ASSIGN_OR_RETURN(const meta::Inode inode, meta_.GetInode(node.id));
  // The write buffer can have holes too, because the kernel has just sent the pages of the range itself.
  if (hole_end <= inode.length || InjectedBug("allocation_overtakes_pages")) return {};
  return kernel_cache_.WriteBackPagesAndWait({&node.id, 1}, inode.length);
}

// Cloning would force a dirty source into an object of its own. In a cluster it also costs a commit that
// cannot be batched.
bool ExtentEditor::CopiesByWriting(const meta::Inode& source) const {
  if (!source.is_file() || source.length > kStagedInlineMax) return false;
  return data_.IsDirty(source.id) ||
         (meta_.shared() && (!state_.high_latency_store || source.length <= state_.inline_max));
}

}  // namespace curvefs::vfs
