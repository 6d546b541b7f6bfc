// The contract of docs/semantics.md: which errors a call may return, and which data a read may return.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "test/sim/system/mount.h"

namespace curvefs::sim {

// Aborts the run if a call has failed although no fault or quota allows that. `races` are the errors that
// concurrent programs can cause.
void CheckError(const Mount& mount, const Status& status, std::initializer_list<Code> races = {});
// A command may fail in a run with faults. Only what it reports as done must hold then.
void CheckCommand(const Status& status);

// The files below `root` show the file system at some instant in [begin, end]. That is a snapshot, a clone of
// one, or a restored backup. Without `end`, it is the live file system.
struct View {
  static View Live(Mount& mount) { return {mount, "", os::Now()}; }
  bool live() const { return end == os::kNever; }

  Mount& mount;
  std::string root;
  os::Time begin, end = os::kNever;
};

// The progress of one change. Each time is that at which the corresponding call returned.
struct Change {
  // Returns whether the view must include the change.
  bool IsRequiredIn(const View& view) const;

  const Mount* mount = nullptr;
  os::Time begun = os::Now();
  os::Time acknowledged = os::kNever, closed = os::kNever, durable = os::kNever;
};

// A file consists of cells of one size. A cell repeats its stamp, which is unique to one write, or 0 in a
// hole.
using Cells = std::vector<uint32_t>;
Cells NewCells(size_t count);
std::string EncodeCells(const Cells& cells, size_t cell_bytes);
// Aborts the run unless `bytes` consists of whole cells.
Cells DecodeCells(const std::string& path, std::string_view bytes, size_t cell_bytes);

// All versions of a file that has one writer at a time.
class FileHistory {
 public:
  // If `atomic`, a read must return one version. Otherwise each cell may come from another one. The file
  // starts empty.
  FileHistory(std::string file_path, bool atomic);

  // Call it before the operation that creates the version.
  void Begin(const Mount& mount, Cells cells);
  Change& latest() { return versions_.back().change; }
  const Cells& cells() const { return versions_.back().cells; }

  // Reads the file, and aborts the run if the contract does not allow the result. Returns the errors of the
  // calls.
  Status Verify(const View& view);

  const std::string path;
  const size_t cell_bytes;

 private:
  struct Version {
    Cells cells;
    Change change;
  };
  static bool IsMixtureOf(std::span<const Version> versions, const Cells& cells);

  const bool atomic_;
  std::vector<Version> versions_;
};

}  // namespace curvefs::sim
