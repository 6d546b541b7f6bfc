// A program that imports a bucket while it changes, and exports the result.
#include <fcntl.h>

#include "common/base/format.h"
#include "meta/proto/metaserver.pb.h"
#include "test/sim/system/data_store.h"
#include "test/sim/system/programs.h"

namespace curvefs::sim {
namespace {

Result<fs::ControlFields> RunOnBucket(Mount& mount, const std::string& command, const std::string& prefix,
                                      const std::string& directory) {
  proto::BucketAddress address;
  address.set_url("s3://bucket/" + prefix);
  address.set_endpoint("http://store");
  ASSIGN_OR_RETURN(const uint64_t inode, mount.InodeNumber(directory));
  return mount.Command(command, {{"address", Base64Encode(address.SerializeAsString())}, {"inode", inode}});
}

// Its directory follows a prefix with versions, which snapshots and backups need. A second directory follows
// the same objects without versions.
class Importer final : public Program {
 public:
  Importer(Mount& mount, const std::string& directory) : history_(directory + "/file", FileHistory::kAtomic) {
    ChangeObject("file", "");
    Must(mount.MakeDirectory(kUnversioned), "create a directory");
    Must(RunOnBucket(mount, "import", versioned_, directory), "import a bucket");
  }

  void Step(Mount& mount) override {
    if (mount.is_tenant) return;
    CheckCommand(os::OneOf<std::function<Status()>>({
        [&] { return Refresh(mount); },
        [&] { return Refresh(mount); },
        [&] { return ReadUnversioned(mount); },
        [&] { return CopyUnversioned(mount); },
        [&] { return Export(mount); },
        [&]() -> Status {
          // This includes the files of other programs, while they write them.
          ASSIGN_OR_RETURN(const uint64_t inode, mount.InodeNumber(kWorkDirectory));
          return StatusOnly(mount.Command("import_copy", {{"inode", inode}}));
        },
    })());
  }

  Status Verify(const View& view) override { return history_.Verify(view); }
  bool runs_on_all_mounts() const override { return false; }
  bool may_move() const override { return true; }

 private:
  static constexpr const char* kUnversioned = kUnversionedPrefix;  // Also the name of its directory.

  void ChangeObject(const std::string& key, const std::optional<std::string>& bytes) {
    for (const std::string& prefix : {versioned_, std::string(kUnversioned)})
      SetObject(prefix + "/" + key, bytes);
    if (key == "file") versions_.push_back(*bytes);
  }

  Status Refresh(Mount& mount) {
    history_.Begin(mount, NewCells(os::OneOf({1, 40, 40, 200})));
    ChangeObject("file", EncodeCells(history_.cells(), history_.cell_bytes));
    ChangeObject(os::OneOf({"a", "a/b", "a/c/d", "e/f"}),
                 os::Chance(0.6) ? std::optional<std::string>("data") : std::nullopt);
    ASSIGN_OR_RETURN(const auto result, RunOnBucket(mount, "import", versioned_, path));
    // A request of an earlier command can arrive late, and cause a conflict.
    if (fs::NumberIn(result, "kept") == 0 || scenario().is_calm()) history_.latest().durable = os::Now();
    os::Count("checked: import");
    return {};
  }

  Status ReadUnversioned(Mount& mount) {
    const Result<std::string> bytes = mount.ReadFile(std::string(kUnversioned) + "/file");
    if (bytes && std::ranges::count(versions_, *bytes) == 0)
      os::Abort("wrong data: an imported file mixes versions");
    if (bytes && unversioned_ && *bytes != *unversioned_)
      os::Abort("wrong data: a file has changed without an import");
    if (!bytes && unversioned_ == versions_.back()) CheckError(mount, bytes.error());
    if (!bytes && unversioned_) os::Count("reached: read of a changed object");
    unversioned_.reset();
    ASSIGN_OR_RETURN(const auto result, RunOnBucket(mount, "import", kUnversioned, kUnversioned));
    if (fs::NumberIn(result, "kept") == 0) unversioned_ = versions_.back();
    return {};
  }

  // A copy must outlive the object that it was made from.
  Status CopyUnversioned(Mount& mount) {
    const std::string original = std::string(kUnversioned) + "/file";
    const auto name = [this] { return fmt::format("copy{}", copies_); };
    if (copied_) {
      if (*copied_ == versions_.back()) return {};
      const Result<std::string> bytes = mount.ReadFile(name());
      if (!bytes) return CheckError(mount, bytes.error()), Status();
      if (*bytes != *std::exchange(copied_, std::nullopt))
        os::Abort("wrong data: a copy of an imported file has changed");
      os::Count("checked: copy of an imported file");
      return mount.Remove(name());
    }
    RETURN_IF_ERROR(ReadUnversioned(mount));
    if (!unversioned_) return {};
    ++copies_;
    if (os::Chance(0.5)) {
      ASSIGN_OR_RETURN(const uint64_t source, mount.InodeNumber(original));
      ASSIGN_OR_RETURN(const uint64_t parent, mount.InodeNumber(""));
      RETURN_IF_ERROR(
          StatusOnly(mount.Command("clone", {{"source", source}, {"parent", parent}, {"name", name()}})));
    } else {
      RETURN_IF_ERROR(mount.WithFile(original, O_RDONLY, [&](const Mount::File& from) {
        return mount.WithFile(name(), O_WRONLY | O_CREAT, [&](const Mount::File& to) -> Status {
          RETURN_IF_ERROR(mount.Copy(from, 0, to, 0, unversioned_->size()));
          return mount.Sync(to);
        });
      }));
    }
    copied_ = unversioned_;
    return {};
  }

  Status Export(Mount& mount) {
    ASSIGN_OR_RETURN(const auto result, RunOnBucket(mount, "export", "exported", path));
    if (fs::NumberIn(result, "failed") > 0) return {Code::kIo, "the export is incomplete"};
    if (history_.latest().durable == os::kNever) return {};
    if (FindObject("exported/file") != versions_.back())
      os::Abort("wrong data: an export lacks the latest version");
    os::Count("checked: export");
    return {};
  }

  const std::string versioned_ = std::string(kVersionedPrefix) + "followed";
  FileHistory history_;
  std::vector<std::string> versions_;
  std::optional<std::string> unversioned_;  // What the second directory has, if that is known.
  std::optional<std::string> copied_;       // What the latest copy has.
  int copies_ = 0;
};

}  // namespace

Program* NewImporter(Mount& mount, const std::string& directory) {
  return new Importer(mount, directory);
}

void ImportFile(Mount& mount, FileHistory* history) {
  const std::string prefix = kVersionedPrefix + history->path;
  const size_t slash = history->path.rfind('/');
  history->Begin(mount, NewCells(1 + os::Below(60)));
  SetObject(prefix + history->path.substr(slash), EncodeCells(history->cells(), history->cell_bytes));
  Must(RunOnBucket(mount, "import", prefix, history->path.substr(0, slash)), "import a file");
  history->latest().durable = os::Now();
}

}  // namespace curvefs::sim
