// The accountant works in a directory with a quota of its own. It compares the directory's usage with a walk
// of the tree, and predicts from that walk which calls the quota must refuse.
#include "common/base/format.h"
#include "test/sim/system/programs.h"

namespace curvefs::sim {
namespace {

class Accountant final : public Program {
 public:
  Accountant(Mount& mount, const std::string& directory) : limited_(directory + "/limited") {
    Must(mount.MakeDirectory(limited_), "create a directory");
    // A cluster spreads directories that are created in a row over its partitions.
    for (uint64_t i = 0; i < directories_; ++i)
      Must(mount.MakeDirectory(fmt::format("{}/{}", limited_, i)), "create a directory");
    const uint64_t inode = Must(mount.InodeNumber(limited_), "find " + limited_);
    Must(mount.Command("quota_set",
                       {{"inode", inode}, {"bytes", kMaxBytes}, {"inodes", directories_ + kMaxFiles}}),
         "set a quota");
  }

  void Step(Mount& mount) override {
    CheckError(mount, [&]() -> Status {
      ASSIGN_OR_RETURN(sizes_, CompareUsage(View::Live(mount)));
      for (uint64_t left = 1 + os::Below(8); left > 0; --left) {
        if (const Status status = ChangeSomething(mount); status != Code::kQuotaExceeded)
          RETURN_IF_ERROR(status);
        if (os::Chance(0.1)) mount.InviteFault();
      }
      return {};
    }());
    may_move_ = !mount.disturbed;
  }

  Status Verify(const View& view) override {
    if (view.live() || view.root.starts_with(".snapshots")) return StatusOnly(Walk(view));
    RETURN_IF_ERROR(StatusOnly(CompareUsage(view)));
    // Clones and forks have no quota.
    if (!view.root.empty() || view.mount.is_tenant || view.mount.is_fork) return {};
    ASSIGN_OR_RETURN(const uint64_t inode, view.mount.InodeNumber(limited_));
    ASSIGN_OR_RETURN(const auto quota, view.mount.Command("quota_get", {{"inode", inode}}));
    if (fs::NumberIn(quota, "bytes") != kMaxBytes)
      os::Abort("wrong quota: " + limited_ + " has lost its limit");
    return {};
  }

  bool runs_on_all_mounts() const override { return false; }
  bool may_move() const override { return may_move_; }

 private:
  using Sizes = std::map<std::string, uint64_t>;  // By the path of a file.
  static constexpr uint64_t kUnit = 5'000, kMaxBytes = 12 * kUnit, kMaxFiles = 4;

  static uint64_t SumOf(const Sizes& sizes) {
    uint64_t sum = 0;
    for (const auto& [file, size] : sizes) sum += size;
    return sum;
  }

  // Copysets that cannot reach each other continue without the usage that they lack.
  bool IsExactOn(const Mount& mount) const {
    return scenario().standalone() || (!mount.disturbed && !(directories_ > 1 && scenario().server_faults()));
  }

  // Attempts are 500 ms apart. A new leader purges no deleted file until its grace period has ended. The
  // session of a dead mount can retain one until it expires.
  static bool IsLastAttempt(int attempt) {
    if (attempt < 8) return false;
    return scenario().standalone() || !(scenario().server_faults() || scenario().mount_faults()) ||
           attempt == 80;
  }

  Result<Sizes> Walk(const View& view) const {
    ASSIGN_OR_RETURN(const std::vector<std::string> paths, ListTree(view.mount, view.root + limited_));
    Sizes sizes;
    for (const std::string& file : paths) {
      if (file.ends_with('/')) continue;
      ASSIGN_OR_RETURN(const meta::Inode inode, view.mount.Stat(view.root + limited_ + file));
      sizes[limited_ + file] = inode.length;
    }
    return sizes;
  }

  // Other copysets, and the end of a deleted file, count within two seconds.
  Result<Sizes> CompareUsage(const View& view) const {
    for (int attempt = 1;; ++attempt, os::Sleep(500ms)) {
      ASSIGN_OR_RETURN(const Sizes sizes, Walk(view));
      std::vector<std::string> counted;
      RETURN_IF_ERROR(view.mount.Call("get the usage of " + limited_, [&](fs::FileSystem& fs) -> Status {
        ASSIGN_OR_RETURN(const InodeId inode, Mount::Resolve(fs, view.root + limited_));
        for (const char* counter : {"curvefs.dir.rbytes", "curvefs.dir.rfiles", "curvefs.dir.rsubdirs"}) {
          ASSIGN_OR_RETURN(counted.emplace_back(), fs.vfs().GetXattr(inode, counter));
        }
        return {};
      }));
      const std::string usage = fmt::format("{}", fmt::join(counted, " ")),
                        walked = fmt::format("{} {} {}", SumOf(sizes), sizes.size(), directories_);
      if (usage == walked) os::Count("checked: directory usage");
      // The final checks and the copies have no root, and no faults.
      if (usage == walked || (!IsExactOn(view.mount) && (view.live() || !view.root.empty()))) return sizes;
      if (IsLastAttempt(attempt)) {
        os::Abort(fmt::format("wrong usage: {}{} counts {} bytes, files and directories, but has {}",
                              view.root, limited_, usage, walked));
      }
    }
  }

  // Runs `call`, which changes the files to `after`. If it `may_exceed` the quota, it need not be refused.
  Status Expect(Mount& mount, const Sizes& after, const std::function<Status()>& call,
                bool may_exceed = false) {
    const bool fits = SumOf(after) <= std::max(SumOf(sizes_), kMaxBytes) &&
                      after.size() <= std::max<uint64_t>(sizes_.size(), kMaxFiles);
    Status status = call();
    // Space that was just freed can still count. The quota of an enclosing directory can refuse anything.
    for (int attempt = 1; fits && status == Code::kQuotaExceeded && !scenario().quotas(); ++attempt) {
      if (mount.disturbed || !IsExactOn(mount)) break;
      if (IsLastAttempt(attempt))
        os::Abort("wrong error: the quota of " + limited_ + " refuses a call that fits");
      os::Sleep(500ms);
      status = call();
    }
    if (!mount.disturbed && IsExactOn(mount)) {
      if (status.ok() && !fits && !may_exceed)
        os::Abort("wrong usage: a call has exceeded the quota of " + limited_);
      os::Count(status.ok() ? "checked: call within a quota" : "checked: refusal by a quota");
    }
    if (status.ok()) sizes_ = after;
    return status;
  }

  Status ChangeSomething(Mount& mount) {
    const auto pick = [&] {
      return fmt::format("{}/{}/{}", limited_, os::Below(directories_), os::Below(8 / directories_));
    };
    const std::string file = pick(), other = pick(), outside = path + "/outside";
    const uint64_t bytes = (1 + os::Below(6)) * kUnit;
    const auto truncate = [&](const std::string& target, uint64_t size) {
      return mount.WithFile(target, O_WRONLY | O_CREAT,
                            [&](const Mount::File& opened) { return mount.Truncate(opened, size); });
    };
    Sizes after = sizes_;
    const uint64_t choice = os::Below(10), size = after[file];
    if (!sizes_.contains(file)) {
      if (choice < 7) return Expect(mount, after, [&] { return truncate(file, 0); });
      RETURN_IF_ERROR(truncate(outside, after[file] = bytes));
      return Expect(mount, after, [&] { return mount.Rename(outside, file); });
    }
    if (choice < 2) {
      after[file] = bytes;
      return Expect(mount, after, [&] { return truncate(file, bytes); });
    }
    if (choice < 7) {
      after[file] += bytes;
      // The writeback cache accepts one write beyond the quota. Only an append is known to extend the file.
      const bool dirties = mount.has_writeback_cache();
      const auto write = [&](const Mount::File& opened) {
        return mount.Write(opened, size, std::string(bytes, 'q'));
      };
      const int flags = O_WRONLY | (dirties || os::Chance(0.5) ? O_APPEND : 0);
      return Expect(
          mount, after, [&] { return mount.WithFile(file, flags, write); },
          /*may_exceed=*/dirties && SumOf(sizes_) < kMaxBytes);
    }
    after.erase(file);
    if (choice == 7) return Expect(mount, after, [&] { return mount.Remove(file); });
    if (choice == 8) return Expect(mount, after, [&] { return mount.Rename(file, outside); });
    after[other] = size;
    return Expect(mount, after, [&] { return mount.Rename(file, other); });
  }

  const std::string limited_;
  const uint64_t directories_ = os::OneOf({1u, 4u});
  Sizes sizes_;
  bool may_move_ = true;
};

}  // namespace

Program* NewAccountant(Mount& mount, const std::string& directory) {
  return new Accountant(mount, directory);
}

}  // namespace curvefs::sim
