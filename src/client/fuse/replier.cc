#include "client/fuse/replier.h"

#include <algorithm>
#include <cerrno>

#include "client/meta/request_context.h"
#include "common/base/error_numbers.h"
#include "common/base/log.h"

namespace curvefs::fuse {

void Replier::Fail(const Exchange& x, const Status& status) {
  if (client::CallerWasInterrupted()) return x.reply.Error(EINTR);
  const Code code = status.code();
  // These requests have no name that could be missing.
  if (options_.shared && (code == Code::kNotFound || code == Code::kStale) &&
      IsOneOf<GetAttr, SetAttributes, Access, Open, OpenDir, ReadLink, GetXattr, SetXattr, ListXattr,
              RemoveXattr>(x.request)) {
    x.reply.Error(deleted_.ChooseErrno(x.request.caller.pid, x.request.inode, Clock::System().Steady()));
    return;
  }
  // Lookups and probes fail too often to format a line for each, even at the debug level.
  const bool routine = code == Code::kNotFound || code == Code::kExists || code == Code::kNoAttribute ||
                       code == Code::kWouldBlock;
  if (!routine) {
    // These are faults of the file system, not of the application.
    constexpr Code kFaults[] = {
        Code::kIo,       Code::kCorrupt,  Code::kNotLeader,          Code::kUnavailable,
        Code::kTimedOut, Code::kNoMemory, Code::kUnsupportedVersion, Code::kFenced,
        Code::kNoSpace};
    Log(std::ranges::count(kFaults, code) > 0 ? LogLevel::kWarning : LogLevel::kDebug,
        "file system operation failed",
        {{"fuse_opcode", x.request.opcode}, {"inode", x.request.inode}, {"error", status}});
  }
  x.reply.Error(ToErrno(code));
}

void Replier::ReplyStatus(const Exchange& x, const Status& status) {
  if (!status.ok()) return Fail(x, status);
  x.reply.Ok();
}

CacheTimes Replier::CacheTimesWithoutLease() const {
  CacheTimes times = options_.shared ? CacheTimes{.entry = {}, .attr = {}} : CacheTimes();
  // A cached dentry would let a squashed user pass through a directory that another user has searched.
  if (options_.squash.enabled()) times.entry = {};
  return times;
}

// Returns how long the kernel may cache the reply to `x`. `name` is the inode's dentry in the request's
// directory, or empty if the reply has attributes only.
CacheTimes Replier::CacheTimesFor(const Exchange& x, const meta::Inode& inode, std::string_view name) {
  CacheTimes times = CacheTimesWithoutLease();
  const bool hides_pages = MayHideDirtyPages(inode);
  // Without cached attributes, the kernel sends a GETATTR that can refuse a write before it is accepted.
  const bool refuses_writes =
      options_.writeback_cache && inode.is_file() &&
      ((inode.flags & (meta::kImmutable | meta::kSuperseded)) != 0 ? cache_.HasWriters(inode.id)
                                                                   : cache_.NeedsAdmission(inode.id));
  if (hides_pages || refuses_writes) times.attr = {};
  if (!options_.shared) return times;
  if (!IsOneOf<ReadDir>(x.request))
    owners_.Note(inode.id, inode.uid);  // An entry may not fit in the listing.
  if (!name.empty() && name != "." && name != "..") {
    const InodeId dir = x.request.inode;
    if (x.cacheable && !options_.squash.enabled())
      times.entry = names_.GrantTtl(x.names_begun, dir, name, inode.id, cache_.NameTtl(dir, name, inode.id));
    if (times.entry > Duration()) {
      renames_.NoteEntry(inode.id, dir, name, RenameGuard::kAnyThread);
    } else if (IsOneOf<Lookup>(x.request)) {
      renames_.NoteEntry(inode.id, dir, name, x.request.caller.pid);
    }
  }
  // Dropping the pages could wait for this request. After an invalidation, the kernel ignores the attributes.
  if (IsOneOf<Lookup, ReadDir>(x.request) && cache_.GrowsOverStalePages(inode)) {
    InvalidateOpenFile(x, inode.id);
    return times;
  }
  const Duration hold = cache_.AttrTtl(inode);
  if (x.cacheable && !hides_pages) times.attr = attributes_.GrantTtl(x.begun, inode.id, hold);
  return times;
}

void Replier::InvalidateOpenFile(const Exchange& x, InodeId file) {
  cache_.BeginInvalidation(file);
  InvalidateAttributes(x.reply.fd(), file);
  cache_.EndInvalidation(file, /*spares_reads=*/false);
}

client::AttributeWatcher Replier::Watcher() {
  return {.changed = [this](std::span<const InodeId> inodes) { attributes_.Invalidate(inodes); },
          .names_recalled =
              [this](const client::NameRecall& recall, std::function<void()> done) {
                for (const auto& [dir, name] : recall.names) {
                  if (!names_.FindCached(dir, name)) renames_.NoteRecalled(dir, name);
                }
                return names_.Recall(recall, std::move(done));
              }};
}

bool Replier::MayHideDirtyPages(const meta::Inode& inode) {
  // A mapping cannot extend a file, and its handle stays open until it is unmapped.
  return inode.is_file() && inode.bytes == 0 && (options_.writeback_cache || inode.length > 0) &&
         cache_.HasWriters(inode.id);
}

void Replier::AddPlaceholderBlock(meta::Inode* inode) {
  if (options_.writeback_cache && MayHideDirtyPages(*inode)) inode->bytes = kPlaceholderBytes;
}

bool Replier::IsLentToCaller(const Exchange& x, const meta::Inode& inode) const {
  // A set-user-id program would run as whichever user had looked it up last.
  return options_.squash.all() && inode.uid == options_.squash.uid && x.unsquashed_uid != 0 &&
         x.unsquashed_uid != inode.uid && (inode.mode & S_ISUID) == 0;
}

void Replier::LendToCaller(const Exchange& x, meta::Inode* inode, CacheTimes* times) const {
  if (!IsLentToCaller(x, *inode)) return;
  inode->uid = x.unsquashed_uid;
  times->attr = {};
}

}  // namespace curvefs::fuse
