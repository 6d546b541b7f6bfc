// StateFiles manages the files that hold a replica's state, and sends and receives them as Raft checkpoints
// (see docs/design/metadata.md and docs/reference/formats.md). The paths are relative to the directory of the
// copyset.
//
// Memory engine:
//   store/snapshot      the state as of the last Save; also sent to lagging replicas
//   incoming/snapshot   a Raft checkpoint that is being received
//
// RocksDB engine:
//   db                  the name of the current database
//   db-N/               that database; a higher N is a Raft checkpoint that is being received
//   copy-N/             a checkpoint for lagging replicas, sent as in meta/kv/dir_archive.h
#pragma once

#include <memory>
#include <string>

#include "common/base/disk.h"
#include "meta/copyset/engine.h"
#include "meta/kv/store.h"
#include "server/raft/seams.h"

namespace curvefs::metaserver {

// Returns the applied index, the term and the membership that a store records. Fails with kCorrupt if they
// are missing.
Result<raft::CheckpointMeta> PositionOf(const kv::KVStore& store);

// Not thread-safe. The methods that block may run on another thread, but not concurrently with each other.
class StateFiles {
 public:
  virtual ~StateFiles() = default;

  // Opens the durable state, or an empty one if there is none. Call it once, first. Blocks. Fails with
  // kInvalid if the directory belongs to the other engine.
  virtual Result<std::unique_ptr<kv::KVStore>> Load() = 0;

  // Opens a Raft checkpoint that is at least as new as `saved`. Fails with kBusy if PrepareCheckpoint must
  // run first.
  virtual Result<std::unique_ptr<raft::CheckpointReader>> OpenCheckpoint(
      const raft::CheckpointMeta& saved) = 0;
  // Creates a checkpoint of `store`, which may be modified concurrently. Blocks.
  virtual Status PrepareCheckpoint(kv::KVStore& store) = 0;

  // Returns a sink for an incoming Raft checkpoint, and discards any earlier incomplete one.
  virtual Result<std::unique_ptr<raft::CheckpointSink>> ReceiveCheckpoint() = 0;
  // Verifies that the received checkpoint is complete and matches `announced`, durably makes it the current
  // state, and opens it. If verification fails, the old state stays current. Blocks; the old store may be
  // read concurrently.
  virtual Result<std::unique_ptr<kv::KVStore>> Install(raft::CheckpointSink& sink,
                                                       const raft::CheckpointMeta& announced) = 0;
  // Closes the store that Install replaced and deletes its files. Blocks.
  virtual void Discard(std::unique_ptr<kv::KVStore> old) = 0;
};

// `dir` must exist. `disk` must outlive the result and everything that it returns. RocksDB bypasses `disk`
// and uses the real file system.
std::unique_ptr<StateFiles> MakeStateFiles(MetaEngine engine, Disk& disk, const std::string& dir,
                                           const kv::RocksOptions& rocks);

// Deletes a file, or a directory with its contents. OK if `path` does not exist.
Status RemoveTree(Disk& disk, const std::string& path);

}  // namespace curvefs::metaserver
