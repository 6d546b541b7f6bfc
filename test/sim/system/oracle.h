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
  Result<std::string> ReadFile(const std::string& path) const {
    return mapped != nullptr ? mount.Read(*mapped, /*revalidates=*/false) : mount.ReadFile(root + path);
  }

  Mount& mount;
  std::string root;
  os::Time begin, end = os::kNever;
  const Mount::File* mapped = nullptr;  // If set, the view has only this file, and shows its cached pages.
  bool after_crash = false;             // It need not have the changes that were not durable.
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
  enum Kind {
    kAtomic,   // A read must return one version.
    kMixed,    // Each cell may come from another version, or be zero beyond the end of one.
    kGrowing,  // Likewise, but the file is written in order, so zeros must not take the place of data.
  };
  // The file starts empty.
  FileHistory(std::string file_path, Kind kind);

  // Call it before the operation that creates the version.
  void Begin(const Mount& mount, Cells cells);
  Change& latest() { return versions_.back().change; }
  const Cells& cells() const { return versions_.back().cells; }

  // Reads the file, and aborts the run if the contract does not allow the result. Returns the errors of the
  // calls.
  Status Verify(const View& view);
  // The same for cells that the caller has just read from the view.
  void Check(const View& view, const Cells& cells);

  const std::string path;
  const size_t cell_bytes;

 private:
  struct Version {
    Cells cells;
    Change change;
  };
  bool IsMixtureOf(std::span<const Version> versions, const Cells& cells) const;

  const Kind kind_;
  std::vector<Version> versions_;
};

}  // namespace curvefs::sim
