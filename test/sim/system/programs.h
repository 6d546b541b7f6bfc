// The applications of a run. Each one relies on a part of docs/semantics.md, and can tell whether its files
// are intact.
#pragma once

#include <memory>

#include "test/sim/system/oracle.h"

namespace curvefs::sim {

// The uid and gid of the files that do not belong to root.
inline constexpr uint64_t kOtherUser = 1000;

class Program {
 public:
  virtual ~Program() = default;

  // Makes a few calls, and checks their errors.
  virtual void Step(Mount& mount) = 0;
  // Reads the program's files, and aborts the run if they violate the contract. Returns the errors of the
  // calls.
  virtual Status Verify(const View& view) = 0;
  // Makes the checks that need the whole run. All faults have ended, and all mounts are synced.
  virtual void Finish() {}
  // If true, each mount runs Step concurrently. Otherwise one thread does.
  virtual bool runs_on_all_mounts() const { return true; }
  // Returns whether that thread may continue on another mount.
  virtual bool may_move() const { return false; }

  std::string name;
  std::string path;                    // Its main file or directory.
  bool has_one_file = false;           // `path` is a file, and that name always exists.
  bool changes_in_place = false;       // It also names the same inode, and the program checks only its data.
  std::vector<const void*> followers;  // The events that are notified after each step.
};
using Programs = std::vector<std::unique_ptr<Program>>;

// Chooses the programs, and durably creates their files on the first mount. `mounts` must outlive them.
Programs CreatePrograms(const std::vector<Mount*>& mounts);

// Verifies the live files of a program, and checks the errors.
void ReadFiles(Program& program, Mount& mount);

// Leaves time for background work and faults in the middle of a step.
void MaybePause(Mount& mount);

// Returns a program that makes the less common calls on shared names in its directory. The caller owns it.
Program* NewTinkerer();
// Likewise, one that hands trees from mount to mount.
Program* NewRelay(const std::vector<Mount*>& mounts);
// Likewise, one that replaces the empty directory `tree` with new trees.
Program* NewReleaser(Mount& mount, const std::string& tree);
// Likewise, one that checks a quota below `directory`.
Program* NewAccountant(Mount& mount, const std::string& directory);
// Likewise, one that imports a changing bucket into `directory`, and exports it.
Program* NewImporter(Mount& mount, const std::string& directory);
// Durably creates the file of `history` by importing an object.
void ImportFile(Mount& mount, FileHistory* history);

// Returns the paths below `root`, relative to it. Those of directories end with a slash, and those of
// symbolic links and special files with "@".
Result<std::vector<std::string>> ListTree(Mount& mount, const std::string& root);
// If `root` is empty, removes everything below the mount point.
Status RemoveTree(Mount& mount, const std::string& root);

}  // namespace curvefs::sim
