// KVStore: the state of one copyset, an ordered map from keys to values.
//
// The store is modified only by applying batches in log order. The log (a Journal or Raft) assigns each batch
// a sequence number. The store persists the last applied number atomically with its state, so after Load the
// caller replays the log from applied() + 1.
//
// The memory engine holds all pairs in memory. Save writes them to a checkpoint file, which Load reads. The
// RocksDB engine holds them on disk and uses bounded memory. Its write-ahead log is disabled, and Save
// flushes the memtables.
//
// Thread safety: calls to Apply must be serialized. Get and Scan may be called from any thread at any time
// and never see part of a batch. One background thread may run Save concurrently with all of these.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

#include "common/base/disk.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/kv/view.h"
#include "meta/kv/write_batch.h"

namespace rocksdb {
class Env;
}

namespace curvefs::kv {

struct StoreStats {
  uint64_t pairs = 0;  // Exact for the memory engine, an estimate for RocksDB.
  uint64_t key_value_bytes = 0;
  uint64_t memory_bytes = 0;  // An estimate of the engine's memory use.
};

class KVStore : public View {
 public:
  // Loads the durable state from the store's directory. Call once, before using the store. An empty directory
  // is an empty store. Returns kCorrupt if the state is damaged and kUnsupportedVersion if its format is
  // newer.
  virtual Status Load() = 0;

  // Atomically applies `encoded` (see WriteBatch::encoded) and sets applied() to `seq`. Requires seq >
  // applied(). On a disk error, which only RocksDB can return, the store is unchanged.
  virtual Status Apply(std::string_view encoded, Seq seq) = 0;

  // Returns the error with which Apply would fail now, so that the caller can reject a mutation before it is
  // logged. Save attempts to recover from the error.
  virtual Status Writable() const { return {}; }

  // Returns the sequence number of the last applied batch.
  virtual Seq applied() const = 0;

  // Makes the state durable as of some point during the call and returns that point's sequence number. The
  // log up to that number is no longer needed. Blocks for the I/O, but Apply may run meanwhile. On failure,
  // the previous durable state is intact.
  virtual Result<Seq> Save() = 0;

  // Creates a durable, immutable copy of the state as of some point during the call. A store of the same
  // engine can load the copy. `dir` must not exist, and must be on the store's file system because the files
  // are hard-linked. Blocks like Save, and Apply may run meanwhile. The memory engine returns kNotSupported;
  // the file that Save writes is its checkpoint.
  virtual Status Checkpoint(const std::string& dir);
  // Reads all durable state and returns kCorrupt on a checksum mismatch. Blocks for the I/O. The memory
  // engine does nothing here, because Load has verified its file.
  virtual Status Verify() { return {}; }

  virtual StoreStats stats() const = 0;

  // Sets a function that runs before a state containing batch `upto` becomes durable, whether through Save or
  // an automatic flush. It persists what that state depends on: the journal and the objects. If it fails,
  // Save fails. An automatic flush cannot be canceled, so it retries until the barrier succeeds. Call
  // SetBarrier at most once, before Load.
  using Barrier = std::function<Status(Seq upto)>;
  void SetBarrier(Barrier barrier) { barrier_ = std::move(barrier); }

 protected:
  Status RunBarrier(Seq upto) const { return barrier_ ? barrier_(upto) : Status(); }

 private:
  Barrier barrier_;
};

// Creates a store with the memory engine. `dir` must exist, and `disk` must outlive the store.
std::unique_ptr<KVStore> MakeMemoryStore(Disk& disk, std::string dir);

// A memory budget that RocksDB stores can share. Their block cache and memtables total at most `bytes`.
class RocksMemory;
std::shared_ptr<RocksMemory> MakeRocksMemory(uint64_t bytes);

struct RocksOptions {
  uint64_t memory_bytes = 128 << 20;    // The limit on the block cache and memtables together.
  std::shared_ptr<RocksMemory> memory;  // A budget shared with other stores. Overrides memory_bytes.
  // Modifies no files. Applied batches stay in memory, Apply must not run concurrently with reads, and Save
  // fails with kReadOnly.
  bool read_only = false;
  // Replaces the file system in tests. Must outlive the store. Null selects the default environment.
  rocksdb::Env* env = nullptr;
};

// Creates a store with the RocksDB engine. Load returns kBusy if another store has `dir` open for writing.
std::unique_ptr<KVStore> MakeRocksStore(std::string dir, RocksOptions options);

}  // namespace curvefs::kv
