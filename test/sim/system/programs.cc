#include "test/sim/system/programs.h"

#include <dirent.h>

#include <algorithm>
#include <ranges>

#include "common/base/format.h"
#include "test/sim/system/racer.h"

namespace curvefs::sim {
namespace {

constexpr size_t kMaxCells = 96;

// With many, most programs have one to themselves, and get delegations.
uint64_t CountSubdirectories() {
  return scenario().Choose("subdirectories", {2, 12});
}

std::string RandomDirectory() {
  return fmt::format("{}/{}", kWorkDirectory, os::Below(CountSubdirectories()));
}

std::string ParentOf(const std::string& path) {
  return path.substr(0, path.rfind('/'));
}

size_t RandomCellCount() {
  return 1 + os::Below(os::OneOf<size_t>({2, 8, kMaxCells}));
}

// Writes through a mapping if `flags` allow one.
void WriteAndRecord(Mount& mount, const std::string& path, int flags, uint64_t offset,
                    const std::string& data, Change* change) {
  const Status status = mount.WithFile(path, flags, [&](const Mount::File& file) -> Status {
    RETURN_IF_ERROR(flags == O_RDWR ? mount.Store(file, offset, data) : mount.Write(file, offset, data));
    change->acknowledged = os::Now();
    if (flags == O_RDWR) MaybePause(mount);
    if (os::Chance(0.8)) return {};
    MaybePause(mount);
    RETURN_IF_ERROR(mount.Sync(file));
    change->durable = os::Now();
    return {};
  });
  CheckError(mount, status);
  if (status.ok()) change->closed = os::Now();
}

// Modifies a file in place. After an error, it writes the file again from the start.
class Editor final : public Program {
 public:
  // If it `only_extends` the file, each change is at its end.
  Editor(Mount& mount, const std::string& file, bool only_extends)
      : history_(file, only_extends ? FileHistory::kGrowing : FileHistory::kMixed),
        only_extends_(only_extends) {
    changes_in_place = true;
    if (scenario().Enables("imports", 3)) ImportFile(mount, &history_);
  }

  void Step(Mount& mount) override {
    if (std::exchange(generation_, mount.generation()) != generation_ && !synced_) failed_ = true;
    const bool restart =
        failed_ || os::Chance(0.1) || (only_extends_ && history_.cells().size() >= kMaxCells);
    synced_ = false;
    if (restart) history_.Begin(mount, {});
    Status status =
        mount.WithFile(path, O_RDWR | (restart ? O_TRUNC : 0), [&](const Mount::File& file) -> Status {
          if (file.generation != generation_) return Code::kIo;
          if (restart) MaybePause(mount);
          for (uint64_t left = os::Below(6); left > 0; --left, MaybePause(mount)) {
            RETURN_IF_ERROR(only_extends_ ? Extend(mount, file) : Edit(mount, file));
            history_.latest().acknowledged = os::Now();
          }
          return os::Chance(0.7) ? Status() : Sync(mount, file);
        });
    if (status.ok()) history_.latest().closed = std::min(history_.latest().closed, os::Now());
    if (status.ok() && !synced_ && os::Chance(0.2)) {
      MaybePause(mount);
      status = mount.WithFile(path, O_RDONLY, [&](const Mount::File& file) { return Sync(mount, file); });
    }
    CheckError(mount, status);
    failed_ = !status.ok();
  }

  Status Verify(const View& view) override { return history_.Verify(view); }
  bool runs_on_all_mounts() const override { return false; }
  bool may_move() const override { return synced_; }

 private:
  Status Sync(Mount& mount, const Mount::File& file) {
    if (file.generation != generation_) return Code::kIo;
    const Status status = mount.Sync(file);
    // After a failure too, another mount may take over, because old data never overtakes new data.
    synced_ = status.ok() || file.generation == mount.generation();
    if (status.ok()) history_.latest().durable = std::min(history_.latest().durable, os::Now());
    return status;
  }

  Status Edit(Mount& mount, const Mount::File& file) {
    const size_t unit = history_.cell_bytes;
    Cells cells = history_.cells();
    const size_t size = cells.size(),
                 at = os::Chance(0.3) ? size % kMaxCells : os::Below(std::min(size + 4, kMaxCells));
    const size_t count = std::min(RandomCellCount(), kMaxCells - at);
    const auto begin_version = [&](const Cells& data) {
      cells.resize(std::max(size, at + count));
      std::ranges::copy(data, &cells[at]);
      history_.Begin(mount, cells);
    };
    if (os::Chance(0.1)) {
      cells.resize(at);
      const os::Time previous = history_.latest().begun;
      history_.Begin(mount, cells);
      // Unlike a write, a truncation can succeed after a loss, and retains what is left of the earlier
      // version.
      if (mount.disturbed && at > 0) history_.latest().begun = previous;
      return mount.Truncate(file, at * unit);
    }
    if (os::Chance(0.1)) {
      begin_version(Cells(count));
      return mount.Fallocate(
          file, at + count <= size ? FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE : FALLOC_FL_ZERO_RANGE,
          at * unit, count * unit);
    }
    if (count <= std::min(at, size) && os::Chance(0.1)) {
      begin_version(Cells(cells.data(), cells.data() + count));
      return mount.Copy(file, 0, file, at * unit, count * unit);
    }
    const Cells data = NewCells(count);
    begin_version(data);
    return mount.Write(file, at * unit, EncodeCells(data, unit));
  }

  Status Extend(Mount& mount, const Mount::File& file) {
    const bool writes = os::Chance(0.6);
    const Cells added = writes ? NewCells(1 + os::Below(8)) : Cells(1 + os::Below(2));
    Cells cells = history_.cells();
    const uint64_t end = cells.size() * history_.cell_bytes, bytes = added.size() * history_.cell_bytes;
    cells.insert(cells.end(), added.begin(), added.end());
    history_.Begin(mount, cells);
    if (writes) return mount.Write(file, end, EncodeCells(added, history_.cell_bytes));
    return os::Chance(0.7) ? mount.Truncate(file, end + bytes)
                           : mount.Fallocate(file, /*mode=*/0, end, bytes);
  }

  FileHistory history_;
  const bool only_extends_;
  uint64_t generation_ = 0;
  bool failed_ = false, synced_ = true;
};

// Writes a new file, and renames it over the old one.
class Publisher final : public Program {
 public:
  explicit Publisher(const std::string& file) : history_(file, FileHistory::kAtomic) {}

  void Step(Mount& mount) override {
    const std::string temporary =
        fmt::format("{}/{}.{}", os::Chance(0.9) ? ParentOf(path) : RandomDirectory(), name, ++attempts_);
    synced_ = false;
    const Status status = Publish(mount, temporary);
    CheckError(mount, status);
    if (!status.ok()) (void)mount.Remove(temporary);
  }

  Status Verify(const View& view) override { return history_.Verify(view); }
  bool runs_on_all_mounts() const override { return false; }
  bool may_move() const override { return synced_; }

 private:
  // Fills `file` with objects that it shares with a deleted file, possibly of another partition.
  Status WriteThroughCopy(Mount& mount, const Mount::File& file, const std::string& data) {
    const std::string original = fmt::format("{}/{}.{}.original", RandomDirectory(), name, attempts_);
    const Status copied =
        mount.WithFile(original, O_RDWR | O_CREAT, [&](const Mount::File& source) -> Status {
          RETURN_IF_ERROR(mount.Write(source, 0, data));
          return mount.Copy(source, 0, file, 0, data.size());
        });
    (void)mount.Remove(original);
    return copied;
  }

  Status WriteNewFile(Mount& mount, const std::string& temporary, const std::string& data) {
    const size_t split = os::Below(data.size());
    const bool reopens = os::Chance(0.3);
    const uint64_t generation = mount.generation();
    const auto finish = [&](const Mount::File& file) -> Status {
      MaybePause(mount);
      RETURN_IF_ERROR(mount.Write(file, split, data.substr(split)));
      return os::Chance(0.2) ? mount.Sync(file) : Status();
    };
    RETURN_IF_ERROR(mount.WithFile(temporary, O_WRONLY | O_CREAT, [&](const Mount::File& file) -> Status {
      if (split > 0)
        RETURN_IF_ERROR(os::Chance(0.15) ? WriteThroughCopy(mount, file, data.substr(0, split))
                                         : mount.Write(file, 0, data.substr(0, split)));
      return reopens ? Status() : finish(file);
    }));
    MaybePause(mount);
    if (!reopens) return {};
    // Like the second of two redirections in a shell, this creates the file if it has been lost.
    RETURN_IF_ERROR(mount.WithFile(temporary, O_WRONLY | O_CREAT, finish));
    if (!mount.disturbed) return {};
    ASSIGN_OR_RETURN(const std::string written, mount.ReadFile(temporary));
    if (generation == mount.generation() && split > 4 && written.size() > split &&
        written.starts_with(std::string(4, '\0')))
      os::Abort("wrong data: a write has built on the lost start of " + temporary);
    return {};
  }

  // Calls `rename` while the data may still be in the kernel's pages.
  static Status RenameOpenFile(Mount& mount, const std::string& temporary, const std::string& data,
                               const std::function<Status()>& rename) {
    return mount.WithFile(temporary, O_RDWR | O_CREAT, [&](const Mount::File& file) -> Status {
      const bool maps = os::Chance(0.5);
      if (maps) RETURN_IF_ERROR(mount.Truncate(file, data.size()));
      RETURN_IF_ERROR(maps ? mount.Store(file, 0, data) : mount.Write(file, 0, data));
      MaybePause(mount);
      RETURN_IF_ERROR(rename());
      MaybePause(mount);
      return {};
    });
  }

  Status Publish(Mount& mount, const std::string& temporary) {
    const Cells cells = NewCells(RandomCellCount());
    const std::string data = EncodeCells(cells, history_.cell_bytes);
    const uint64_t generation = mount.generation();
    const bool exchanges = os::Chance(0.15);
    const auto rename = [&]() -> Status {
      // A real program would not have survived a power failure.
      mount.AwaitProcess();
      if (generation != mount.generation()) return Code::kIo;
      history_.Begin(mount, cells);
      RETURN_IF_ERROR(exchanges ? mount.Rename(path, temporary, meta::RenameKind::kExchange)
                                : mount.Rename(temporary, path));
      history_.latest().acknowledged = history_.latest().closed = os::Now();
      return {};
    };
    if (os::Chance(0.2)) {
      RETURN_IF_ERROR(RenameOpenFile(mount, temporary, data, rename));
    } else {
      const bool links = os::Chance(0.1);
      const std::string file = temporary + (links ? ".link" : "");
      RETURN_IF_ERROR(WriteNewFile(mount, file, data));
      if (links) RETURN_IF_ERROR(mount.Link(file, temporary));
      if (links) RETURN_IF_ERROR(mount.Remove(file));
      RETURN_IF_ERROR(rename());
    }
    if (exchanges) RETURN_IF_ERROR(mount.Remove(temporary));
    if (os::Chance(0.7)) return {};
    MaybePause(mount);
    // Another program could otherwise receive the report of a loss in the directory.
    RETURN_IF_ERROR(
        mount.WithFile(path, O_RDONLY, [&](const Mount::File& opened) { return mount.Sync(opened); }));
    if (os::Chance(0.5)) RETURN_IF_ERROR(mount.SyncDirectory(ParentOf(path)));
    synced_ = generation == mount.generation();
    if (synced_) history_.latest().durable = std::min(history_.latest().durable, os::Now());
    return {};
  }

  FileHistory history_;
  uint64_t attempts_ = 0;
  bool synced_ = true;
};

// Appends records to a shared log.
class Appender final : public Program {
 public:
  Appender() { changes_in_place = true; }

  void Step(Mount& mount) override {
    if (records_.size() > kMaxRecords) return;
    std::vector<Change*> written;
    const Status status = mount.WithFile(path, O_WRONLY | O_APPEND, [&](const Mount::File& file) -> Status {
      for (const uint32_t stamp : NewCells(os::OneOf({1, 1, 1, 2, 3, 20}))) {
        written.push_back(&(records_[stamp] = {&mount}));
        os::Trace(fmt::format("appends record {} to {}", stamp, path));
        RETURN_IF_ERROR(mount.Write(file, 0, EncodeCells({stamp}, record_bytes_)));
      }
      MaybePause(mount);
      if (os::Chance(0.6)) return {};
      RETURN_IF_ERROR(mount.Sync(file));
      for (Change* record : written) record->durable = os::Now();
      return {};
    });
    CheckError(mount, status);
    for (Change* record : written)
      record->acknowledged = record->closed = status.ok() ? os::Now() : os::kNever;
  }

  Status Verify(const View& view) override {
    ASSIGN_OR_RETURN(const std::string bytes, view.ReadFile(path));
    const auto fail = [&](std::string_view problem, uint32_t stamp) {
      os::Abort(fmt::format("wrong log: {}{} on {} {} record {}", view.root, path, view.mount.machine.name,
                            problem, stamp));
    };
    std::set<uint32_t> found;
    for (const uint32_t stamp : DecodeCells(path, bytes, record_bytes_)) {
      if (stamp == 0 && CachedFile::zeros_may_replace_data) continue;
      if (!records_.contains(stamp) || records_[stamp].begun > view.end) fail("has the unknown", stamp);
      if (!found.insert(stamp).second) fail("repeats", stamp);
    }
    for (const auto& [stamp, record] : records_) {
      if (record.IsRequiredIn(view) && !found.contains(stamp)) fail("lacks", stamp);
    }
    return {};
  }

 private:
  static constexpr size_t kMaxRecords = 900;
  const size_t record_bytes_ = os::OneOf({16, 128, 1024});
  std::map<uint32_t, Change> records_;  // By stamp.
};

// Lets each mount overwrite its own cell of a shared file, without a lock.
class Sharer final : public Program {
 public:
  Sharer(Mount& mount, const std::string& file) {
    changes_in_place = true;
    // A mapping cannot extend the file.
    const auto allocate = [&](const Mount::File& opened) {
      return mount.Truncate(opened, (kMaxMounts * stride_) * cell_bytes_);
    };
    if (maps_) Must(mount.WithFile(file, O_WRONLY | O_CREAT, allocate), "allocate " + file);
  }

  void Step(Mount& mount) override {
    Slot& slot = slots_.try_emplace(&mount, slots_.size() * stride_).first->second;
    const Cells stamp = NewCells(1);
    Change& change = slot.writes[stamp[0]] = {&mount};
    os::Trace(fmt::format("writes stamp {} to {}", stamp[0], path));
    const bool maps = maps_ && os::Chance(0.7);
    mount.shared_mappings += maps;
    WriteAndRecord(mount, path, maps ? O_RDWR : O_WRONLY, slot.cell * cell_bytes_,
                   EncodeCells(stamp, cell_bytes_), &change);
    mount.shared_mappings -= maps;
  }

  Status Verify(const View& view) override {
    ASSIGN_OR_RETURN(const std::string bytes, view.ReadFile(path));
    const Cells cells = DecodeCells(path, bytes, cell_bytes_);
    for (const auto& [mount, slot] : slots_) {
      const uint32_t stamp = slot.cell < cells.size() ? cells[slot.cell] : 0;
      const auto missed = std::find_if(slot.writes.upper_bound(stamp), slot.writes.end(),
                                       [&](const auto& write) { return write.second.IsRequiredIn(view); });
      if (missed != slot.writes.end() || (stamp != 0 && !slot.writes.contains(stamp)))
        os::Abort(fmt::format("wrong cell: {} reads stamp {} from the cell of {} in {}{}",
                              view.mount.machine.name, stamp, mount->machine.name, view.root, path));
    }
    return {};
  }

 private:
  struct Slot {
    size_t cell = 0;
    std::map<uint32_t, Change> writes{};  // By stamp.
  };
  static constexpr size_t kMaxMounts = 4;
  const bool maps_ = scenario().kernel_caches() && scenario().Choose("shared_mappings", {0, 1, 1}) != 0;
  const size_t cell_bytes_ = os::OneOf({8, 1024, 4096}), stride_ = os::OneOf({1, 1, 40});
  std::map<const Mount*, Slot> slots_;
};

// Changes the mode and the owner of a directory, or of a file that it is writing.
class Chowner final : public Program {
 public:
  Chowner(Mount& mount, const std::string& target, bool is_directory)
      : mode_(target + " (mode)", FileHistory::kAtomic),
        owner_(target + " (owner)", FileHistory::kAtomic),
        is_directory_(is_directory) {
    const meta::Inode inode = Must(mount.Stat(target), "find " + target);
    mode_.Begin(mount, {inode.mode & 07777});
    owner_.Begin(mount, {inode.uid, inode.gid});
    mode_.latest().durable = owner_.latest().durable = os::Now();
  }

  void Step(Mount& mount) override {
    synced_ = false;
    CheckError(
        mount,
        mount.WithFile(path, is_directory_ ? O_DIRECTORY : O_WRONLY, [&](const Mount::File& file) -> Status {
          const os::Time begin = os::Now();
          for (uint64_t left = 1 + os::Below(3); left > 0; --left, MaybePause(mount)) {
            if (!is_directory_ && os::Chance(0.5))
              RETURN_IF_ERROR(mount.Write(file, 0, EncodeCells(NewCells(1), os::OneOf({8, 8192}))));
            RETURN_IF_ERROR(ChangeAttributes(mount, file));
          }
          if (os::Chance(0.6)) return {};
          RETURN_IF_ERROR(mount.Sync(file));
          synced_ = true;
          for (Change* change : {&mode_.latest(), &owner_.latest()}) {
            if (change->begun >= begin) change->durable = std::min(change->durable, os::Now());
          }
          return {};
        }));
  }

  Status Verify(const View& view) override {
    ASSIGN_OR_RETURN(const meta::Inode inode, view.mount.Stat(view.root + path));
    mode_.Check(view, {inode.mode & 07777});
    owner_.Check(view, {inode.uid, inode.gid});
    os::Count("checked: mode and owner");
    return {};
  }
  bool runs_on_all_mounts() const override { return false; }
  bool may_move() const override { return synced_; }

 private:
  Status ChangeAttributes(Mount& mount, const Mount::File& file) {
    using Set = vfs::SetAttr;
    const bool chmods = os::Chance(0.5);
    ++changes_;
    const Set change{.what = chmods ? Set::kMode : Set::kUid | Set::kGid,
                     .mode = changes_ % 01000,
                     .uid = 2'000 + changes_,
                     .gid = 3'000 + changes_};
    FileHistory& history = chmods ? mode_ : owner_;
    history.Begin(mount, chmods ? Cells{change.mode} : Cells{change.uid, change.gid});
    RETURN_IF_ERROR(mount.SetAttributes(file, change));
    // Unlike data, the change is visible on all mounts at once.
    history.latest().acknowledged = history.latest().closed = os::Now();
    return {};
  }

  FileHistory mode_, owner_;
  const bool is_directory_;
  uint32_t changes_ = 0;
  bool synced_ = true;
};

// Creates many small files in a directory of its own, and deletes most of them again.
class Unpacker final : public Program {
 public:
  void Step(Mount& mount) override {
    for (uint64_t left = 1 + os::Below(6); left > 0; --left) {
      const uint32_t stamp = NewCells(1)[0];
      File& file = files_[stamp] = {.written = {&mount}};
      if (os::Chance(0.05)) {
        CheckError(mount, WriteAndLink(mount, stamp));
      } else {
        WriteAndRecord(mount, PathOf(stamp), O_WRONLY | O_CREAT | O_EXCL, 0, ContentOf(stamp), &file.written);
      }
      existing_.push_back(stamp);
    }
    while (existing_.size() > 10) {
      std::swap(existing_[os::Below(existing_.size())], existing_.back());
      Change& removal = files_[existing_.back()].removed.emplace(&mount);
      const Status status = mount.Remove(PathOf(existing_.back()));
      CheckError(mount, status, {Code::kNotFound});
      if (status.ok()) removal.acknowledged = removal.closed = os::Now();
      existing_.pop_back();
    }
  }

  Status Verify(const View& view) override {
    ASSIGN_OR_RETURN(const Mount::Entries entries, view.mount.List(view.root + path));
    for (const auto& [stamp, file] : files_) {
      const auto fail = [&](std::string_view problem) {
        os::Abort(fmt::format("wrong file: on {}, {}{} {}", view.mount.machine.name, view.root, PathOf(stamp),
                              problem));
      };
      const bool listed = entries.contains(std::to_string(stamp));
      if (listed && file.removed && file.removed->IsRequiredIn(view)) fail("exists after its deletion");
      if (file.removed && file.removed->begun <= view.end) continue;
      if (!listed && file.written.IsRequiredIn(view)) fail("is missing");
      if (!listed || (view.live() && os::Chance(0.7))) continue;
      ASSIGN_OR_RETURN(const std::string bytes, view.mount.ReadFile(view.root + PathOf(stamp)));
      const bool is_unwritten = bytes.empty() || (CachedFile::zeros_may_replace_data &&
                                                  bytes == std::string(ContentOf(stamp).size(), '\0'));
      if (bytes != ContentOf(stamp) && (!is_unwritten || file.written.IsRequiredIn(view)))
        fail(bytes.empty() ? "is empty" : "has wrong data");
    }
    return {};
  }

  bool runs_on_all_mounts() const override { return false; }

 private:
  struct File {
    Change written;
    std::optional<Change> removed{};
  };
  // The data of an O_TMPFILE file is visible as soon as it has a name.
  Status WriteAndLink(Mount& mount, uint32_t stamp) {
    Change& written = files_[stamp].written;
    RETURN_IF_ERROR(mount.WithFile(path, O_TMPFILE | O_WRONLY, [&](const Mount::File& file) -> Status {
      RETURN_IF_ERROR(mount.Write(file, 0, ContentOf(stamp)));
      RETURN_IF_ERROR(mount.Link(file, PathOf(stamp)));
      written.acknowledged = os::Now();
      if (!mount.has_writeback_cache()) written.closed = os::Now();  // A snapshot lacks the dirty pages.
      os::Sleep(os::Between(50ms, 1s));
      return {};
    }));
    written.closed = std::min(written.closed, os::Now());
    return {};
  }
  std::string PathOf(uint32_t stamp) const { return fmt::format("{}/{}", path, stamp); }
  static std::string ContentOf(uint32_t stamp) { return EncodeCells({stamp}, size_t{512} << stamp % 8); }

  std::map<uint32_t, File> files_;  // By stamp.
  std::vector<uint32_t> existing_;
};

// Deletes a synced tree, and restores it from the trash.
class Undeleter final : public Program {
 public:
  void Step(Mount& mount) override {
    if (mount.is_tenant) return;
    const std::string tree = fmt::format("{}/{}", path, ++trees_);
    CheckError(mount, DeleteAndRestore(mount, tree));
    CheckError(mount, RemoveTree(mount, tree), {Code::kNotFound});
    if (os::Chance(0.2)) CheckError(mount, StatusOnly(mount.Command("trash_empty", Argument(path))));
    os::Sleep(1s);
  }

  Status Verify(const View& view) override { return StatusOnly(view.mount.List(view.root + path)); }
  bool runs_on_all_mounts() const override { return false; }
  bool may_move() const override { return true; }

 private:
  static fs::ControlFields Argument(const std::string& tree) { return {{"path", Base64Encode("/" + tree)}}; }

  static Status DeleteAndRestore(Mount& mount, const std::string& tree) {
    const vfs::SetAttr attributes{
        .what = vfs::SetAttr::kMode | vfs::SetAttr::kGid, .mode = 0640, .gid = 3'000};
    std::map<std::string, std::string> files;
    for (const std::string& directory : {tree, tree + "/inner"}) {
      RETURN_IF_ERROR(mount.MakeDirectory(directory));
      const std::string& data = files[directory + "/file"] = EncodeCells(NewCells(RandomCellCount()), 512);
      RETURN_IF_ERROR(
          mount.WithFile(directory + "/file", O_WRONLY | O_CREAT, [&](const Mount::File& file) -> Status {
            RETURN_IF_ERROR(mount.Write(file, 0, data));
            RETURN_IF_ERROR(mount.SetAttributes(file, attributes));
            return mount.Sync(file);
          }));
    }
    const std::string journal = tree + "/journal";
    const auto use_journal = [&](bool lists) -> Status {
      RETURN_IF_ERROR(
          mount.WithFile(journal, O_WRONLY | O_CREAT, [](const Mount::File&) { return Status(); }));
      if (lists) RETURN_IF_ERROR(StatusOnly(mount.List(tree)));
      return mount.Remove(journal);
    };
    if (os::Chance(0.3)) RETURN_IF_ERROR(mount.Link(tree + "/file", tree + ".link"));
    const os::Time begin = os::Now();
    const os::Process* process = &mount.process();
    RETURN_IF_ERROR(use_journal(/*lists=*/os::Chance(0.5)));
    RETURN_IF_ERROR(RemoveTree(mount, tree));
    MaybePause(mount);
    const Status restored = StatusOnly(mount.Command("trash_restore", Argument(tree)));
    // Otherwise entries can expire, or the removal can be split into several.
    const auto is_exact = [&] {
      return !scenario().quotas() && !scenario().accountant() && !mount.disturbed &&
             os::Now() - begin < 19s && process == &mount.process();
    };
    const bool complete = is_exact();
    if (complete) RETURN_IF_ERROR(restored);
    if (complete && os::Chance(0.5)) {
      RETURN_IF_ERROR(use_journal(/*lists=*/false));
      (void)mount.Command("trash_restore", Argument(tree));
    }
    if (mount.ReadFile(journal) && is_exact())
      os::Abort("wrong restore: the stale journal " + journal + " is back");
    for (const auto& [file, data] : files) {
      const Result<std::string> bytes = mount.ReadFile(file);
      if (bytes && *bytes != data) os::Abort("wrong data: the trash has changed " + file);
      if (complete) RETURN_IF_ERROR(StatusOnly(bytes));
      const Result<meta::Inode> inode = mount.Stat(file);
      if (inode && ((inode->mode & 07777) != attributes.mode || inode->gid != attributes.gid))
        os::Abort("wrong restore: the trash has changed the mode or the group of " + file);
    }
    os::Count("checked: restore from the trash");
    return {};
  }

  uint64_t trees_ = 0;
};

// Increments a shared counter under a lock.
class Counter final : public Program {
 public:
  Counter() { changes_in_place = true; }

  void Step(Mount& mount) override {
    CheckError(mount,
               mount.WithFile(path, O_RDWR, [&](const Mount::File& file) { return Increment(mount, file); }),
               {Code::kWouldBlock});
  }

  Status Verify(const View& view) override {
    ASSIGN_OR_RETURN(const std::string bytes, view.ReadFile(path));
    // A mount that has lost its lock may still see its own write.
    if (view.live() && view.mount.disturbed) return {};
    const auto next = durable_.upper_bound(ValueOf(bytes));
    if (next != durable_.end() && next->second <= view.begin)
      os::Abort(fmt::format("wrong counter: {}{} is {} after it was {}", view.root, path, ValueOf(bytes),
                            next->first));
    return {};
  }

 private:
  Status Increment(Mount& mount, const Mount::File& file) {
    const bool converts = kind_ == meta::LockKind::kRange && os::Chance(0.5);
    RETURN_IF_ERROR(SetLock(mount, file, converts ? meta::LockType::kRead : meta::LockType::kWrite));
    ASSIGN_OR_RETURN(const std::string bytes, mount.Read(file));
    const uint32_t value = ValueOf(bytes) + 1;
    if (os::Chance(0.7)) mount.InviteFault();
    if (converts) RETURN_IF_ERROR(SetLock(mount, file, meta::LockType::kWrite));
    os::Trace(fmt::format("sets {} to {}", path, value));
    RETURN_IF_ERROR(mount.Write(file, 0, EncodeCells({value}, value_bytes_)));
    MaybePause(mount);
    RETURN_IF_ERROR(mount.Sync(file));
    if (!durable_.emplace(value, os::Now()).second)
      os::Abort(fmt::format("wrong counter: two holders of the lock have set {} to {}", path, value));
    return os::Chance(0.5) ? SetLock(mount, file, meta::LockType::kUnlock) : Status();
  }

  uint32_t ValueOf(const std::string& bytes) const {
    return bytes.empty() ? 0 : DecodeCells(path, bytes, value_bytes_)[0];
  }

  Status SetLock(Mount& mount, const Mount::File& file, meta::LockType type) const {
    return mount.Call(
        type == meta::LockType::kUnlock ? "unlock"
        : type == meta::LockType::kRead ? "lock for reading"
                                        : "lock",
        file, [&](vfs::Vfs& vfs) {
          return vfs.SetLock(
              file.inode, file.handle,
              {.kind = kind_, .type = type, .owner = file.handle, .last = INT64_MAX, .handle = file.handle});
        });
  }

  const meta::LockKind kind_ =
      os::OneOf({meta::LockKind::kRange, meta::LockKind::kRange, meta::LockKind::kWhole});
  const size_t value_bytes_ = os::OneOf({8, 4096});
  std::map<uint32_t, os::Time> durable_;  // By value.
};

// Moves a fixed set of directories into each other, and creates and removes other entries in them.
class Mover final : public Program {
 public:
  static constexpr size_t kDirectories = 6;

  void Step(Mount& mount) override {
    CheckError(mount, Mutate(mount),
               {Code::kNotFound, Code::kStale, Code::kExists, Code::kLoop, Code::kInvalid, Code::kBusy});
  }

  Status Verify(const View& view) override {
    ASSIGN_OR_RETURN(const std::vector<std::string> paths, ListTree(view.mount, view.root + path));
    if (view.live()) return {};  // The walk is not atomic.
    for (size_t i = 0; i < kDirectories; ++i) {
      if (std::ranges::count_if(
              paths, [&](const auto& found) { return found.ends_with(fmt::format("d{}/", i)); }) != 1)
        os::Abort(fmt::format("wrong tree: {}{} has {}", view.root, path, fmt::join(paths, " ")));
    }
    return {};
  }

 private:
  Result<std::string> PickDirectory(Mount& mount) const {
    std::string directory = path;
    while (os::Chance(0.7)) {
      ASSIGN_OR_RETURN(Mount::Entries entries, mount.List(directory));
      std::erase_if(entries, [](const auto& entry) { return !entry.first.starts_with('d'); });
      if (entries.empty()) break;
      directory += "/" + std::next(entries.begin(), static_cast<ptrdiff_t>(os::Below(entries.size())))->first;
    }
    return directory;
  }

  Status Mutate(Mount& mount) const {
    ASSIGN_OR_RETURN(const std::string from, PickDirectory(mount));
    ASSIGN_OR_RETURN(const std::string to, PickDirectory(mount));
    const std::string file = from + os::OneOf({"/a", "/b"}), other = to + os::OneOf({"/a", "/b"});
    const auto write = [&](const Mount::File& opened) -> Status {
      MaybePause(mount);
      RETURN_IF_ERROR(mount.Write(opened, 0, EncodeCells(NewCells(RandomCellCount()), 256)));
      return mount.Call("setxattr", opened, [&](vfs::Vfs& vfs) {
        return vfs.SetXattr({}, opened.inode, "user.path", file, false, false, false);
      });
    };
    return os::OneOf<std::function<Status()>>({
        [&] { return from == path ? Status() : mount.Rename(from, to + from.substr(from.rfind('/'))); },
        [&] { return mount.WithFile(file, O_WRONLY | O_CREAT, write); },
        [&] { return mount.Rename(file, other); },
        [&] { return mount.Link(file, other); },
        [&] { return mount.Remove(file); },
        [&] {
          return mount.Remove(from + "/empty", /*directory=*/true).ok()
                     ? Status()
                     : mount.MakeDirectory(from + "/empty");
        },
    })();
  }
};

}  // namespace

void MaybePause(Mount& mount) {
  if (os::Chance(0.3)) mount.InviteFault();
  if (os::Chance(0.1)) os::Sleep(os::Between(1ms, 3s));
  // This is long enough for a batch to be committed, and short enough for the mount to keep its delegations.
  if (scenario().faults_await_queue() && os::Chance(0.2)) os::Sleep(os::Between(40ms, 150ms));
}

Programs CreatePrograms(const std::vector<Mount*>& mounts) {
  Mount& mount = *mounts.front();
  const auto make_directory = [&](const std::string& path) {
    Must(mount.MakeDirectory(path), "create " + path);
  };
  const auto make_file = [&](const std::string& path) {
    Must(mount.WithFile(path, O_WRONLY | O_CREAT, [](const Mount::File&) { return Status(); }),
         "create " + path);
  };
  make_directory(kWorkDirectory);
  for (uint64_t i = 0; i < CountSubdirectories(); ++i)
    make_directory(fmt::format("{}/{}", kWorkDirectory, i));
  Programs programs;
  const auto add = [&](const std::string& kind, std::initializer_list<int64_t> counts,
                       const std::function<Program*(const std::string&)>& make) {
    for (int64_t i = 0; i < scenario().Choose(kind + "s", counts); ++i) {
      const std::string name = kind + std::to_string(i), path = RandomDirectory() + "/" + name;
      programs.emplace_back(make(path))->name = name;
      programs.back()->path = path;
    }
  };
  add("editor", {0, 1, 3},
      [&](const std::string& path) { return new Editor(mount, path, /*only_extends=*/false); });
  add("extender", {0, 1},
      [&](const std::string& path) { return new Editor(mount, path, /*only_extends=*/true); });
  add("publisher", {1, 1, 3}, [](const std::string& path) { return new Publisher(path); });
  add("appender", {0, 0, 1}, [](const std::string&) { return new Appender; });
  add("sharer", {0, 0, 1}, [&](const std::string& path) { return new Sharer(mount, path); });
  // The kernel implements the locks of a standalone file system.
  if (!scenario().standalone()) add("counter", {0, 1}, [](const std::string&) { return new Counter; });
  for (const auto& program : programs) {
    make_file(program->path);
    program->has_one_file = true;
  }
  add("releaser", {0, 1}, [&](const std::string& path) {
    make_directory(path);
    return NewReleaser(mount, path);
  });
  add("chowner", {0, 0, 1}, [&](const std::string& path) {
    const bool is_directory = os::Chance(0.3);
    is_directory ? make_directory(path) : make_file(path);
    return new Chowner(mount, path, is_directory);
  });
  if (scenario().accountant()) {
    add("accountant", {1}, [&](const std::string& path) {
      make_directory(path);
      return NewAccountant(mount, path);
    });
  }
  if (scenario().trash() > 0s)
    add("undeleter", {0, 1}, [&](const std::string& path) {
      make_directory(path);
      return new Undeleter;
    });
  add("tinkerer", {0, 0, 1}, [&](const std::string& path) {
    make_directory(path);
    return NewTinkerer();
  });
  if (scenario().Enables("imports", 3)) {
    add("importer", {0, 1, 1}, [&](const std::string& path) {
      make_directory(path);
      return NewImporter(mount, path);
    });
  }
  add("unpacker", {0, 1}, [&](const std::string& path) {
    make_directory(path);
    return new Unpacker;
  });
  add("mover", {0, 0, 1}, [&](const std::string& path) {
    make_directory(path);
    for (size_t i = 0; i < Mover::kDirectories; ++i) make_directory(fmt::format("{}/d{}", path, i));
    return new Mover;
  });
  add("relay", {0, 0, 1}, [&](const std::string& path) {
    make_directory(path);
    return NewRelay(mounts);
  });
  add("racer", {0, 0, 1}, [&](const std::string& path) {
    make_directory(path);
    return CreateRacer(mount, path).release();
  });
  Must(mount.SyncAll(), "sync the first files");
  return programs;
}

void ReadFiles(Program& program, Mount& mount) {
  const Status status = program.Verify(View::Live(mount));
  if (status != Code::kNotFound || program.has_one_file) CheckError(mount, status, {Code::kStale});
}

Result<std::vector<std::string>> ListTree(Mount& mount, const std::string& root) {
  std::vector<std::string> paths{"/"};
  for (size_t i = 0; i < paths.size(); ++i) {
    if (!paths[i].ends_with('/')) continue;
    ASSIGN_OR_RETURN(const Mount::Entries entries, mount.List(root + paths[i]));
    for (const auto& [name, type] : entries)
      paths.push_back(paths[i] + name + (type == DT_DIR ? "/" : type == DT_REG ? "" : "@"));
  }
  return paths;
}

Status RemoveTree(Mount& mount, const std::string& root) {
  ASSIGN_OR_RETURN(const std::vector<std::string> paths, ListTree(mount, root));
  for (const std::string& path : paths | std::views::drop(root.empty() ? 1 : 0) | std::views::reverse)
    RETURN_IF_ERROR(path.ends_with('/') ? mount.Remove(ParentOf(root + path), /*directory=*/true)
                                        : mount.Remove(root + path.substr(0, path.find('@'))));
  return {};
}

}  // namespace curvefs::sim
