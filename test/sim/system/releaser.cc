// The releaser replaces a tree by writing a new one, exchanging the two, and deleting the old one. The
// subdirectories are created in a row, so that a cluster spreads them over its partitions.
#include <deque>

#include "common/base/format.h"
#include "test/sim/system/programs.h"

namespace curvefs::sim {
namespace {

class Releaser final : public Program {
 public:
  Releaser(Mount& mount, const std::string& tree) {
    for (int64_t i = 0; i < scenario().Choose("release_directories", {1, 4, 4}); ++i) {
      Must(mount.MakeDirectory(fmt::format("{}/{}", tree, i)), "create a directory");
      files_.emplace_back(fmt::format("{}/{}/file", tree, i), FileHistory::kAtomic);
      Must(
          mount.WithFile(files_.back().path, O_WRONLY | O_CREAT, [](const Mount::File&) { return Status(); }),
          "create a file");
    }
  }

  void Step(Mount& mount) override {
    synced_ = false;
    // The next release would hide the damage. A loss during the resolution of a path can also give this
    // error.
    for (int attempt = 1; mount.disturbed && Verify(View::Live(mount)) == Code::kNotFound; ++attempt) {
      if (attempt == 5) os::Abort("wrong tree: a part of " + path + " is missing");
    }
    CheckError(mount, Release(mount, fmt::format("{}.{}", path, ++attempts_)));
  }

  Status Verify(const View& view) override {
    for (FileHistory& file : files_) RETURN_IF_ERROR(file.Verify(view));
    return {};
  }
  bool runs_on_all_mounts() const override { return false; }
  bool may_move() const override { return synced_; }

 private:
  Status Release(Mount& mount, std::string tree) {
    const uint64_t generation = mount.generation();
    std::vector<Cells> contents;
    const auto exchange = [&]() -> Status {
      MaybePause(mount);
      // A real program would not have survived a power failure.
      mount.AwaitProcess();
      if (generation != mount.generation()) return Code::kIo;
      for (size_t i = 0; i < files_.size(); ++i) files_[i].Begin(mount, contents[i]);
      RETURN_IF_ERROR(mount.Rename(path, tree, meta::RenameKind::kExchange));
      for (FileHistory& file : files_) file.latest().acknowledged = file.latest().closed = os::Now();
      MaybePause(mount);
      return {};
    };
    RETURN_IF_ERROR(mount.MakeDirectory(tree));
    for (size_t i = 0; i < files_.size(); ++i)
      RETURN_IF_ERROR(mount.MakeDirectory(fmt::format("{}/{}", tree, i)));
    const bool closes_first = os::Chance(0.7);
    for (size_t i = 0; i < files_.size(); ++i) {
      // A mount queues its changes only in a directory in which it has been busy.
      for (int64_t other = scenario().Choose("release_other_files", {0, 6}); other > 0; --other) {
        RETURN_IF_ERROR(mount.WithFile(fmt::format("{}/{}/{}", tree, i, other), O_WRONLY | O_CREAT,
                                       [](const Mount::File&) { return Status(); }));
      }
      contents.push_back(NewCells(1 + os::Below(8)));
      RETURN_IF_ERROR(mount.WithFile(
          fmt::format("{}/{}/file", tree, i), O_WRONLY | O_CREAT, [&](const Mount::File& file) {
            const Status written = mount.Write(file, 0, EncodeCells(contents[i], files_[i].cell_bytes));
            return written.ok() && !closes_first && i + 1 == files_.size() ? exchange() : written;
          }));
    }
    if (closes_first && os::Chance(0.7)) {
      mount.AwaitProcess();
      if (generation != mount.generation()) return Code::kIo;
      RETURN_IF_ERROR(mount.Rename(tree, tree + ".complete"));
      tree += ".complete";
      RETURN_IF_ERROR(CheckSurvivesFault(mount, tree, contents));
    }
    if (closes_first) RETURN_IF_ERROR(exchange());
    if (os::Chance(0.3)) {
      // Another program could otherwise receive the report of a loss in the parent.
      RETURN_IF_ERROR(mount.SyncDirectory(path));
      RETURN_IF_ERROR(mount.SyncDirectory(path.substr(0, path.rfind('/'))));
      synced_ = generation == mount.generation();
      for (FileHistory& file : files_) {
        if (synced_) file.latest().durable = std::min(file.latest().durable, os::Now());
      }
    }
    RETURN_IF_ERROR(RemoveTree(mount, tree));
    mount.InviteFault();
    return {};
  }

  // A fault may undo the rename of a tree, but not the changes within it that came first.
  Status CheckSurvivesFault(Mount& mount, const std::string& tree, const std::vector<Cells>& contents) {
    // This sends the rename ahead of whatever is queued for the other partitions.
    RETURN_IF_ERROR(mount.SyncDirectory(path.substr(0, path.rfind('/'))));
    mount.InviteFault(/*after_release=*/true);
    for (size_t i = 0; i < files_.size(); ++i) {
      const std::string file = fmt::format("{}/{}/file", tree, i);
      for (int attempt = 1;; ++attempt) {
        const Result<std::string> found = View::Live(mount).ReadFile(file);
        if (found && *found == EncodeCells(contents[i], files_[i].cell_bytes)) break;
        if (!found && found.error() != Code::kNotFound) return found.error();
        RETURN_IF_ERROR(StatusOnly(mount.Stat(tree)));
        if (attempt == 5) os::Abort("wrong tree: " + file + " is missing or incomplete");
      }
    }
    return {};
  }

  std::deque<FileHistory> files_;
  uint64_t attempts_ = 0;
  bool synced_ = true;
};

}  // namespace

Program* NewReleaser(Mount& mount, const std::string& tree) {
  return new Releaser(mount, tree);
}

}  // namespace curvefs::sim
