// ServerDir manages the directory of a metaserver and the descriptions of the replicas in it. See
// docs/reference/formats.md.
//
//   DIR/curvefs-metaserver.toml   the format version, the metaserver's id and its metadata engine
//   DIR/registration.toml         the identity toward the MDS (registration.h)
//   DIR/LOCK                      locked by the process that uses DIR, and contains its pid
//   DIR/mds-epoch                 the highest MDS leadership epoch seen in a command
//   DIR/peers                     the id and HOST:PORT of each other metaserver
//   DIR/log/                      the Raft logs of all groups (server/raft/log_store.h)
//   DIR/copysets/ID/              a replica: copyset.toml and its state (state_files.h); ID is hexadecimal
//   DIR/copysets/ID.gone/         a replica that is being destroyed ("withdrawn")
//   DIR/copysets/ID.destroyed-T/  a replica that was destroyed at Unix time T (retained_replicas.h)
#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "common/base/disk.h"
#include "common/base/ids.h"
#include "common/base/limits.h"
#include "meta/copyset/engine.h"
#include "server/raft/types.h"

namespace curvefs::metaserver {

// Empty files in ServerDir::CopysetDir. See docs/design/metadata.md.
inline constexpr char kRolledBackMarker[] = "/rolled-back";  // The replica may have lost state.
inline constexpr char kRecoveredMarker[] =
    "/recovered";  // Unsafe recovery chose it, and it has not run since.

// Version 0.1.0 would delete the snapshots of directories, so they raise the format.
inline constexpr uint32_t kServerDirFormat = 1, kServerDirFormatWithCuts = 2;
inline constexpr uint32_t kCopysetFormat = 1;

// The permanent id of a metaserver, from 1 to 2^32 - 1.
using MetaserverId = uint64_t;

// The low 32 bits of a replica id are the id of its metaserver.
constexpr MetaserverId MetaserverOf(raft::ReplicaId replica) {
  return replica.value & 0xffffffff;
}

struct CopysetDescription {
  raft::GroupId id;
  raft::ReplicaId self;
  raft::Members initial_members;  // Empty if the replica joined an existing group.
  FsId fs;
  uint64_t hash_seed = 0;
  uint64_t chunk_size = kChunkSize;
  std::string uuid, fs_uuid;  // Empty if the copyset was created without an MDS.
};

// A destroyed replica that is still on the disk.
struct RetainedReplica {
  CopysetDescription description;
  std::string path;
};

class ServerDir {
 public:
  // Locks and opens `dir`. An empty or missing directory is initialized for metaserver `id` with `engine`.
  // For an existing directory, an `id` of 0 and an unset `engine` accept the stored values.
  //
  // Fails with kBusy if another process has the lock, kInvalid if the id or engine differs,
  // kUnsupportedVersion if a newer version wrote the directory, and kExists if it contains foreign files.
  static Result<std::unique_ptr<ServerDir>> Open(Disk& disk, std::string dir, MetaserverId id,
                                                 std::optional<MetaEngine> engine = {});
  // Locks and opens an existing directory without writing to it. Fails with kBusy or kNotFound.
  static Result<std::unique_ptr<ServerDir>> OpenToRead(Disk& disk, std::string dir);

  const std::string& path() const { return dir_; }
  MetaserverId id() const { return id_; }
  MetaEngine engine() const { return engine_; }
  // The DirectoryId of this directory if it is a copy of the one that the metaserver created; else empty.
  const std::string& copy_id() const { return copy_id_; }
  std::string log_dir() const { return dir_ + "/log"; }
  std::string CopysetDir(raft::GroupId id) const;
  // Fails with kNotFound if there are replicas but their Raft log is missing. Call it before opening the log.
  Status CheckLogExists();

  // Writes the pid and `text`, such as the listening addresses, into LOCK for local tools and tests.
  Status WriteLockInfo(const std::string& text);
  // Writes and syncs a byte of the LOCK file without changing it. It blocks if the disk hangs. Thread-safe.
  void ProbeDisk();

  Result<std::vector<CopysetDescription>> Copysets() const;
  // Durably creates the directory and the description of a replica.
  Status WriteDescription(const CopysetDescription& description);
  // Withdraw durably removes a replica from Copysets(). Once its log is removed, Retain disposes of
  // its files.
  Status Withdraw(raft::GroupId id);
  Result<std::vector<raft::GroupId>> Withdrawn() const;
  Result<bool> IsWithdrawn(raft::GroupId id) const;
  std::string WithdrawnDir(raft::GroupId id) const;
  // Removes the description of a replica whose creation failed, so that it is not retained.
  Status RemoveDescription(raft::GroupId id);
  // Moves a withdrawn replica aside, or erases it if it has no description. Durable when it returns.
  Status Retain(raft::GroupId id, Timestamp now);
  // The retained replicas with a readable description, oldest first for each copyset.
  Result<std::vector<RetainedReplica>> Retained() const;
  // Deletes the replicas that were destroyed at or before `cutoff_s` (Unix time).
  Status PurgeRetained(int64_t cutoff_s);

  // The last known addresses of the other metaservers. They let replicas find each other after a restart
  // while the MDS is down.
  std::map<MetaserverId, std::string> Peers() const;
  Status SetPeers(const std::map<MetaserverId, std::string>& peers);

  Status RaiseFormatForCuts();  // Durable on success. Thread-safe, and cheap after the first success.

  uint64_t mds_epoch() const { return mds_epoch_; }
  Status SetMdsEpoch(uint64_t epoch);  // Durable on success. Ignores a lower epoch.

 private:
  ServerDir(Disk& disk, std::string dir) : disk_(disk), dir_(std::move(dir)) {}
  Status AcquireLock(bool read_only);
  Status LoadOrCreate(MetaserverId id, std::optional<MetaEngine> engine, bool read_only);

  Disk& disk_;
  const std::string dir_;
  MetaserverId id_ = 0;
  std::string copy_id_;
  MetaEngine engine_ = MetaEngine::kMemory;
  uint64_t mds_epoch_ = 0;
  std::atomic<bool> raises_format_{false};
  std::unique_ptr<File> lock_;
};

// Whether `text` can be stored as a UUID in a description: at most 4096 bytes without control characters.
bool IsStorableUuid(std::string_view text);

std::string FormatCopyset(const CopysetDescription& description);
Result<CopysetDescription> ParseCopyset(std::string_view text, const std::string& path);

}  // namespace curvefs::metaserver
