#include "meta/copyset/snapshot_calls.h"

#include <algorithm>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/printable.h"
#include "meta/model/delegation.h"
#include "meta/model/ops/clone.h"
#include "meta/model/ops/import.h"
#include "meta/model/ops/names.h"
#include "meta/model/ops/protection.h"
#include "meta/model/snapshot_retention.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/shared_numbers.h"

namespace curvefs::metaserver {
namespace {

constexpr int kMaxSnapshotItems = 2'000;  // Ranges or entries per request.
constexpr size_t kMaxSnapshotPageBytes = 1 << 20;

Status TooManySnapshotItems() {
  return {Code::kTooBig, "the request has too many ranges or entries"};
}

meta::SnapshotRange RangeFromWire(const proto::SnapshotRange& range) {
  return {SnapshotId(range.from_id()), SnapshotId(range.to_id())};
}

// A reader that has cached an inode must not mistake the records that a sweep has dropped for holes.
Status CheckRetained(const meta::SnapshotView& snapshot, FsId fs, std::string_view key) {
  const InodeId owner = meta::SnapshotOwnerOf(key);
  if (!snapshot.marker().is_cut || !owner || meta::KindOfKey(key) == meta::KeyKind::kInode) return {};
  ASSIGN_OR_RETURN(const auto inode, snapshot.FindValue(meta::InodeKey(fs, owner)));
  return inode ? Status() : Status(Code::kNotFound, "the snapshot has been deleted");
}

Status AllocateCutId(meta::Txn& txn, bool yields, proto::UpdateSnapshotsResponse* out) {
  ASSIGN_OR_RETURN(proto::SnapshotCatalog catalog, GetSnapshotCatalog(txn));
  for (const proto::Snapshot& other : catalog.snapshot()) {
    if (yields && other.state() == proto::Snapshot::CREATING && other.id() == catalog.last_id())
      return Code::kBusy;
  }
  // The rest of the ids are left to backups.
  if (catalog.last_id() >= 0xf000'0000)
    return {Code::kNoSpace, "the file system has used up its snapshot ids"};
  out->set_snapshot_id(catalog.last_id() + 1);
  catalog.set_last_id(out->snapshot_id());
  if (catalog.last_cut_id() == 0) catalog.set_swept_ns(txn.now().ns);
  catalog.set_last_cut_id(out->snapshot_id());
  catalog.set_version(catalog.version() + 1);
  txn.Set(meta::CatalogKey(txn.fs().fs), catalog.SerializeAsString());
  return {};
}

Status ApplySweep(meta::Txn& txn, PartitionId partition, const proto::UpdateSnapshotsRequest::Sweep& in) {
  const FsId fs = txn.fs().fs;
  if (in.absent_key_size() + in.dropped_key_size() > kMaxSnapshotItems) return TooManySnapshotItems();
  ASSIGN_OR_RETURN(meta::SnapshotMarker history, meta::GetMarkerHistory(txn, partition));
  if (std::exchange(history.sealed, SnapshotId(in.seal_id())) < SnapshotId(in.seal_id()))
    txn.Set(meta::MarkerKey(fs, partition, SnapshotId()), meta::EncodeMarker(history));
  const Status invalid(Code::kInvalid, "a sweep may change only the versions and markers of its partition");
  for (const std::string& key : in.absent_key()) {
    if (!key.starts_with(meta::VersionPrefix(meta::KindPrefix(fs, partition, meta::KeyKind::kInode))))
      return invalid;
    txn.Set(key, std::string(meta::kAbsentVersion));
  }
  for (const std::string& key : in.dropped_key()) {
    if (!key.starts_with(meta::KindPrefix(fs, partition, meta::KeyKind::kVersion)) &&
        !key.starts_with(meta::KindPrefix(fs, partition, meta::KeyKind::kMarker)))
      return invalid;
    meta::ParsedKey parsed;
    if (!meta::ParseKey(key, &parsed) || !parsed.snapshot || !meta::IsHeld(txn, partition, parsed.snapshot))
      txn.Del(key);
  }
  return {};
}

bool HasValidName(const proto::Snapshot& entry) {
  const std::string& name = entry.name();
  if (entry.kind() == proto::Snapshot::TEMPORARY) return name.empty() && entry.id() != 0;
  if (name.size() > proto::kMaxSnapshotName || !meta::CheckName(name).ok() || ToPrintable(name) != name)
    return false;
  if (entry.kind() == proto::Snapshot::CLONE) return name.starts_with(proto::kClonePrefix) && entry.id() == 0;
  return entry.kind() >= proto::Snapshot::MANUAL && entry.kind() <= proto::Snapshot::WEEKLY &&
         !name.starts_with('.') && entry.id() != 0;
}

Status AddToCatalog(const meta::Txn& txn, PartitionId partition, const proto::Snapshot& entry,
                    bool for_command, proto::SnapshotCatalog* catalog) {
  if (!HasValidName(entry)) return {Code::kInvalid, "the snapshot has an invalid name, kind or id"};
  if (!entry.name().empty() &&
      std::ranges::count(catalog->snapshot(), entry.name(), &proto::Snapshot::name) > 0)
    return {Code::kExists, fmt::format("the snapshot '{}' already exists", entry.name())};
  // Clones have a limit of their own.
  const auto is_alike = [&](const proto::Snapshot& other) { return (other.id() == 0) == (entry.id() == 0); };
  if (std::ranges::count_if(catalog->snapshot(), is_alike) >=
      proto::kMaxDirectorySnapshots + (for_command ? 10 : 0))
    return {Code::kNoSpace, fmt::format("the directory has reached the limit of {} snapshots; delete some",
                                        proto::kMaxDirectorySnapshots)};
  if (entry.id() != 0) {
    ASSIGN_OR_RETURN(const meta::SnapshotMarker history, meta::GetMarkerHistory(txn, partition));
    if (entry.id() <= history.sealed.value ||
        !meta::GetMarker(txn, partition, SnapshotId(entry.id())).value_or(meta::SnapshotMarker()).is_cut ||
        std::ranges::count(catalog->snapshot(), entry.id(), &proto::Snapshot::id) > 0)
      return {Code::kStale, "the snapshot needs a new cut"};
  }
  if (catalog->has_schedule() && entry.kind() >= proto::Snapshot::HOURLY &&
      entry.kind() <= proto::Snapshot::WEEKLY)
    catalog->mutable_schedule()->clear_skipped_ns();
  proto::Snapshot& added = *catalog->add_snapshot();
  added.set_id(entry.id());
  added.set_name(entry.name());
  added.set_kind(entry.kind());
  added.set_uid(entry.uid());
  added.set_state(proto::Snapshot::READY);
  added.set_created_ns(txn.now().ns);
  return {};
}

Status ChangeCatalog(const meta::Txn& txn, const proto::UpdateDirectoryCatalogRequest& in,
                     proto::SnapshotCatalog* catalog) {
  auto& all = *catalog->mutable_snapshot();
  for (const proto::Snapshot& removed : in.remove()) {
    const auto matches = [&](const auto& s) { return s.id() == removed.id() && s.name() == removed.name(); };
    all.erase(std::remove_if(all.begin(), all.end(), matches), all.end());
  }
  for (const proto::Snapshot& entry : in.add())
    RETURN_IF_ERROR(AddToCatalog(txn, PartitionOf(InodeId(in.inode_id())), entry, in.for_command(), catalog));
  for (const proto::Snapshot& measured : in.measured().snapshot()) {
    const auto found = std::ranges::find(all, measured.id(), &proto::Snapshot::id);
    if (found == all.end()) continue;
    found->set_retained_bytes(measured.retained_bytes());
    found->set_unique_bytes(measured.unique_bytes());
  }
  if (in.skips() && catalog->has_schedule()) catalog->mutable_schedule()->set_skipped_ns(txn.now().ns);
  if (!in.has_schedule()) return {};
  const uint64_t scheduled =
      uint64_t{in.schedule().hourly()} + in.schedule().daily() + in.schedule().weekly();
  if (scheduled > proto::kMaxScheduledDirectorySnapshots)
    return {Code::kInvalid, fmt::format("the schedule of a directory can retain at most {} snapshots",
                                        proto::kMaxScheduledDirectorySnapshots)};
  catalog->clear_schedule();
  if (scheduled == 0) return {};
  catalog->mutable_schedule()->set_hourly(in.schedule().hourly());
  catalog->mutable_schedule()->set_daily(in.schedule().daily());
  catalog->mutable_schedule()->set_weekly(in.schedule().weekly());
  return {};
}

}  // namespace

Status CloneSource::UseSnapshot(PartitionId partition, SnapshotId id) {
  if (!id) return {};
  // A pending batch may delete the snapshot and release its objects.
  if (const auto proposed = meta::GetMarker(txn_, partition, id); !proposed) return proposed.error();
  ASSIGN_OR_RETURN(meta::SnapshotMarker marker, meta::GetMarker({applied_, txn_.fs()}, partition, id));
  snapshot_.emplace(applied_, partition, std::move(marker));
  txn_.GrantQuotaCredit(meta::QuotaCredit::kRetained);
  return {};
}

Result<proto::SnapshotCatalog> GetSnapshotCatalog(const meta::Reader& reader, InodeId dir) {
  const FsId fs = reader.fs().fs;
  ASSIGN_OR_RETURN(const auto value,
                   reader.view().FindValue(dir ? meta::DirectoryCatalogKey(fs, dir) : meta::CatalogKey(fs)));
  proto::SnapshotCatalog catalog;
  if (!catalog.ParseFromString(value.value_or("")))
    return Fail(Code::kCorrupt, "the list of snapshots is malformed");
  return catalog;
}

Status ReadSnapshot(const meta::Reader& applied, const meta::VersionIndex& index,
                    const proto::ReadSnapshotRequest& in, proto::ReadSnapshotResponse* out) {
  if (in.range_size() > kMaxSnapshotItems) return TooManySnapshotItems();
  const PartitionId partition(in.header().partition_id());
  if (in.has_changed_in()) {
    auto& changed = *out->mutable_changed();
    ASSIGN_OR_RETURN(
        const auto cursor,
        index.VisitKeys(applied.view(), applied.fs().fs, partition, RangeFromWire(in.changed_in()),
                        in.cursor(), [&](std::string_view key) { changed.add_key(std::string(key)); }));
    changed.set_cursor(cursor.value_or(""));
    return {};
  }
  std::optional<meta::SnapshotView> snapshot;
  const bool pinned = in.pin() != 0;
  if (in.snapshot_id() != 0 && !pinned) {
    ASSIGN_OR_RETURN(meta::SnapshotMarker marker,
                     meta::GetMarker(applied, partition, SnapshotId(in.snapshot_id())));
    snapshot.emplace(applied.view(), partition, std::move(marker));
  }
  if (const auto saved = index.saved().find(applied.fs().fs);
      in.snapshot_id() == 0 && saved != index.saved().end())
    out->set_changes(saved->second.count);
  size_t bytes = 0;
  for (const auto& range : in.range()) {
    using enum meta::KeyKind;
    const meta::KeyKind kind = meta::KindOfKey(range.begin());
    const std::string all = pinned ? meta::PartitionPrefix(applied.fs().fs, partition)
                                   : meta::KindPrefix(applied.fs().fs, partition, kind);
    if (!range.begin().starts_with(all) || range.end() <= range.begin() || range.end() > kv::PrefixEnd(all) ||
        (!snapshot && !pinned && kind != kCatalog && kind != kMarker && kind != kRetained &&
         kind != kVersion && kind != kSuperBlock && kind != kSource && kind != kFree &&
         kind != kDirectoryCatalog && kind != kInode && kind != kLink && kind != kHold))
      return {Code::kInvalid, "the key range is not part of a snapshot of this partition"};
    if (snapshot) RETURN_IF_ERROR(CheckRetained(*snapshot, applied.fs().fs, range.begin()));
    auto* part = out->add_part();
    part->set_until(range.end());
    const kv::View& view = snapshot ? *snapshot : applied.view();
    RETURN_IF_ERROR(view.Scan(range.begin(), range.end(), [&](std::string_view key, std::string_view value) {
      if (bytes >= kMaxSnapshotPageBytes ||
          (in.max_pairs() > 0 && static_cast<uint32_t>(part->pair_size()) == in.max_pairs())) {
        part->set_until(key.data(), key.size());
        return false;
      }
      auto* pair = part->add_pair();
      pair->set_key(key.data(), key.size());
      pair->set_value(value.data(), value.size());
      bytes += key.size() + value.size();
      return true;
    }));
  }
  return {};
}

Status UpdateSnapshots(meta::Txn& txn, const meta::VersionIndex& index,
                       const proto::UpdateSnapshotsRequest& in, proto::UpdateSnapshotsResponse* out) {
  const PartitionId partition(in.header().partition_id());
  if (in.has_catalog() && partition == PartitionId(0)) {
    ASSIGN_OR_RETURN(const proto::SnapshotCatalog current, GetSnapshotCatalog(txn));
    if (in.catalog().version() != current.version() + 1)
      return {Code::kBusy, "the list of snapshots has changed"};
    if (in.catalog().ByteSizeLong() > kMaxValue / 4)
      return {Code::kTooBig, "the list of snapshots is too long"};
    txn.Set(meta::CatalogKey(txn.fs().fs), in.catalog().SerializeAsString());
    return {};
  }
  if (in.has_capture() && in.capture().secret().size() <= kMaxName) {
    for (const uint32_t id : in.capture().partition_id())
      RETURN_IF_ERROR(meta::AddMarker(txn, PartitionId(id), SnapshotId(in.capture().snapshot_id()),
                                      in.capture().secret(), in.capture().with_transactions(),
                                      in.capture().is_cut()));
    return {};
  }
  if (in.has_new_cut() && partition == PartitionId(0)) return AllocateCutId(txn, in.new_cut().yields(), out);
  if (in.has_sweep()) return ApplySweep(txn, partition, in.sweep());
  if (!in.has_prune()) return {Code::kInvalid, "the request has no valid change of the snapshots"};
  std::set<SnapshotId> keep;
  for (const uint32_t id : in.prune().keep_id()) keep.emplace(id);
  const auto versions =
      in.prune().has_versions() ? RangeFromWire(in.prune().versions()) : meta::SnapshotRange();
  ASSIGN_OR_RETURN(const auto cursor,
                   meta::PruneSnapshots(txn, index, partition, keep, SnapshotId(in.prune().last_id()),
                                        versions, in.prune().cursor()));
  out->set_cursor(cursor.value_or(""));
  return {};
}

Status UpdateDirectoryCatalog(meta::Txn& txn, const proto::UpdateDirectoryCatalogRequest& in) {
  if (in.add_size() + in.remove_size() + in.measured().snapshot_size() > kMaxSnapshotItems)
    return TooManySnapshotItems();
  const InodeId id(in.inode_id());
  const std::string key = meta::DirectoryCatalogKey(txn.fs().fs, id);
  const auto before = txn.GetDirectory(id);
  if (!before && before.error().code() != Code::kNotFound) return before.error();
  if (!before || before->nlink == 0) {
    txn.Del(key);
    return in.add().empty() && !in.has_schedule() ? Status()
                                                  : Status(Code::kNotFound, "the directory was removed");
  }
  ASSIGN_OR_RETURN(proto::SnapshotCatalog catalog, GetSnapshotCatalog(txn, id));
  RETURN_IF_ERROR(ChangeCatalog(txn, in, &catalog));
  std::string names;
  bool retains = false;
  for (const proto::Snapshot& entry : catalog.snapshot()) {
    retains |= entry.id() != 0;
    if (entry.id() != 0 && !entry.name().empty()) names += fmt::format("{}/{}/", entry.id(), entry.name());
  }
  catalog.set_version(names.empty() ? 0 : Xxh3(names) | 1);
  catalog.snapshot().empty() && !catalog.has_schedule() ? txn.Del(key)
                                                        : txn.Set(key, catalog.SerializeAsString());
  meta::Inode dir = *before;
  dir.snapshots_digest = catalog.version();
  if (in.has_measured() || !retains) dir.snapshot_bytes = retains ? in.measured().charged_bytes() : 0;
  if (std::ranges::any_of(in.add(), &proto::Snapshot::id)) {
    // Overwriting a file needs no free space, so only this check bounds what snapshots retain.
    const meta::UsageShare file = meta::ShareIn(id, {.mode = S_IFREG, .uid = dir.uid, .gid = dir.gid});
    meta::UsageChange growth{InodeId(), file, file};
    growth.after.bytes = 1;
    txn.RequireSpaceFor(growth);
    if (in.for_command()) txn.GrantQuotaCredit(meta::QuotaCredit::kDouble);
  } else {
    txn.BypassQuotas();
  }
  if (dir != *before) txn.PutInode(dir);
  return {};
}

Status RemoveEntries(meta::Txn& txn, const proto::RemoveEntriesRequest& in,
                     proto::RemoveEntriesResponse* out) {
  if (in.entry_size() > kMaxSnapshotItems) return TooManySnapshotItems();
  ASSIGN_OR_RETURN(meta::Inode parent, txn.GetDirectory(InodeId(in.parent_inode_id())));
  for (const auto& entry : in.entry()) {
    out->add_removed(false);
    const InodeId id(entry.inode_id());
    if (PartitionOf(id) != PartitionOf(parent.id) || !meta::CheckName(entry.name()).ok()) continue;
    const auto dentry = txn.GetDentry(parent.id, entry.name());
    if (!dentry && dentry.error().code() != Code::kNotFound) return dentry.error();
    if (!dentry || dentry->inode != id) continue;
    ASSIGN_OR_RETURN(meta::Inode inode, txn.GetInode(id));
    if ((!inode.is_dir() && (inode.nlink > 1 || inode.tombstones > 0)) ||
        !meta::CheckRemovable(parent, inode).ok())
      continue;
    const Status s = meta::DeleteName(txn, &parent, entry.name(), &inode, meta::Deletion());
    if (s.code() == Code::kNotEmpty) continue;
    RETURN_IF_ERROR(s);
    txn.PutInode(inode);
    out->set_removed(out->removed_size() - 1, true);
  }
  if (!txn.empty()) txn.PutInode(parent);
  return {};
}

Status CloneEntries(meta::Txn& txn, const kv::View& applied, const proto::CloneEntriesRequest& in,
                    proto::CloneEntriesResponse* out) {
  if (in.entry_size() > kMaxSnapshotItems) return TooManySnapshotItems();
  const InodeId parent(in.parent_inode_id());
  CloneSource source(txn, applied);
  RETURN_IF_ERROR(source.UseSnapshot(PartitionOf(parent), SnapshotId(in.snapshot_id())));
  std::vector<meta::EntryToClone> entries;
  for (const auto& entry : in.entry())
    entries.push_back(
        {entry.name(), InodeId(entry.has_proof() ? entry.proof().inode_id() : entry.inode_id())});
  ASSIGN_OR_RETURN(const std::vector<InodeId> copies,
                   meta::CloneEntries(txn, source.reader(), parent, entries));
  for (const InodeId copy : copies) out->add_inode_id(copy.value);
  return {};
}

Status ImportEntries(meta::Txn& txn, const proto::ImportEntriesRequest& in,
                     proto::ImportEntriesResponse* out) {
  constexpr size_t kMaxSourceBytes = 8 << 10;
  const InodeId parent(in.parent_inode_id());
  if (in.has_source()) {
    if (parent != kRootInode || in.source().id() == 0 || in.source().ByteSizeLong() > kMaxSourceBytes)
      return {Code::kInvalid, "the source of the import is invalid"};
    RETURN_IF_ERROR(StatusOnly(txn.GetDirectory(parent)));
    txn.Set(meta::SourceKey(txn.fs().fs, in.source().id()), in.source().SerializeAsString());
  }
  uint64_t extents = 0;
  for (const auto& e : in.entry()) {
    extents += std::min(1 + e.size() / txn.fs().chunk_size, meta::kMaxImportedExtents);
    if (extents > kMaxSnapshotItems) return TooManySnapshotItems();
    const meta::EntryToImport entry{.create = {.parent = parent,
                                               .name = e.name(),
                                               .mode = e.mode(),
                                               .uid = e.uid(),
                                               .gid = e.gid(),
                                               .rdev = e.rdev(),
                                               .symlink = e.symlink()},
                                    .replaces = InodeId(e.replaces_inode_id()),
                                    .exact = e.exact(),
                                    .mtime = {e.mtime_ns()},
                                    .import_name = e.import_name(),
                                    .import_version = e.import_version(),
                                    .size = e.size(),
                                    .foreign = e.foreign(),
                                    .unnamed = InodeId(e.unnamed_inode_id()),
                                    .trash = proto::DecodeDeletion(in.trash())};
    ASSIGN_OR_RETURN(const InodeId inode, meta::ImportEntry(txn, entry));
    out->add_inode_id(inode.value);
  }
  return {};
}

Status CheckClientKnowsImports(const kv::View& state, FsId fs, const proto::RequestHeader& header) {
  if (header.knows_imports()) return {};
  ASSIGN_OR_RETURN(const std::string source,
                   state.FirstKey(meta::KindPrefix(fs, PartitionId(0), meta::KeyKind::kSource)));
  if (source.empty()) return {};
  return {Code::kUnsupportedVersion,
          "the file system has imported files, which this client cannot read; use a newer curvefs"};
}

}  // namespace curvefs::metaserver
