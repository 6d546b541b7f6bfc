#include "client/fuse/observe.h"

#include <cerrno>
#include <optional>

#include "client/fuse/reply.h"
#include "client/vfs/virtual_names.h"

namespace curvefs::fuse {
namespace {

using vfs::OperationKind;

// The specializations map requests to their kinds. Other requests are not monitored.
template <typename Op>
constexpr std::optional<OperationKind> kKindOf = std::nullopt;
#define CURVEFS_KIND(Op, kind) \
  template <>                  \
  constexpr std::optional<OperationKind> kKindOf<Op> = OperationKind::kind
CURVEFS_KIND(Lookup, kLookup);
CURVEFS_KIND(GetAttr, kGetAttr);
CURVEFS_KIND(ReadLink, kReadLink);
CURVEFS_KIND(Symlink, kSymlink);
CURVEFS_KIND(MkNod, kMkNod);
CURVEFS_KIND(MkDir, kMkDir);
CURVEFS_KIND(Unlink, kUnlink);
CURVEFS_KIND(RmDir, kRmDir);
CURVEFS_KIND(Rename, kRename);
CURVEFS_KIND(Link, kLink);
CURVEFS_KIND(Open, kOpen);
CURVEFS_KIND(Create, kCreate);
CURVEFS_KIND(Read, kRead);
CURVEFS_KIND(Write, kWrite);
CURVEFS_KIND(StatFs, kStatFs);
CURVEFS_KIND(Release, kRelease);
CURVEFS_KIND(Flush, kFlush);
CURVEFS_KIND(Fsync, kFsync);
CURVEFS_KIND(SetXattr, kSetXattr);
CURVEFS_KIND(GetXattr, kGetXattr);
CURVEFS_KIND(ListXattr, kListXattr);
CURVEFS_KIND(RemoveXattr, kRemoveXattr);
CURVEFS_KIND(OpenDir, kOpenDir);
CURVEFS_KIND(ReadDir, kReadDir);
CURVEFS_KIND(ReleaseDir, kRelease);
CURVEFS_KIND(Fallocate, kFallocate);
CURVEFS_KIND(Seek, kSeek);
CURVEFS_KIND(CopyFileRange, kCopyFileRange);
CURVEFS_KIND(GetLock, kGetLock);
CURVEFS_KIND(SetLock, kSetLock);
CURVEFS_KIND(SetAttributes, kSetAttr);
CURVEFS_KIND(FsyncDir, kFsync);
CURVEFS_KIND(SyncFs, kFsync);
#undef CURVEFS_KIND

template <typename Op>
void Observe(vfs::OperationMonitor& monitor, const Request& request, const Op& op, Duration took,
             const WaitTimes& waits) {
  constexpr OperationKind kind = *kKindOf<Op>;
  if constexpr (kind == OperationKind::kLookup) {
    if (op.name.starts_with(".curvefs.")) return;
  }
  const SentReply& sent = LastReplyOfThread();
  const bool queued = sent.unique != request.unique;
  const int error = queued ? 0 : sent.error;
  uint64_t bytes = 0;
  if constexpr (kind == OperationKind::kRead) bytes = queued ? 0 : sent.body_bytes;
  if constexpr (kind == OperationKind::kWrite) bytes = error == 0 ? op.data.size() : 0;
  if (!monitor.Count(kind, request.inode, took, error, bytes)) return;

  vfs::OperationRecord record{.kind = kind,
                              .inode = request.inode,
                              .pid = request.caller.pid,
                              .uid = request.caller.uid,
                              .bytes = bytes,
                              .error = error,
                              .queued = queued,
                              .ended = Clock::System().Wall(),
                              .total = took,
                              .metadata = waits[WaitKind::kMetadata],
                              .store = waits[WaitKind::kStore],
                              .recall = waits[WaitKind::kRecall]};
  if constexpr (kind == OperationKind::kRead || kind == OperationKind::kWrite) record.offset = op.offset;
  if constexpr (kind == OperationKind::kRename) {
    record.new_parent = op.new_parent;
    record.new_name = op.new_name;
  }
  if constexpr (requires { op.name; } && kind != OperationKind::kSetXattr &&
                kind != OperationKind::kGetXattr && kind != OperationKind::kRemoveXattr) {
    record.name = op.name;
    // A reply with a body is a fuse_entry_out, which starts with the node id. 0 is a negative entry.
    if (!queued && sent.body_bytes > 0) record.found = InodeId(sent.first_word);
    if (kind == OperationKind::kLookup && !queued && error == 0 && !record.found) record.error = ENOENT;
  }
  monitor.Report(record);
}

}  // namespace

void ObserveRequest(vfs::OperationMonitor& monitor, const Request& request, Duration took,
                    const WaitTimes& waits) {
  if (vfs::IsVirtualInode(request.inode)) return;
  std::visit(
      [&]<typename Op>(const Op& op) {
        if constexpr (kKindOf<Op>.has_value()) Observe(monitor, request, op, took, waits);
      },
      request.operation);
}

}  // namespace curvefs::fuse
