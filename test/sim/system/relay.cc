// The relay hands a tree from mount to mount without pauses, and compares what each of them sees with a
// model. It exercises the mechanisms of docs/design/coherence.md.
#include <algorithm>
#include <ranges>
#include <thread>

#include "common/base/format.h"
#include "test/sim/system/programs.h"

namespace curvefs::sim {
namespace {

// The life of one tree. It ends at the first error, or when one of its mounts is disturbed.
class RelayRound {
 public:
  RelayRound(std::vector<Mount*> mounts, std::string root)
      : mounts_(std::move(mounts)), root_(std::move(root)) {}

  void Run() {
    const Status status = [&]() -> Status {
      RETURN_IF_ERROR(Build());
      for (uint64_t left = 2 + os::Below(3); left > 0; --left) {
        if (os::Chance(0.4)) os::Sleep(700ms);  // After this, the directories can be delegated again.
        RETURN_IF_ERROR(os::Chance(0.5) ? ChangeEverywhere() : ShareDirectory());
        RETURN_IF_ERROR(CompareTree());
      }
      os::Count("checked: handover of a tree");
      return RemoveTree(Switch(), root_);
    }();
    if (!disturbed()) CheckError(*current_, status);
  }

 private:
  bool disturbed() const { return std::ranges::any_of(mounts_, &Mount::disturbed); }
  Mount& Switch() { return *(current_ = mounts_[os::Below(mounts_.size())]); }
  Status Expect(bool holds, const std::string& what) const {
    if (disturbed()) return Code::kInterrupted;
    if (!holds)
      os::Abort(fmt::format("wrong tree: {} sees an outdated {} in {}", current_->machine.name, what, root_));
    return {};
  }

  static Status Touch(Mount& mount, const std::string& file) {
    return mount.WithFile(file, O_WRONLY | O_CREAT, [](const Mount::File&) { return Status(); });
  }
  // Creates or removes a file, or a directory if the path ends with a slash.
  Status Toggle(const std::string& path) {
    const bool directory = path.ends_with('/');
    const std::string full = root_ + path.substr(0, path.size() - directory);
    if (paths_.erase(path) > 0) return current_->Remove(full, directory);
    paths_.insert(path);
    return directory ? current_->MakeDirectory(full) : Touch(*current_, full);
  }
  // Returns the attributes, after it has set the mode unless that is 0.
  Result<meta::Inode> Stat(const std::string& path, uint32_t mode = 0) {
    Result<meta::Inode> inode;
    RETURN_IF_ERROR(
        current_->Call((mode != 0 ? "chmod " : "stat ") + root_ + path, [&](fs::FileSystem& fs) -> Status {
          ASSIGN_OR_RETURN(const InodeId id, Mount::Resolve(fs, root_ + path));
          inode = mode != 0 ? fs.vfs().SetAttributes({}, id, {.what = vfs::SetAttr::kMode, .mode = mode})
                            : fs.vfs().GetAttr(id);
          return StatusOnly(inode);
        }));
    return inode;
  }

  Status Build() {
    Switch();
    for (int i = 0; i < 12; ++i)
      directories_.push_back(fmt::format("{}d{}/", directories_[os::Below(1 + directories_.size() / 3)], i));
    for (const std::string& directory : directories_) {
      RETURN_IF_ERROR(Toggle(directory));
      RETURN_IF_ERROR(Toggle(directory + "0"));
      RETURN_IF_ERROR(Toggle(directory + "removed/"));
    }
    return CompareTree();
  }

  Status CompareTree() {
    ASSIGN_OR_RETURN(std::vector<std::string> found, ListTree(Switch(), root_));
    std::erase_if(found, [](const std::string& path) { return path.ends_with("noise"); });
    std::ranges::sort(found);
    return Expect(std::ranges::equal(found, paths_), "listing");
  }

  Status ChangeEverywhere() {
    Switch();
    for (const std::string& directory : directories_) {
      // A mount that removes directories acquires delegations ahead of their use.
      for (int i = 0; i < 2; ++i) RETURN_IF_ERROR(Toggle(directory + "removed/"));
      for (const char* name : {"0", "1", "2", "3"}) RETURN_IF_ERROR(Toggle(directory + name));
      if (os::Chance(0.1)) RETURN_IF_ERROR(CompareTree());  // This recalls delegations that are still unused.
      if (os::Chance(0.1)) current_->InviteFault();
    }
    return {};
  }

  // The noise keeps a mutation of the directory in flight.
  Status ShareDirectory() {
    const std::string directory = directories_[os::Below(directories_.size())];
    if (os::Chance(0.5)) return TakeTurns(directory);
    Mount& noisy = Switch();
    const std::jthread noise([&, file = root_ + directory + "noise"](const std::stop_token& stop) {
      for (int left = 30; left > 0 && !stop.stop_requested(); --left) {
        if (!Touch(noisy, file).ok() || !noisy.Remove(file).ok()) return;
      }
    });
    return TakeTurns(directory);
  }

  Status TakeTurns(const std::string& directory) {
    constexpr Duration kMaxLag = 110ms;  // Allows for clock drift.
    std::map<os::Time, uint64_t> versions{{os::Time::min(), 0}};
    for (int turn = 0; turn < 20; ++turn) {
      Switch();
      const std::string name = directory + (os::Chance(0.1) ? "empty/" : std::to_string(os::Below(8)));
      RETURN_IF_ERROR(Toggle(name));
      ASSIGN_OR_RETURN(const meta::Inode changed,
                       Stat(directory, os::Chance(0.1) ? 0700 + static_cast<uint32_t>(turn) : 0));
      versions[os::Now()] = changed.version;
      if (os::Chance(0.05)) os::Sleep(kMaxLag);

      Switch();
      const uint64_t due = std::prev(versions.upper_bound(os::Now() - kMaxLag))->second;
      ASSIGN_OR_RETURN(const meta::Inode seen, Stat(directory));
      if (seen.version < changed.version) os::Count("reached: late times of a shared directory");
      RETURN_IF_ERROR(Expect(seen.mode == changed.mode && seen.nlink == changed.nlink && seen.version >= due,
                             "inode of " + directory));
      const Status found = StatusOnly(Stat(name));
      if (found != Code::kNotFound) RETURN_IF_ERROR(found);
      RETURN_IF_ERROR(Expect(found.ok() == paths_.contains(name), "name " + name));
    }
    return {};
  }

  const std::vector<Mount*> mounts_;
  const std::string root_;
  Mount* current_ = nullptr;
  std::vector<std::string> directories_{"/"};  // Each follows its parent.
  std::set<std::string> paths_;                // As ListTree returns them.
};

class Relay final : public Program {
 public:
  explicit Relay(const std::vector<Mount*>& mounts) : mounts_(mounts) {}

  void Step(Mount&) override {
    constexpr int kMaxRounds = 5;  // This bounds the cost of a run.
    std::vector<Mount*> intact = mounts_;
    std::erase_if(intact, std::mem_fn(&Mount::disturbed));
    if (!intact.empty() && rounds_ < kMaxRounds)
      RelayRound(intact, fmt::format("{}/{}", path, ++rounds_)).Run();
  }
  Status Verify(const View& view) override { return StatusOnly(ListTree(view.mount, view.root + path)); }
  bool runs_on_all_mounts() const override { return false; }

 private:
  const std::vector<Mount*>& mounts_;
  int rounds_ = 0;
};

}  // namespace

Program* NewRelay(const std::vector<Mount*>& mounts) {
  return new Relay(mounts);
}

}  // namespace curvefs::sim
