#include "test/sim/system/cached_file.h"

#include <fcntl.h>

#include <algorithm>

#include "client/data/page_origins.h"
#include "common/base/format.h"
#include "test/sim/system/kernel.h"

namespace curvefs::sim {
namespace {

const uint64_t kPageBytes = data::PageOrigins::page_bytes();
constexpr uint64_t kMaxRequestBytes = 1 << 20;

uint64_t PageOf(uint64_t offset) {
  return offset - offset % kPageBytes;
}

}  // namespace

class CachedFile::PageLock {
 public:
  explicit PageLock(CachedFile& file) : locked_(file.locked_) {
    while (std::exchange(locked_, true)) os::Wait(&locked_);
  }
  ~PageLock() {
    locked_ = false;
    os::Notify(&locked_);
  }

 private:
  bool& locked_;
};

vfs::Vfs& CachedFile::vfs() const {
  return kernel_.vfs();
}

Status CachedFile::CheckUsable() const {
  return bad_ ? Status(Code::kIo, "a crash has made the file shorter") : Status();
}

// ---- Pages

void CachedFile::SetLength(uint64_t length) {
  ++attribute_version_;
  if (std::exchange(length_, length) <= length) return;
  pages_.erase(pages_.lower_bound(length), pages_.end());
  if (const auto last = pages_.find(PageOf(length)); last != pages_.end())
    std::ranges::fill(std::span(last->second.bytes).subspan(length % kPageBytes), '\0');
}

// Reads the missing pages of the range, up to the end of the file.
Status CachedFile::Fill(const OpenFile& file, uint64_t begin, uint64_t end) {
  for (uint64_t at = PageOf(begin); at < std::min(end, length_);) {
    uint64_t size = 0;
    while (at + size < std::min(end, length_) && size < kMaxRequestBytes && !pages_.contains(at + size))
      size += kPageBytes;
    if (size == 0) {
      at += kPageBytes;
      continue;
    }
    const Result<BufferList> data = vfs().Read(id_, file.handle, at, size, /*fills_pages=*/true);
    if (!data && data.error() == Code::kWouldBlock) {
      os::Count("reached: refused short read");
      continue;
    }
    if (!data) return data.error();
    std::string bytes(size, '\0');
    CopyOut(*data, bytes.data());
    // With the writeback cache, the rest is a hole before a dirty page.
    if (TotalSize(*data) < size && !kernel_.has_writeback_cache())
      SetLength(std::min(length_, at + TotalSize(*data)));
    for (uint64_t done = 0; done < size && at + done < length_; done += kPageBytes)
      pages_[at + done] = {bytes.substr(done, kPageBytes)};
  }
  return {};
}

// Unless it `dirties` them, it does not create the pages that `data` covers only in part.
void CachedFile::CopyIn(uint64_t offset, std::string_view data, bool dirties) {
  for (uint64_t size = 0; !data.empty(); offset += size, data.remove_prefix(size)) {
    size = std::min<uint64_t>(data.size(), kPageBytes - offset % kPageBytes);
    if (!dirties && size < kPageBytes && !pages_.contains(PageOf(offset))) continue;
    Page& page = pages_[PageOf(offset)];
    page.bytes.resize(kPageBytes);
    page.bytes.replace(offset % kPageBytes, size, data.substr(0, size));
    page.dirty |= dirties;
  }
}

std::optional<std::string> CachedFile::CopyOutAll() const {
  std::string bytes;
  bytes.reserve(length_);
  for (const auto& [offset, page] : pages_) {
    if (offset == bytes.size()) bytes.append(page.bytes, 0, length_ - offset);
  }
  return bytes.size() == length_ ? std::optional(std::move(bytes)) : std::nullopt;
}

Status CachedFile::Dirty(const OpenFile& file, uint64_t offset, std::string_view data) {
  RETURN_IF_ERROR(CheckUsable());
  const uint64_t end = offset + data.size();
  for (const uint64_t edge : {offset, end}) {
    if (edge % kPageBytes != 0) RETURN_IF_ERROR(Fill(file, edge, edge + 1));
  }
  CopyIn(offset, data, /*dirties=*/true);
  if (end > length_) SetLength(end);
  has_dirty_times_ = kernel_.has_writeback_cache();
  if (os::Chance(0.2)) {  // The flusher thread of the kernel.
    kernel_.Post(id_, os::Between(1ms, 5s), [](CachedFile& cached) {
      const PageLock lock(cached);
      cached.WriteBack();
    });
  }
  return {};
}

// Follows Handlers::On(Write). A page stays dirty until the reply, because the next process would get the
// request again.
void CachedFile::WriteBack(uint64_t begin, uint64_t end) {
  for (auto first = pages_.lower_bound(PageOf(begin)); first != pages_.end() && first->first < end;) {
    const uint64_t offset = first->first;
    std::string bytes;
    auto last = first;
    for (; last != pages_.end() && last->second.dirty && last->first == offset + bytes.size() &&
           bytes.size() < kMaxRequestBytes;
         ++last)
      bytes.append(last->second.bytes, 0, length_ - last->first);
    if (bytes.empty() || bad_) {
      (first++)->second.dirty = false;
      continue;
    }
    bool changes_attributes = false;
    const Status written =
        StatusOnly(vfs().Write(id_, writer_, offset, BufferSlice::CopyOf(bytes),
                               {.from_page_cache = true, .changes_attributes = &changes_attributes}));
    os::Trace(fmt::format("writes back {}+{} of inode {} = {}", offset, bytes.size(), id_, written));
    os::Count("reached: writeback of dirty pages");
    if (written == Code::kIo && kernel_.has_writeback_cache())
      kernel_.ReplaceIfShorter(id_, offset + bytes.size());
    if (!written.ok()) writeback_error_ = written;
    zeros_may_replace_data |= IsOutOfSpace(written.code()) && kernel_.has_writeback_cache();
    needs_admission_ |= !written.ok() || changes_attributes || vfs().kernel_cache().NeedsAdmission(id_);
    for (; first != last; ++first) first->second.dirty = false;
  }
}

void CachedFile::Drop(uint64_t begin, uint64_t end) {
  WriteBack(begin, end);
  pages_.erase(pages_.lower_bound(PageOf(begin)), pages_.lower_bound(end));
}

// ---- System calls

// Follows Handlers::On(GetAttr). With the writeback cache, the kernel accepts only the first length.
Status CachedFile::Revalidate(bool by_handle) {
  vfs::KernelCache& cache = vfs().kernel_cache();
  while (attribute_version_ == 0 || !kernel_.has_writeback_cache()) {
    const uint64_t version = attribute_version_;
    ASSIGN_OR_RETURN(const meta::Inode now, vfs().GetAttr(id_));
    const bool checks_pages = !kernel_.has_writeback_cache() && (by_handle || cache.GrowsOverStalePages(now));
    const auto stale = checks_pages ? cache.FindStalePages(now) : std::nullopt;
    if (stale && stale->truncated_from == 0 && !stale->only_appended) {
      DropStalePages(*stale);
      return {};
    }
    (void)cache.AttrTtl(now);
    if (!stale && now.length == length_ && attribute_version_ > 0) return {};
    const PageLock lock(*this);
    if (version != attribute_version_) continue;
    SetLength(now.length);
    if (!writes_directly_) {  // Readers can see the new length before the old pages are gone.
      os::Notify(this);
      os::Sleep(1ms);
    }
    Drop();
    break;
  }
  return {};
}

Status CachedFile::Open(OpenFile* file, const vfs::Opened* created) {
  const os::IgnoreRaces ignore;
  if (created == nullptr) RETURN_IF_ERROR(Revalidate(/*by_handle=*/false));
  std::optional<PageLock> lock;
  if ((file->flags & O_TRUNC) != 0) lock.emplace(*this);
  RETURN_IF_ERROR(CheckUsable());
  ASSIGN_OR_RETURN(const vfs::Opened opened,
                   created != nullptr ? *created : vfs().Open({}, id_, file->flags & ~O_CREAT));
  file->handle = opened.handle;
  file->direct = opened.direct;
  if ((file->flags & O_ACCMODE) != O_RDONLY) writer_ = opened.handle;
  if (lock || attribute_version_ == 0) SetLength(0);
  if (opened.attributes_changed || vfs().kernel_cache().NeedsAdmission(id_)) {
    needs_admission_ = true;
    vfs().kernel_cache().BeginInvalidation(id_);
    vfs().kernel_cache().EndInvalidation(id_, /*spares_reads=*/false);
  }
  if (opened.has_grown && !lock) Refresh();
  if (opened.keep_cache) return {};
  if (!lock) lock.emplace(*this);
  Drop();
  return {};
}

// Dirty pages remain only if the handle has not survived a restart, so their writeback would fail.
void CachedFile::NoteRelease(const OpenFile& file) {
  if (file.handle != writer_) return;
  for (auto& [offset, page] : pages_) page.dirty = false;
  has_dirty_times_ = false;
}

Result<std::string> CachedFile::Read(const OpenFile& file, bool revalidates) {
  const os::IgnoreRaces ignore;
  if (revalidates) RETURN_IF_ERROR(Revalidate(/*by_handle=*/true));
  RETURN_IF_ERROR(CheckUsable());
  if (std::optional<std::string> bytes = CopyOutAll()) {
    os::Count("reached: cached pages");
    return *std::move(bytes);
  }
  const PageLock lock(*this);
  RETURN_IF_ERROR(CheckUsable());
  RETURN_IF_ERROR(Fill(file, 0, UINT64_MAX));
  return CopyOutAll().value();
}

void CachedFile::BeginDirectRead() {
  const os::IgnoreRaces ignore;
  const PageLock lock(*this);
  WriteBack();
}

// Follows Handlers::On(GetAttr).
Status CachedFile::AdmitWrite(const OpenFile& file) {
  vfs::KernelCache& cache = vfs().kernel_cache();
  ASSIGN_OR_RETURN(const bool again, cache.AdmitWrite(id_, file.handle));
  if (again) {
    Invalidate();
    RETURN_IF_ERROR(StatusOnly(cache.AdmitWrite(id_, file.handle)));
  }
  needs_admission_ = cache.NeedsAdmission(id_);
  return {};
}

Status CachedFile::Write(const OpenFile& file, uint64_t offset, std::string_view data) {
  const os::IgnoreRaces ignore;
  RETURN_IF_ERROR(CheckUsable());
  if (file.direct) return WriteDirect(file, offset, data);
  if (kernel_.has_writeback_cache() && needs_admission_) RETURN_IF_ERROR(AdmitWrite(file));
  const PageLock lock(*this);
  if (kernel_.has_writeback_cache())
    return Dirty(file, (file.flags & O_APPEND) != 0 ? length_ : offset, data);
  RETURN_IF_ERROR(StatusOnly(vfs().Write(id_, file.handle, offset, BufferSlice::CopyOf(data), {})));
  CopyIn(offset, data, /*dirties=*/false);
  SetLength(std::max(length_, offset + data.size()));
  return {};
}

// Follows Handlers::On(Write).
Status CachedFile::WriteDirect(const OpenFile& file, uint64_t offset, std::string_view data) {
  const bool appends = (file.flags & O_APPEND) != 0;
  if (appends) offset = length_;
  bool bypassed_pages = false, needs_refresh = false;
  writes_directly_ = true;
  const Status status = ChangeRange(offset, [&]() -> Result<uint64_t> {
    RETURN_IF_ERROR(StatusOnly(vfs().Write(id_, file.handle, offset, BufferSlice::CopyOf(data),
                                           {.append = appends,
                                            .at_end = appends,
                                            .direct = true,
                                            .bypassed_pages = &bypassed_pages,
                                            .needs_refresh = &needs_refresh})));
    if (needs_refresh) Refresh();
    if (bypassed_pages && !needs_refresh) Invalidate();
    return offset + data.size();
  });
  writes_directly_ = false;
  return status;
}

Status CachedFile::Store(const OpenFile& file, uint64_t offset, std::string_view data) {
  const os::IgnoreRaces ignore;
  const PageLock lock(*this);
  RETURN_IF_ERROR(Fill(file, offset, offset + data.size()));
  if (offset + data.size() > length_) return {Code::kIo, "SIGBUS: the file is too short"};
  return Dirty(file, offset, data);
}

// The kernel sends the request before the dirty pages.
Status CachedFile::Truncate(const vfs::SetAttr& change) {
  const os::IgnoreRaces ignore;
  const PageLock lock(*this);
  RETURN_IF_ERROR(CheckUsable());
  ASSIGN_OR_RETURN(const meta::Inode now, vfs().SetAttributes({}, id_, change));
  (void)vfs().kernel_cache().AttrTtl(now);
  const bool resized = now.length != length_;
  SetLength(now.length);
  if (resized) Drop();
  return {};
}

// The kernel sends the request before the dirty pages below `offset`.
Status CachedFile::ChangeRange(uint64_t offset, const std::function<Result<uint64_t>()>& request) {
  const os::IgnoreRaces ignore;
  if (std::ranges::any_of(pages_, [](const auto& page) { return page.second.dirty; })) {
    const PageLock lock(*this);
    WriteBack(offset);
  }
  RETURN_IF_ERROR(CheckUsable());
  RETURN_IF_ERROR(std::exchange(writeback_error_, {}));
  ASSIGN_OR_RETURN(const uint64_t end, request());
  const PageLock lock(*this);
  if (offset < end) Drop(offset, end);
  SetLength(std::max(length_, end));
  return {};
}

Status CachedFile::Flush() {
  const os::IgnoreRaces ignore;
  if (std::ranges::any_of(pages_, [](const auto& page) { return page.second.dirty; })) {
    const PageLock lock(*this);
    WriteBack();
  }
  RETURN_IF_ERROR(CheckUsable());
  if (std::exchange(has_dirty_times_, false)) {
    const Timestamp now = Clock::System().Wall();
    const vfs::SetAttr times{
        .what = vfs::SetAttr::kMtime | vfs::SetAttr::kCtime, .mtime = now, .ctime = now, .by_handle = true};
    if (const auto set = vfs().SetAttributes({}, id_, times); !set) writeback_error_ = set.error();
  }
  return std::exchange(writeback_error_, {});
}

// ---- Notifications

void CachedFile::Invalidate(uint64_t begin, uint64_t end) {
  vfs().kernel_cache().BeginInvalidation(id_);
  const PageLock lock(*this);
  Drop(begin, end);
  vfs().kernel_cache().EndInvalidation(id_, /*spares_reads=*/end == UINT64_MAX);
}

// Follows the function of this name in fuse::PageDropper.
void CachedFile::DropStalePages(const vfs::StalePages& stale) {
  vfs::KernelCache& cache = vfs().kernel_cache();
  if (stale.ranges.empty()) Invalidate();
  for (const data::Range& range : stale.ranges) Invalidate(range.begin, range.end);
  const bool raises = cache.BeginGrowth(stale);
  if (raises) cache.BeginInvalidation(id_);
  const PageLock lock(*this);
  if (raises) cache.EndInvalidation(id_, /*spares_reads=*/true);
  if (cache.TruncatedSince(stale)) return;
  if (raises) SetLength(std::max(length_, stale.length));
  if (raises && stale.may_shrink) Drop(stale.length - 1);
  cache.NotePagesInvalidated(stale);
}

// Likewise.
void CachedFile::Refresh() {
  const Result<meta::Inode> now = vfs().GetAttr(id_);
  if (!now) return Invalidate();
  if (const auto stale = vfs().kernel_cache().FindStalePages(*now)) DropStalePages(*stale);
}

void CachedFile::NoteRestart() {
  locked_ = writes_directly_ = false;
}

// Follows fuse::Recovery::Resume.
void CachedFile::RepairAfterCrash() {
  needs_admission_ = true;
  kernel_.Post(id_, os::Between(10us, 1ms), [](CachedFile& cached) {
    const PageLock lock(cached);
    cached.Drop();
    if (const auto now = cached.vfs().GetAttr(cached.id_))
      cached.SetLength(std::max(cached.length_, now->length));
  });
}

}  // namespace curvefs::sim
