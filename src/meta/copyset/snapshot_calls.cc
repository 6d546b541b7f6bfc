#include "meta/copyset/snapshot_calls.h"

#include "meta/model/delegation.h"
#include "meta/model/ops/clone.h"
#include "meta/model/ops/import.h"
#include "meta/proto/meta_methods.h"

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

}  // namespace

Status CloneSource::UseSnapshot(PartitionId partition, SnapshotId id) {
  if (!id) return {};
  // A pending batch may delete the snapshot and release its objects.
  if (const auto proposed = meta::GetMarker(txn_, partition, id); !proposed) return proposed.error();
  ASSIGN_OR_RETURN(meta::SnapshotMarker marker, meta::GetMarker({applied_, txn_.fs()}, partition, id));
  snapshot_.emplace(applied_, partition, std::move(marker));
  return {};
}

Result<proto::SnapshotCatalog> GetSnapshotCatalog(const meta::Reader& reader) {
  std::string value;
  if (const Status s = reader.view().Get(meta::CatalogKey(reader.fs().fs), &value);
      s.code() != Code::kNotFound)
    RETURN_IF_ERROR(s);
  proto::SnapshotCatalog catalog;
  if (!catalog.ParseFromString(value)) return Fail(Code::kCorrupt, "the list of snapshots is malformed");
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
  size_t bytes = 0;
  for (const auto& range : in.range()) {
    using enum meta::KeyKind;
    const meta::KeyKind kind = meta::KindOfKey(range.begin());
    const std::string all = pinned ? meta::PartitionPrefix(applied.fs().fs, partition)
                                   : meta::KindPrefix(applied.fs().fs, partition, kind);
    if (!range.begin().starts_with(all) || range.end() <= range.begin() || range.end() > kv::PrefixEnd(all) ||
        (!snapshot && !pinned && kind != kCatalog && kind != kMarker && kind != kRetained &&
         kind != kVersion && kind != kSuperBlock && kind != kSource && kind != kFree))
      return {Code::kInvalid, "the key range is not part of a snapshot of this partition"};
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
                                      in.capture().secret(), in.capture().with_transactions()));
    return {};
  }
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

Status CloneEntries(meta::Txn& txn, const kv::View& applied, const proto::CloneEntriesRequest& in,
                    proto::CloneEntriesResponse* out) {
  if (in.entry_size() > kMaxSnapshotItems) return TooManySnapshotItems();
  const InodeId parent(in.parent_inode_id());
  CloneSource source(txn, applied);
  RETURN_IF_ERROR(source.UseSnapshot(PartitionOf(parent), SnapshotId(in.snapshot_id())));
  std::vector<meta::EntryToClone> entries;
  for (const auto& entry : in.entry()) entries.push_back({entry.name(), InodeId(entry.inode_id())});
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
