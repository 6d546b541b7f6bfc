// Applies operations to both a real file system on a simulated disk and the model, and compares them.
//
// After every step, the results, affected attributes, file data and listings must agree. After a crash, the
// namespace and attributes must match some state since the last sync, and each file must hold its synced data
// outside the ranges that were written since.
//
// Methods that return a std::string return a description of the mismatch, or an empty string.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <random>
#include <set>
#include <string>
#include <vector>

#include "client/assembly/file_system.h"
#include "test/model/ops.h"
#include "test/model/posix_model.h"
#include "test/support/memory_device.h"
#include "test/support/rocks_disk.h"
#include "test/support/sim_disk.h"

namespace curvefs::test {

struct RunSetup {
  uint64_t seed = 1;
  bool crashes = false;
  metaserver::MetaEngine engine = metaserver::MetaEngine::kMemory;
  ModelBug bug = ModelBug::kNone;
  bool volume = false;   // The data is on a block volume instead of in a directory.
  bool library = false;  // The operations go through the C API of libcurvefs.
};

// Advances only when Step is called.
class StepClock final : public Clock {
 public:
  Timestamp Wall() const override { return {now_.load()}; }
  SteadyTime Steady() const override { return SteadyTime(Duration(now_.load())); }
  void Step(int64_t ns) { now_ += ns; }

 private:
  std::atomic<int64_t> now_{1'700'000'000'000'000'000};
};

class Runner {
 public:
  explicit Runner(const RunSetup& setup);
  ~Runner();

  // Applies one operation and compares the outcome.
  std::string Step(Op op);
  // Compares the whole tree and every byte.
  std::string CheckAll();

 private:
  struct Slot {
    Ino ino = 0;
    InodeId id;
    vfs::HandleId handle = 0;
    int flags = 0;
  };
  struct DirSlot {
    Ino ino = 0;
    InodeId id;
    vfs::HandleId handle = 0;
    uint64_t cookie = 0;
    bool ended = false;
    std::set<uint64_t> from_start;  // The births of the entries that existed when the listing began.
    std::set<uint64_t> seen;
  };
  // A resolved path: the parent directory in the model and in the file system, and the last component.
  struct ResolvedPath {
    Status status;
    Ino dir = 0;
    InodeId dir_id;
    std::string name;
  };
  // The changes to a file's data since it was last synced.
  struct Touched {
    Content synced;
    std::vector<std::pair<uint64_t, uint64_t>> ranges;  // [begin, end)
    bool shortened = false;
  };

  // The interface under test. The checks of the whole tree always use the Vfs, to avoid side effects.
  vfs::Vfs& Subject() { return library_ != nullptr ? *library_ : fs_->vfs(); }
  std::string Open();
  std::string Apply(const Op& op);
  std::string Names(const Op& op);
  std::string Attributes(const Op& op);
  std::string Xattrs(const Op& op);
  std::string OpenClose(const Op& op);
  std::string ReadWrite(const Op& op, Slot& slot);
  std::string Fallocate(const Op& op, Slot& slot);
  std::string Copy(const Op& op, Slot& from, Slot& to);
  std::string Seek(const Op& op, Slot& slot);
  std::string Listing(const Op& op);
  std::string Remount();
  std::string Crash(uint64_t seed);

  ResolvedPath Find(const std::string& path);
  // Looks up a path. The caller must release the reference with Drop.
  std::string Get(const std::string& path, Ino* ino, InodeId* id, Status* status);
  void Drop(InodeId id) { Subject().Forget(id, 1); }
  std::string Compare(Ino ino, const meta::Inode& got);
  std::string CompareAt(const std::string& path);
  std::string CompareSlots();
  void Close(Slot* slot);
  void CloseDir(DirSlot* slot);
  void CloseAll();
  void Touch(Ino ino, uint64_t at, uint64_t n, bool shortened = false);
  void Synced();  // Records that all metadata so far is durable.
  std::string ReadFile(InodeId id, uint64_t length, Content* content);
  struct Real {
    InodeId id;
    meta::Inode inode;
  };
  std::string DumpReal(const std::set<std::string>& loose, std::string* dump,
                       std::map<std::string, Real>* found);
  std::string CheckUsage(const std::map<std::string, Real>& found);
  std::string CheckTouched(Ino ino, const Real& real, PosixModel* model);

  const RunSetup setup_;
  SimDisk disk_;
  MemoryDisk device_{uint64_t{4} << 30};
  std::unique_ptr<rocksdb::Env> rocks_env_;
  StepClock clock_;
  std::unique_ptr<fs::FileSystem> fs_;
  std::unique_ptr<vfs::Vfs> library_;  // Null unless RunSetup::library is set.
  PosixModel model_;
  std::vector<PosixModel> history_;  // With crashes, the states since the last sync. The first is durable.
  std::map<Ino, Touched> touched_;
  Slot slots_[kSlots];
  DirSlot dirs_[kDirSlots];
  std::string fault_;  // A failure that ends the run, such as an error from Open.
};

// The step that failed and why. `what` is empty on success.
struct Outcome {
  size_t step = 0;
  std::string what;
  bool ok() const { return what.empty(); }
};
// Runs `program` on a new file system.
Outcome RunProgram(const RunSetup& setup, const std::vector<Op>& program);
// Generates and runs a random program of `n` operations.
Outcome RunRandom(const RunSetup& setup, size_t n, std::vector<Op>* program);
// Removes the operations from a failing program that are not needed to make it fail.
std::vector<Op> Shrink(const RunSetup& setup, std::vector<Op> program, Outcome* outcome);

}  // namespace curvefs::test
