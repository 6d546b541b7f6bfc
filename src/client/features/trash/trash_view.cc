#include "client/features/trash/trash_view.h"

#include <time.h>
#include <unistd.h>

#include <cinttypes>
#include <cstdio>

#include "client/features/trash/trash_cursor.h"
#include "common/base/format.h"
#include "common/base/hash.h"

namespace curvefs::client {
namespace {

constexpr int64_t kHourNs = 3'600'000'000'000, kLastHour = INT64_MAX / kHourNs - 1;
// The ids of the hours since the epoch follow kTrashDirectory. Those of the entries have this bit.
constexpr uint64_t kTrashEntryBit = uint64_t{1} << (kInodeCounterBits - 1);
constexpr size_t kMaxPresentedEntries = 1 << 20;
constexpr uint64_t kFirstTrashCookie = meta::kMaxReservedCookie;

bool IsTrashEntry(InodeId id) {
  return (id.value & kTrashEntryBit) != 0;
}
InodeId DirectoryOfHour(int64_t hour) {
  return InodeId(kTrashDirectory.value + 1 + static_cast<uint64_t>(hour));
}
int64_t StartOfHour(InodeId dir) {
  return std::clamp<int64_t>(static_cast<int64_t>(dir.value - DirectoryOfHour(0).value), 0, kLastHour) *
         kHourNs;
}

std::string HourName(int64_t hour) {
  const time_t seconds = hour * 3'600;
  tm parts{};
  char text[32];
  return {text, ::strftime(text, sizeof text, "%Y-%m-%d-%H", ::gmtime_r(&seconds, &parts))};
}

std::string NameInTrash(const meta::Tombstone& t) {
  return fmt::format("{:013}-{}-{}", t.deletion.time.ns % kHourNs, t.inode, t.name).substr(0, kMaxName);
}

}  // namespace

void DropPrivileges(meta::Inode* inode) {
  if (!inode->is_dir()) inode->mode &= ~uint32_t{S_ISUID | S_ISGID};
  inode->rdev = 0;  // The kernel opens a device without asking the file system. No driver has this number.
}

std::string WithoutCapability(std::string xattr_names) {
  const size_t at = ('\0' + xattr_names).find('\0' + std::string(kCapabilityXattr) + '\0');
  if (at != std::string::npos) xattr_names.erase(at, kCapabilityXattr.size() + 1);
  return xattr_names;
}

meta::Inode TrashView::Present(const meta::TrashEntry& entry) {
  const Source source{entry.id(), entry.inode.version};
  meta::Inode inode = entry.inode;
  inode.nlink = inode.is_dir() ? 2 : 1;
  inode.parent = DirectoryOfHour(source.id.time.ns / kHourNs);
  DropPrivileges(&inode);
  const MutexLock lock(mu_);
  if (sources_.size() >= kMaxPresentedEntries) sources_.clear();
  // A hash gives the entry the same id again after that, and after a restart.
  for (uint64_t hash = Xxh3({reinterpret_cast<const char*>(&source), sizeof source});; ++hash) {
    inode.id = MakeInodeId(PartitionOf(kTrashDirectory), hash | kTrashEntryBit);
    if (sources_.try_emplace(inode.id, source).first->second == source) return inode;
  }
}

Result<meta::TrashEntry> TrashView::FindEntry(const meta::TombstoneId& id) {
  ASSIGN_OR_RETURN(auto page, live_.Execute(meta::ListTrashOp{.from = id, .max_entries = 1}));
  if (page.empty() || page[0].id() != id || !page[0].inode.id) return Fail(Code::kNotFound);
  return std::move(page[0]);
}

Result<meta::TrashEntry> TrashView::EntryOf(InodeId presented) {
  Source source;
  {
    const MutexLock lock(mu_);
    if (!sources_.contains(presented)) return Fail(Code::kStale);
    source = sources_.at(presented);
  }
  Result<meta::TrashEntry> entry = FindEntry(source.id);
  const bool outdated =
      entry ? entry->inode.version != source.version : entry.error().code() == Code::kNotFound;
  return outdated ? Fail(Code::kStale) : entry;
}

Result<meta::Inode> TrashView::Read(const meta::GetInodeOp& op) {
  if (IsTrashEntry(op.inode)) {
    ASSIGN_OR_RETURN(const meta::TrashEntry entry, EntryOf(op.inode));
    return Present(entry);
  }
  // In a cluster, a user must not gain access to what all users delete by mounting.
  ASSIGN_OR_RETURN(const meta::Inode root, live_.GetInode(live_.root()));
  const Timestamp now = Clock::System().Wall();  // A new mtime makes the kernel drop its cached listing.
  return meta::Inode{.id = op.inode,
                     .mode = S_IFDIR | 0700,
                     .uid = !live_.shared() || root.uid == ::geteuid() ? ::geteuid() : 0,
                     .nlink = 1,
                     .atime = now,
                     .mtime = now,
                     .ctime = now,
                     .parent = op.inode == kTrashDirectory ? live_.root() : kTrashDirectory};
}

Result<meta::Inode> TrashView::Read(const meta::LookupOp& op) {
  const std::string name(op.name);
  if (op.parent == kTrashDirectory) {
    tm parts{};
    if (::strptime(name.c_str(), "%Y-%m-%d-%H", &parts) == nullptr) return Fail(Code::kNotFound);
    for (const bool current : {false, true}) {
      ASSIGN_OR_RETURN(const auto hours, ListHours(::timegm(&parts) / 3'600, 1, current));
      if (!hours.empty() && hours[0].name == name) return hours[0].inode;
    }
    return Fail(Code::kNotFound);
  }
  meta::TombstoneId id;
  if (IsTrashEntry(op.parent) ||
      std::sscanf(name.c_str(), "%13" SCNd64 "-%19" SCNu64, &id.time.ns, &id.inode.value) != 2 ||
      id.time.ns >= kHourNs || std::ranges::count(live_.KnownPartitions(false), PartitionOf(id.inode)) == 0)
    return Fail(Code::kNotFound);
  id.time.ns += StartOfHour(op.parent);
  ASSIGN_OR_RETURN(const meta::TrashEntry entry, FindEntry(id));
  if (NameInTrash(entry.tombstone) != name) return Fail(Code::kNotFound);
  return Present(entry);
}

Result<std::vector<meta::DirEntry>> TrashView::ListHours(int64_t first, uint32_t max, bool current) {
  std::vector<meta::DirEntry> hours;
  for (int64_t hour = std::max<int64_t>(first, 0); hours.size() < max && hour <= kLastHour; ++hour) {
    TrashCursor cursor(live_,
                       {.from = {hour * kHourNs}, .page_entries = 1, .current = current && hours.empty()});
    ASSIGN_OR_RETURN(const auto entry, cursor.Next());
    if (!entry) break;
    hour = entry->id().time.ns / kHourNs;
    ASSIGN_OR_RETURN(const meta::Inode dir, Read(meta::GetInodeOp{DirectoryOfHour(hour)}));
    hours.push_back(
        {HourName(hour), {dir.id, S_IFDIR >> 12}, kFirstTrashCookie + static_cast<uint64_t>(hour) + 1, dir});
  }
  return hours;
}

// A cookie holds the next hour, or the next nanosecond of an hour.
Result<std::vector<meta::DirEntry>> TrashView::Read(const meta::ReadDirOp& op) {
  const auto first = static_cast<int64_t>(
      std::clamp(op.cookie, kFirstTrashCookie, kFirstTrashCookie + kHourNs) - kFirstTrashCookie);
  if (op.dir == kTrashDirectory) return ListHours(first, op.max_entries, /*current=*/first == 0);
  std::vector<meta::DirEntry> page;
  if (IsTrashEntry(op.dir)) return page;
  const int64_t start = StartOfHour(op.dir);
  TrashCursor cursor(live_, {.from = {start + first}, .page_entries = op.max_entries, .current = first == 0});
  while (page.size() < op.max_entries) {
    ASSIGN_OR_RETURN(const auto entry, cursor.Next());
    if (!entry || entry->id().time.ns - start >= kHourNs) break;
    if (!entry->inode.id) continue;
    const meta::Inode inode = Present(*entry);
    const uint64_t cookie = kFirstTrashCookie + static_cast<uint64_t>(entry->id().time.ns - start) + 1;
    page.push_back({NameInTrash(entry->tombstone), {inode.id, inode.mode >> 12}, cookie, inode});
  }
  return page;
}

Result<std::string> TrashView::Read(meta::GetXattrOp op) {
  if (!IsTrashEntry(op.inode) || op.name.view() == kCapabilityXattr) return Fail(Code::kNoAttribute);
  ASSIGN_OR_RETURN(const meta::TrashEntry entry, EntryOf(op.inode));
  op.inode = entry.inode.id;
  return live_.Execute(op);
}

Result<std::string> TrashView::Read(meta::ListXattrsOp op) {
  if (!IsTrashEntry(op.inode)) return std::string();
  ASSIGN_OR_RETURN(const meta::TrashEntry entry, EntryOf(op.inode));
  op.inode = entry.inode.id;
  ASSIGN_OR_RETURN(std::string names, live_.Execute(op));
  return WithoutCapability(std::move(names));
}

Result<std::vector<meta::ChunkRecord>> TrashView::GetChunkRecords(InodeId id, uint64_t offset, uint64_t len) {
  ASSIGN_OR_RETURN(meta::TrashEntry entry, EntryOf(id));
  auto records = live_.GetChunkRecords(entry.inode.id, offset, len);
  ASSIGN_OR_RETURN(entry, EntryOf(id));  // Records that a purge has removed meanwhile would read as zeros.
  return records;
}

}  // namespace curvefs::client
