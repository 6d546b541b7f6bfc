// SimDisk is an in-memory Disk that simulates power failures, I/O errors and a full disk.
//
//   SimDisk disk;
//   disk.MakeDir("/d");
//   ... the code under test writes, syncs, renames ...
//   disk.Crash(seed);   // Unsynced writes survive, are lost or are torn. Open files become invalid.
//   ... the code under test recovers ...
//
// After a crash, a file contains the data of its last successful Sync and any subset of the later writes,
// which may be torn at 512-byte sector boundaries. A directory contains its entries as of the last SyncDir
// and a prefix of the later changes.
//
// After a failed Sync, reads still return the new data and a later Sync succeeds, but by default that data
// never becomes durable. This matches Linux, where a failed fdatasync marks the dirty pages clean.
//
// Thread-safe. Deterministic: the same calls and seeds produce the same contents.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/disk.h"

namespace curvefs::test {

class SimDisk final : public Disk {
 public:
  enum class Op : uint8_t {
    kOpen,
    kRead,
    kWrite,
    kSync,
    kAllocate,
    kTruncate,
    kRename,
    kLink,
    kRemove,
    kMakeDir,
    kSyncDir,
    kList,
    kLock,
    kCount_
  };

  // How much of the unsynced state survives a crash.
  enum class Keep { kNothing, kEverything, kSome /* Chosen by the seed; writes may be torn. */ };

  SimDisk();
  ~SimDisk() override;

  // ---- Disk
  Result<std::unique_ptr<File>> Open(const std::string& path, Mode mode) override;
  Status MakeDir(const std::string& path) override;
  Status Remove(const std::string& path) override;
  Status RemoveDir(const std::string& path) override;
  Status Rename(const std::string& from, const std::string& to) override;
  Status Link(const std::string& from, const std::string& to) override;
  Status SyncDir(const std::string& path) override;
  Result<std::vector<std::string>> List(const std::string& path) override;
  Result<bool> Exists(const std::string& path) override;
  Result<DiskSpace> Space(const std::string& path) override;
  Result<std::unique_ptr<File>> Lock(const std::string& path) override;
  Result<std::unique_ptr<File>> LockShared(const std::string& path) override;  // Does not block a later Lock.

  // ---- Crashes
  // Simulates a power failure and a restart. Files that were open return kIo from now on. Releases all locks
  // and clears all injected faults.
  void Crash(uint64_t seed, Keep keep = Keep::kSome);

  // ---- Faults
  // Makes `times` consecutive calls of `op` fail with `code`, starting with the `nth` call from now (1 is the
  // next call). A failed write may be partly applied. A failed sync discards the file's unsynced writes.
  void FailNth(Op op, uint64_t nth, Code code, uint64_t times = 1);
  void ClearFaults();
  // Sets how much of the unsynced data a failed sync makes durable. The default is kNothing.
  void SetFailedSyncKeeps(Keep keep);
  // If true, syncs report success but persist nothing. This shows that a durability test can fail.
  void SetIgnoreSyncs(bool ignore);
  // Limits the total size of all files. Growing beyond it fails with kNoSpace.
  void SetCapacity(uint64_t bytes);
  // The hook runs before each operation, on the calling thread and with no lock held. For example, a test can
  // block a sync in it until other threads have queued up. Set it only while no operation is running.
  using Hook = std::function<void(Op, const std::string& path)>;
  void SetHook(Hook hook);

  // ---- Inspection
  uint64_t count(Op op) const;  // The number of calls so far, including failed ones.
  uint64_t used_bytes() const;
  // Returns the path and the current contents of every file, including unsynced data.
  std::map<std::string, std::string> Files() const;
  // Durably creates or overwrites a file. Tests use it to corrupt files.
  void SetContent(const std::string& path, std::string_view bytes);
  void RemoveDurably(const std::string& path);

 private:
  struct Node;
  class OpenFile;
  using Names = std::map<std::string, std::shared_ptr<Node>>;
  struct NameChange {    // A change to the entries of one directory.
    std::string erase;   // The path to remove, or empty.
    std::string insert;  // The path to add, or empty.
    std::shared_ptr<Node> node;
  };

  // Counts the call and returns the injected fault, if any. Acquires mu_.
  Status Enter(Op op, const std::string& path);

  // The following methods require mu_.
  Status Grow(Node& node, uint64_t size, const std::string& path);
  void ApplyUnsynced(const std::string& dir, NameChange change);
  static void Apply(Names& names, const NameChange& change);
  static std::string DirOf(const std::string& path);
  uint64_t Random(uint64_t below);
  void PersistUnsynced(Node& node, Keep keep);
  void Unlink(const std::string& path);

  mutable std::mutex mu_;
  uint64_t epoch_ = 0;  // The number of crashes so far.
  uint64_t random_ = 0;
  uint64_t capacity_;
  uint64_t used_ = 0;
  Names names_;          // All files and directories, as programs see them.
  Names durable_names_;  // The entries that are durable.
  std::map<std::string, std::vector<NameChange>> unsynced_names_;  // Keyed by directory.
  std::set<std::string> locks_;
  struct Fault {
    uint64_t skip = 0, times = 0;
    Code code = Code::kIo;
  };
  std::array<Fault, static_cast<size_t>(Op::kCount_)> faults_{};
  std::array<uint64_t, static_cast<size_t>(Op::kCount_)> counts_{};
  Keep failed_sync_keeps_ = Keep::kNothing;
  bool ignore_syncs_ = false;
  Hook hook_;
};

}  // namespace curvefs::test
