#include "client/features/snapshots/snapshots.h"

#include <algorithm>
#include <set>

#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/gcm.h"
#include "common/base/printable.h"
#include "meta/model/delegation.h"
#include "meta/model/snapshots.h"

namespace curvefs::client {
namespace {

using proto::Snapshot;
using proto::SnapshotCatalog;

// Long enough for the delegations of a crashed mount to be revoked.
constexpr Duration kCaptureTimeout = std::chrono::seconds(30);

Snapshot* FindEntry(SnapshotCatalog& catalog, uint32_t id) {
  const auto found = std::ranges::find(*catalog.mutable_snapshot(), id, &Snapshot::id);
  return found == catalog.mutable_snapshot()->end() ? nullptr : &*found;
}

// A failed attempt may have left markers. An entry with id 0 makes the next purge look for them.
void NoteStrayMarkers(SnapshotCatalog& catalog) {
  if (FindEntry(catalog, 0) == nullptr) catalog.add_snapshot()->set_state(Snapshot::DELETING);
}

// Replaces HIDDEN by DELETING for the snapshots that no retained backup contains.
void ReleaseHidden(SnapshotCatalog& catalog) {
  for (Snapshot& hidden : *catalog.mutable_snapshot()) {
    const auto contains = [&](const Snapshot& backup) {
      return backup.kind() == Snapshot::BACKUP && backup.state() == Snapshot::CRASH_CONSISTENT &&
             IsContainedIn(hidden, SnapshotId(backup.id()));
    };
    if (hidden.state() == Snapshot::HIDDEN && std::ranges::none_of(catalog.snapshot(), contains))
      hidden.set_state(Snapshot::DELETING);
  }
}

// Calls `change` with the entry of a snapshot that is being created.
Status UpdateNewEntry(SnapshotClient& client, Snapshot* entry,
                      const std::function<void(SnapshotCatalog&, Snapshot&)>& change) {
  Snapshot changed;
  RETURN_IF_ERROR(UpdateCatalog(client, [&](SnapshotCatalog& catalog) -> Status {
    Snapshot* found = FindEntry(catalog, entry->id());
    if (found == nullptr || found->state() != Snapshot::CREATING)
      return {Code::kNotFound, "the snapshot was deleted while it was being created"};
    change(catalog, *found);
    changed = *found;
    return {};
  }));
  *entry = changed;
  return {};
}

Status CaptureTimedOut(const Status& cause) {
  return {
      Code::kUnavailable,
      fmt::format("cannot pause all copysets for a snapshot ({}); see 'curvefs status'", cause.message())};
}

Status CaptureWithRetries(SnapshotClient& client, Consistency consistency, Snapshot* entry) {
  ASSIGN_OR_RETURN(const DataKey secret, DataKey::Random());
  for (const SteadyTime until = Clock::System().Steady() + kCaptureTimeout;;) {
    const Status s = client.Capture(SnapshotId(entry->id()), std::string(secret.view()), consistency);
    if (s.code() != Code::kStale) return s;
    if (Clock::System().Steady() >= until) return CaptureTimedOut(s);
    SleepFor(std::chrono::milliseconds(50));
    RETURN_IF_ERROR(UpdateNewEntry(client, entry, [](SnapshotCatalog& catalog, Snapshot& e) {
      catalog.set_last_id(catalog.last_id() + 1);
      e.set_id(catalog.last_id());
      NoteStrayMarkers(catalog);
    }));
  }
}

Status MeasurePartition(SnapshotClient& client, PartitionId partition,
                        std::map<SnapshotId, SnapshotSpace>* spaces) {
  std::vector<meta::SnapshotMarker> markers;
  for (const auto& [id, space] : *spaces) {
    const Status s =
        ForEachRecord(client, id, partition, meta::KeyKind::kPartition,
                      [&](std::string_view, std::string_view value) -> Status {
                        ASSIGN_OR_RETURN(const meta::PartitionRecord counters, meta::DecodePartition(value));
                        markers.push_back({.id = id, .counters = counters});
                        return {};
                      });
    if (s.code() != Code::kNotFound) RETURN_IF_ERROR(s);  // The partition may be newer than the snapshot.
  }
  struct Data {
    uint64_t bytes = 0;
    size_t first = SIZE_MAX, end = 0;  // The range of `markers` that has the data.
  };
  const auto charge = [&](const Data& data) {
    for (size_t i = data.first; i < data.end; ++i) (*spaces)[markers[i].id].retained_bytes += data.bytes;
    if (data.end > 0 && data.first == data.end - 1)
      (*spaces)[markers[data.first].id].unique_bytes += data.bytes;
  };
  absl::flat_hash_map<ObjectId, Data> retained;
  RETURN_IF_ERROR(ForEachRecord(client, SnapshotId(), partition, meta::KeyKind::kRetained,
                                [&](std::string_view key, std::string_view) {
                                  if (meta::ParsedKey parsed; meta::ParseKey(key, &parsed))
                                    retained[parsed.object_id];
                                  return Status();
                                }));
  RETURN_IF_ERROR(
      ForEachVersion(client, partition, [&](const meta::Version& version, SnapshotId previous) -> Status {
        if (!version.value || meta::KindOfKey(version.key) != meta::KeyKind::kChunk) return {};
        const auto extent = meta::DecodeChunk(InodeId(), 0, *version.value);
        const auto first = std::ranges::partition_point(
            markers, [&](const auto& m) { return m.id <= previous || !m.Covers(version.key); });
        const auto end = std::ranges::upper_bound(markers, version.snapshot, {}, &meta::SnapshotMarker::id);
        if (!extent || first >= end) return {};
        const Data seen{extent->inline_data.size(), static_cast<size_t>(first - markers.begin()),
                        static_cast<size_t>(end - markers.begin())};
        charge(seen);
        if (const auto found = retained.find(extent->counted_id()); found != retained.end())
          found->second = {extent->object_size, std::min(found->second.first, seen.first),
                           std::max(found->second.end, seen.end)};
        return {};
      }));
  for (const auto& [id, data] : retained) charge(data);
  return {};
}

}  // namespace

bool IsVisible(const Snapshot& snapshot) {
  return snapshot.state() == Snapshot::READY && snapshot.kind() < Snapshot::BACKUP;
}

bool IsContainedIn(const Snapshot& snapshot, SnapshotId backup) {
  if (snapshot.kind() == Snapshot::BACKUP || snapshot.kind() == Snapshot::TEMPORARY ||
      snapshot.state() == Snapshot::DELETING || snapshot.id() >= backup.value)
    return false;
  return snapshot.state() != Snapshot::HIDDEN || snapshot.hidden_at_id() >= backup.value;
}

Status CheckSnapshotName(std::string_view name) {
  if (!name.empty() && name.size() <= kMaxSnapshotName && !name.starts_with('.') && !name.contains('/') &&
      ToPrintable(name) == name)
    return {};
  return {Code::kInvalid,
          fmt::format(
              "a snapshot name must have 1 to {} printable characters, contain no '/' and not start with '.'",
              kMaxSnapshotName)};
}

Result<SnapshotCatalog> ReadCatalog(SnapshotClient& client, InodeId dir) {
  const FsId fs = client.context().fs;
  const std::string key = dir ? meta::DirectoryCatalogKey(fs, dir) : meta::CatalogKey(fs);
  SnapshotCatalog catalog;
  RETURN_IF_ERROR(ForEachRecordIn(client, SnapshotId(), PartitionOf(dir), {{key, key + '\0'}},
                                  [&](std::string_view, std::string_view value) {
                                    return catalog.ParseFromString(std::string(value))
                                               ? Status()
                                               : Status(Code::kCorrupt, "the list of snapshots is malformed");
                                  }));
  return catalog;
}

Result<std::vector<proto::SnapshotHold>> ReadHolds(SnapshotClient& client, PartitionId partition) {
  std::vector<proto::SnapshotHold> holds;
  const Status s =
      ForEachRecord(client, SnapshotId(), partition, meta::KeyKind::kHold, [&](auto, std::string_view value) {
        return holds.emplace_back().ParseFromString(std::string(value))
                   ? Status()
                   : Status(Code::kCorrupt, "the hold of a fork is malformed");
      });
  if (s.code() != Code::kInvalid) RETURN_IF_ERROR(s);
  return holds;
}

Result<Snapshot> FindSnapshot(SnapshotClient& client, std::string_view name) {
  ASSIGN_OR_RETURN(const SnapshotCatalog catalog, ReadCatalog(client));
  for (const Snapshot& snapshot : catalog.snapshot()) {
    if (snapshot.name() == name && IsVisible(snapshot)) return snapshot;
  }
  return Fail(Code::kNotFound,
              fmt::format("there is no snapshot '{}'; 'curvefs snapshot list' shows the existing ones",
                          ToPrintable(name)));
}

Result<SnapshotId> SnapshotClient::ResolveName(std::string_view name) {
  ASSIGN_OR_RETURN(const Snapshot snapshot, FindSnapshot(*this, name));
  return SnapshotId(snapshot.id());
}

Status UpdateCatalog(SnapshotClient& client, const std::function<Status(SnapshotCatalog&)>& change) {
  for (;;) {
    proto::UpdateSnapshotsRequest request;
    SnapshotCatalog& catalog = *request.mutable_catalog();
    ASSIGN_OR_RETURN(catalog, ReadCatalog(client));
    const std::string unchanged = catalog.SerializeAsString();
    RETURN_IF_ERROR(change(catalog));
    if (catalog.SerializeAsString() == unchanged) return {};
    catalog.set_version(catalog.version() + 1);
    const auto updated = client.UpdateSnapshots(PartitionId(0), std::move(request));
    if (updated || updated.error().code() != Code::kBusy) return StatusOnly(updated);
  }
}

Result<Snapshot> CreateSnapshot(SnapshotClient& client, Snapshot entry,
                                const std::function<Status(const SnapshotCatalog&)>& precondition,
                                Consistency consistency) {
  RETURN_IF_ERROR(UpdateCatalog(client, [&](SnapshotCatalog& catalog) -> Status {
    if (precondition) RETURN_IF_ERROR(precondition(catalog));
    for (const Snapshot& other : catalog.snapshot()) {
      if (!entry.name().empty() && other.name() == entry.name() && other.state() <= Snapshot::READY)
        return {Code::kExists, fmt::format("the snapshot '{}' already exists", entry.name())};
    }
    if (catalog.snapshot_size() >= kMaxSnapshots)
      return {Code::kNoSpace,
              fmt::format("the file system has reached the limit of {} snapshots and backups; delete some",
                          kMaxSnapshots)};
    catalog.set_last_id(catalog.last_id() + 1);
    entry.set_id(catalog.last_id());
    entry.set_created_ns(client.Now().ns);
    *catalog.add_snapshot() = entry;
    return {};
  }));
  Status s = CaptureWithRetries(client, consistency, &entry);
  if (s.ok()) {
    s = UpdateNewEntry(client, &entry, [&](SnapshotCatalog&, Snapshot& e) {
      e.set_state(consistency == Consistency::kComplete ? Snapshot::READY : Snapshot::CRASH_CONSISTENT);
    });
  }
  if (s.ok()) return entry;
  (void)UpdateCatalog(client, [&](SnapshotCatalog& catalog) {
    if (Snapshot* failed = FindEntry(catalog, entry.id())) failed->set_state(Snapshot::DELETING);
    NoteStrayMarkers(catalog);
    return Status();
  });
  return Fail(s);
}

Status WithNewCut(SnapshotClient& client, const std::function<Status(SnapshotId)>& use) {
  for (const SteadyTime until = Clock::System().Steady() + kCaptureTimeout;;
       SleepFor(std::chrono::milliseconds(20))) {
    const Result<SnapshotId> cut = client.TakeCut();
    const Status s = cut ? use(*cut) : cut.error();
    if (s.code() != Code::kStale) return s;
    if (Clock::System().Steady() >= until) return CaptureTimedOut(s);
  }
}

Result<Snapshot> CreateSnapshotOf(SnapshotClient& client, InodeId dir, Snapshot entry, bool for_command) {
  RETURN_IF_ERROR(client.RecallBelow(dir));
  RETURN_IF_ERROR(WithNewCut(client, [&](SnapshotId cut) {
    entry.set_id(cut.value);
    entry.set_created_ns(client.Now().ns);
    proto::UpdateDirectoryCatalogRequest request;
    request.set_inode_id(dir.value);
    *request.add_add() = entry;
    request.set_for_command(for_command);
    const Status s = client.UpdateDirectoryCatalog(std::move(request));
    return s.code() == Code::kQuotaExceeded ? Status(s.code(), s.message() + ", or delete snapshots") : s;
  }));
  return entry;
}

Status ForEachVersion(SnapshotClient& client, PartitionId partition,
                      const std::function<Status(const meta::Version&, SnapshotId)>& visit,
                      std::optional<meta::KeyKind> kind) {
  std::string prefix = meta::KindPrefix(client.context().fs, partition, meta::KeyKind::kVersion);
  if (kind) prefix += static_cast<char>(*kind);
  meta::Version previous;
  return ForEachRecordIn(
      client, SnapshotId(), partition, {{prefix, kv::PrefixEnd(prefix)}},
      [&](std::string_view key, std::string_view value) -> Status {
        auto version = meta::DecodeVersion(key, value);
        if (!version) return {};
        RETURN_IF_ERROR(visit(*version, version->key == previous.key ? previous.snapshot : SnapshotId()));
        previous = *std::move(version);
        return {};
      });
}

Status MarkDeleted(SnapshotClient& client, const std::function<bool(const Snapshot&)>& which) {
  return UpdateCatalog(client, [&](SnapshotCatalog& catalog) {
    for (Snapshot& snapshot : *catalog.mutable_snapshot()) {
      if (snapshot.state() == Snapshot::HIDDEN || !which(snapshot)) continue;
      if (IsVisible(snapshot)) snapshot.set_hidden_at_id(catalog.last_id());
      snapshot.set_state(IsVisible(snapshot) ? Snapshot::HIDDEN : Snapshot::DELETING);
    }
    ReleaseHidden(catalog);
    return Status();
  });
}

// Deleting a snapshot can only leave those versions unused whose ids are from its own up to the next one's.
Status PurgeSnapshots(SnapshotClient& client, const std::function<bool()>& cancelled) {
  ASSIGN_OR_RETURN(const SnapshotCatalog catalog, ReadCatalog(client));
  proto::UpdateSnapshotsRequest request;
  auto& prune = *request.mutable_prune();
  prune.set_last_id(catalog.last_id());
  std::multiset<uint32_t> deleted;
  std::set<uint32_t> bounds{UINT32_MAX};
  for (const Snapshot& snapshot : catalog.snapshot()) {
    if (snapshot.state() == Snapshot::DELETING) {
      deleted.insert(snapshot.id());
      continue;
    }
    prune.add_keep_id(snapshot.id());
    if (snapshot.state() != Snapshot::CREATING) bounds.insert(snapshot.id());
  }
  if (deleted.empty()) return {};
  ASSIGN_OR_RETURN(const auto partitions, client.ListPartitions());
  for (auto first = deleted.begin(); first != deleted.end();
       first = deleted.lower_bound(prune.versions().to_id())) {
    prune.mutable_versions()->set_from_id(*first);
    prune.mutable_versions()->set_to_id(*first == 0 ? UINT32_MAX : *bounds.lower_bound(*first));
    for (const PartitionId partition : partitions) {
      do {
        if (cancelled && cancelled()) return Code::kInterrupted;
        ASSIGN_OR_RETURN(const auto step, client.UpdateSnapshots(partition, request));
        prune.set_cursor(step.cursor());
      } while (!prune.cursor().empty());
    }
    if (prune.versions().to_id() <= *first) break;  // The catalog has been forged.
  }
  return UpdateCatalog(client, [&](SnapshotCatalog& now) {
    std::multiset<uint32_t> left = deleted;
    auto& all = *now.mutable_snapshot();
    all.erase(std::remove_if(all.begin(), all.end(),
                             [&](const Snapshot& s) { return !left.extract(s.id()).empty(); }),
              all.end());
    return Status();
  });
}

Result<std::map<SnapshotId, SnapshotSpace>> MeasureSnapshots(SnapshotClient& client,
                                                             const SnapshotCatalog& catalog) {
  std::map<SnapshotId, SnapshotSpace> spaces;
  for (const Snapshot& snapshot : catalog.snapshot()) {
    if (snapshot.state() != Snapshot::CREATING && snapshot.state() != Snapshot::DELETING)
      spaces[SnapshotId(snapshot.id())];
  }
  ASSIGN_OR_RETURN(const auto partitions, client.ListPartitions());
  for (const PartitionId partition : partitions)
    RETURN_IF_ERROR(MeasurePartition(client, partition, &spaces));
  return spaces;
}

}  // namespace curvefs::client
