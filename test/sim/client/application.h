// Application makes random file system calls on one mount, as the kernel would for one thread of a program,
// and records them for FindContractViolation.
//
// The root has kTopDirectories directories, which are never removed. Each contains files and subdirectories,
// and a subdirectory contains only files. The uid of an inode is its NodeId. A file consists of records that
// identify themselves, and it only grows, so that reading it is atomic.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "client/vfs/vfs.h"
#include "test/sim/client/call_history.h"
#include "test/sim/world.h"

namespace curvefs::sim {

inline constexpr uint32_t kTopDirectories = 7;

class Application {
 public:
  struct SyncCall {
    size_t calls_before = 0;  // The number of recorded calls that it covers.
    Time end = 0;
    Status result;
  };
  // A call with an error that the model does not have.
  struct FailedCall {
    Time end = 0;
    std::string description;
  };
  struct Log {
    CallSequence calls;
    std::vector<SyncCall> syncs;
    std::vector<FailedCall> failures;
    bool sealed = false;  // The mount was killed, so nothing more is recorded.
  };

  // `name` labels the trace. All arguments must outlive the application.
  Application(World& world, std::string name, vfs::Vfs& vfs, Log& log);

  // Finds or creates the top directories. Call it first. Returns false if that fails.
  bool OpenTopDirectories();
  InodeId top_directory(uint32_t top) const { return tops_[top].inode; }

  // Each of these makes a few related calls in a top directory or one of its subdirectories.
  void ReadSomething(uint32_t top);
  // Renames may move an entry to `other_top`.
  void MutateSomething(uint32_t top, uint32_t other_top);
  // Reads everything in a top directory.
  void ReadTree(uint32_t top);
  void Sync();

 private:
  struct Node {
    NodeId id = 0;
    InodeId inode;
    uint64_t length = 0;
  };

  // Begin returns the position of the call in the log, for End.
  size_t Begin(FsCall call);
  void End(size_t position, const Status& status, std::optional<uint64_t> value = std::nullopt);
  void RecordSync(const Status& status);
  Node Retain(const vfs::Entry& entry);
  void ForgetAll();

  Node PickDirectory(uint32_t top);
  uint32_t PickFileName(const Node& dir);
  uint32_t PickDirectoryName();
  void ReadDirectory(const Node& dir);

  std::optional<Node> Lookup(const Node& dir, uint32_t name);
  uint64_t List(const Node& dir);
  void Read(const Node& file);
  std::optional<Node> MakeDirectory(const Node& dir, uint32_t name);
  void CreateFile(const Node& dir, uint32_t name);
  void Append(const Node& file);
  void WriteAndClose(const Node& file, vfs::HandleId handle, uint64_t records, bool append);
  void Remove(const Node& dir, uint32_t name, bool directory);
  void Rename(const Node& dir, uint32_t name, const Node& new_dir, uint32_t new_name);
  void Chmod(const Node& node);

  World& world_;
  const std::string name_;
  vfs::Vfs& vfs_;
  Log& log_;
  Random random_;
  std::vector<Node> tops_;
  std::vector<InodeId> references_;  // To be released after the current calls.
};

}  // namespace curvefs::sim
