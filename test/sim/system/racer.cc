// The racer's top directories are never removed. Each contains files and subdirectories, and a subdirectory
// contains only files. The uid of an inode is its NodeId. A file consists of records that identify
// themselves, and it only grows, so that reading it is atomic. Calls name inodes, because resolving a path is
// not atomic.
#include "test/sim/system/racer.h"

#include <algorithm>
#include <charconv>
#include <ranges>

#include "common/base/format.h"
#include "test/sim/system/call_history.h"

namespace curvefs::sim {
namespace {

// One for each mount, and a last one that all of them mutate, so that it is rarely delegated.
constexpr uint32_t kTopDirectories = 5;
// In a top directory, the names from this one on are subdirectories.
constexpr uint32_t kFirstDirectoryName = 6;
// Subdirectories have few names, so that they are sometimes empty.
constexpr uint32_t kNamesPerSubdirectory = 2;
constexpr uint32_t kInitialMode = 0700;

// The sizes lead to inline data, staged data and objects.
std::string RecordText(uint32_t record) {
  constexpr size_t kSizes[] = {16, 200, 5'000, 9'000};
  std::string text = std::to_string(record);
  text.resize(kSizes[record % std::size(kSizes)], static_cast<char>('a' + record % 26));
  return text;
}

// Returns a value that no file has, unless `bytes` is a series of complete records.
uint64_t ParseRecords(std::string_view bytes) {
  uint64_t value = 0;
  while (!bytes.empty()) {
    uint32_t record = 0;
    std::from_chars(bytes.data(), bytes.data() + bytes.size(), record);
    const std::string expected = RecordText(record);
    if (!bytes.starts_with(expected)) return UINT64_MAX;
    bytes.remove_prefix(expected.size());
    value = ContentValue(value, record);
  }
  return value;
}

// Returns whether the data of a closed file keeps its place among the operations. That takes a cluster, and
// uploads that neither fail nor time out.
bool ClosedDataIsOrdered() {
  Scenario& s = scenario();
  return !s.standalone() && s.store() == Scenario::kS3 && !s.writeback() && !s.store_requests_fail() &&
         !s.long_mount_pauses();
}

struct RacedInode {
  NodeId id = 0;
  InodeId inode{};
  uint32_t length = 0;
};

// What the recorders of all mounts share.
struct RaceLog {
  CallHistory history;
  uint64_t clock = 0;
  uint32_t last_node = 0, last_record = 0;

  // The threads of the mounts call this.
  uint64_t Tick() {
    const os::IgnoreRaces ignore;
    return ++clock;
  }
};

// Makes calls on one mount, one at a time, and records them. After a failure or a loss, it ignores further
// calls until Resume, because their inodes may no longer exist.
class CallRecorder {
 public:
  using Node = RacedInode;

  CallRecorder(Mount& mount, RaceLog& log) : mount_(mount), log_(log) {}

  bool interrupted() const { return interrupted_; }
  // Returns whether the recorder was interrupted.
  bool Resume() { return std::exchange(interrupted_, false); }

  std::optional<Node> Lookup(const Node& dir, uint32_t name) {
    Node node;
    uint32_t mode = 0;
    FsCall call{.kind = kLookup, .name = name};
    const bool found = Record(dir, &call, [&](vfs::Vfs& vfs) -> Status {
      ASSIGN_OR_RETURN(const vfs::Entry entry, vfs.Lookup({}, dir.inode, std::to_string(name)));
      node = ToNode(vfs, entry);
      mode = entry.inode.mode & 0777;
      call.value = node.id;
      return {};
    });
    if (!found) return std::nullopt;
    // The attributes can be newer than the entry, so they are a second call.
    call.kind = kStat, call.node = node.id, call.value = mode, call.other = node.length;
    Add(node, call);
    return node;
  }

  uint64_t List(const Node& dir) {
    FsCall call{.kind = kList};
    Record(dir, &call, [&](vfs::Vfs& vfs) {
      return vfs.ReadDir(dir.inode, 0, /*attributes=*/os::Chance(0.5), [&](const vfs::DirEntry& entry) {
        if (entry.entry != nullptr) vfs.Forget(entry.inode, 1);
        if (entry.name[0] != '.') call.value |= uint64_t{1} << (entry.name[0] - '0');
        return true;
      });
    });
    return call.value;
  }

  void Read(const Node& file) {
    FsCall call{.kind = kRead};
    Record(file, &call, [&](vfs::Vfs& vfs) -> Status {
      RETURN_IF_ERROR(Retain(file, vfs.Open({}, file.inode, O_RDONLY)));
      ASSIGN_OR_RETURN(const BufferList data, vfs.Read(file.inode, open_->handle, 0, 1 << 20));
      std::string bytes(TotalSize(data), '\0');
      CopyOut(data, bytes.data());
      call.value = ParseRecords(bytes);
      return {};
    });
    Release();
  }

  // Creates a directory, or a file with one record.
  std::optional<Node> Create(const Node& dir, uint32_t name, bool directory) {
    Node node;
    FsCall call{.kind = kCreate, .name = name, .other = ++log_.last_node, .value = kInitialMode};
    const bool created = Record(dir, &call, [&](vfs::Vfs& vfs) -> Status {
      const vfs::Caller owner{.uid = call.other};
      if (directory) {
        ASSIGN_OR_RETURN(const auto entry, vfs.MkDir(owner, dir.inode, std::to_string(name), kInitialMode));
        node = ToNode(vfs, entry);
        return {};
      }
      ASSIGN_OR_RETURN(const auto file,
                       vfs.Create(owner, dir.inode, std::to_string(name), kInitialMode, O_WRONLY | O_EXCL));
      node = ToNode(vfs, file.entry);
      return Retain(node, file.opened);
    });
    if (created && !directory) Append(node);
    Release();
    return created ? std::optional(node) : std::nullopt;
  }

  void Append(const Node& file) {
    const bool append = !open_;
    // The creator of an empty file may still write at offset 0.
    if (interrupted_ || (append && file.length == 0)) return;
    const std::string text = RecordText(++log_.last_record);
    FsCall call{.kind = kAppend, .other = log_.last_record, .value = text.size()};
    const bool closed = Record(file, &call, [&](vfs::Vfs& vfs) -> Status {
      if (append) RETURN_IF_ERROR(Retain(file, vfs.Open({}, file.inode, O_WRONLY | O_APPEND)));
      const vfs::HandleId handle = open_->handle;
      RETURN_IF_ERROR(StatusOnly(
          vfs.Write(file.inode, handle, 0, BufferSlice::CopyOf(text), {.append = append, .at_end = append})));
      call.synced = os::Chance(0.05);
      if (call.synced) RETURN_IF_ERROR(vfs.Fsync(file.inode, handle, /*data_only=*/false));
      return vfs.Flush(file.inode, handle);
    });
    if (!closed) log_.history.files_with_unknown_data.insert(file.id);
    Release();
  }

  // With `sync`, an fsync of the directory follows. One of the mount point would take the reports of losses
  // away from the other programs.
  void Remove(const Node& dir, uint32_t name, bool sync = false) {
    FsCall call{.kind = kRemove, .name = name, .synced = sync};
    Record(dir, &call, [&](vfs::Vfs& vfs) -> Status {
      RETURN_IF_ERROR(name >= kFirstDirectoryName ? vfs.RmDir({}, dir.inode, std::to_string(name))
                                                  : vfs.Unlink({}, dir.inode, std::to_string(name)));
      if (!sync) return {};
      const Status synced = vfs.FsyncDir(dir.inode, 0);
      CheckError(mount_, synced, {Code::kNotFound, Code::kStale});
      call.synced = synced.ok();
      return {};
    });
  }

  void Rename(const Node& dir, uint32_t name, const Node& new_dir, uint32_t new_name) {
    if (dir.id == new_dir.id && name == new_name) return;
    FsCall call{.kind = kRename, .name = name, .other = new_dir.id, .other_name = new_name};
    Record(dir, &call, [&](vfs::Vfs& vfs) {
      return vfs.Rename({}, dir.inode, std::to_string(name), new_dir.inode, std::to_string(new_name),
                        meta::RenameKind::kReplace);
    });
  }

  void Chmod(const Node& node) {
    const auto mode = static_cast<uint32_t>(os::Below(01000));
    FsCall call{.kind = kChmod, .value = mode};
    Record(node, &call, [&](vfs::Vfs& vfs) {
      return StatusOnly(vfs.SetAttributes({}, node.inode, {.what = vfs::SetAttr::kMode, .mode = mode}));
    });
  }

  // Moves the calls to the log, and applies the exceptions of docs/semantics.md#delegations.
  void Finish() {
    for (auto& [partition, calls] : calls_) {
      const bool ordered = ClosedDataIsOrdered();
      bool at_risk = false;
      std::set<NodeId> written_again;
      for (const FsCall& call : calls | std::views::reverse) {
        at_risk = (at_risk || call.precedes_loss) && !(ordered && call.synced);
        if (!at_risk) written_again.clear();
        if (at_risk && call.kind == kAppend && !call.synced &&
            (!ordered || !written_again.insert(call.node).second))
          log_.history.files_with_unknown_data.insert(call.node);
      }
      log_.history.sequences.push_back(std::move(calls));
    }
    calls_.clear();
  }

 private:
  using enum FsCall::Kind;

  static Node ToNode(vfs::Vfs& vfs, const vfs::Entry& entry) {
    const meta::Inode& inode = entry.inode;
    return {inode.uid, *Forget(vfs, entry), inode.is_file() ? static_cast<uint32_t>(inode.length) : 0};
  }

  Status Retain(const Node& file, const Result<vfs::Opened>& opened) {
    if (opened) open_ = {fmt::format("n{}", file.id), 0, file.inode, opened->handle, mount_.generation()};
    return StatusOnly(opened);
  }

  void Release() {
    if (!open_) return;
    const Mount::File file = *std::exchange(open_, std::nullopt);
    // A failure means that the handle is gone.
    (void)mount_.Call("release", file,
                      [&](vfs::Vfs& vfs) { return vfs.Release(file.inode, file.handle), Status(); });
  }

  // Returns whether the mount may have lost changes since the last call of this method.
  bool NoticeLoss(vfs::Vfs& vfs) {
    const std::pair<int, uint64_t> epoch(os::CurrentProcess().pid, vfs.CountLosses());
    if (std::exchange(epoch_, epoch) == epoch || !mount_.disturbed) return false;
    os::Trace("the racer's earlier calls may be lost");
    for (auto& [partition, calls] : calls_) calls.back().precedes_loss = true;
    interrupted_ = true;
    return true;
  }

  // Returns the result in the model, or nothing if the call has failed for another reason.
  std::optional<Code> ModelResultOf(Code code) const {
    if (code == Code::kOk || code == Code::kNotFound || code == Code::kExists || code == Code::kNotEmpty)
      return code;
    // Another mount has deleted the inode, or has moved it to the trash, which is outside a tenant's tree.
    const bool denied = code == Code::kAccessDenied || code == Code::kNotPermitted;
    if (!mount_.disturbed && (code == Code::kStale || denied)) return Code::kNotFound;
    return std::nullopt;
  }

  // Runs `body`, which completes `call`. Returns whether it has succeeded without a loss.
  bool Record(const Node& node, FsCall* call, const std::function<Status(vfs::Vfs&)>& body) {
    if (interrupted_) return false;
    call->node = node.id;
    call->mount = mount_.machine.name;
    const Status status =
        mount_.Call(fmt::format("race on n{} (inode {})", node.id, node.inode), [&](fs::FileSystem& fs) {
          if (NoticeLoss(fs.vfs())) return Status();
          call->begin = log_.Tick();
          const Status result = body(fs.vfs());
          call->end = log_.Tick();
          call->precedes_loss = NoticeLoss(fs.vfs());  // The call may have run before the loss or after it.
          return result;
        });
    if (call->begin == 0) return false;
    const std::optional<Code> result = ModelResultOf(status.code());
    call->synced &= status.ok() && !call->precedes_loss;
    if (result && (status.ok() || !call->precedes_loss)) {
      call->result = *result;
      Add(node, *call);
      // Faults matter most in the middle of a burst, and right after an fsync.
      if (call->has_effect() && os::Chance(call->synced ? 0.5 : 0.05)) os::Notify(&mount_.activity);
      return status.ok() && !interrupted_;
    }
    os::Trace(fmt::format("call {} on {} fails: {}", call->begin, call->mount, call->ToString()));
    CheckError(mount_, status, {Code::kBusy});
    if (status == Code::kQuotaExceeded && call->kind != kChmod) return false;
    if (call->mutates() && call->kind != kAppend) log_.history.uncertain.push_back(*call);
    interrupted_ = true;
    return false;
  }

  void Add(const Node& node, const FsCall& call) {
    os::Trace(fmt::format("call {} on {}: {} = {}{}", call.begin, call.mount, call.ToString(),
                          Status(call.result), call.synced ? ", synced" : ""));
    calls_[PartitionOf(node.inode)].push_back(call);
  }

  Mount& mount_;
  RaceLog& log_;
  std::map<PartitionId, CallSequence> calls_;
  std::pair<int, uint64_t> epoch_;  // The mount's process, and its count of losses.
  std::optional<Mount::File> open_;
  bool interrupted_ = false;
};

class Racer final : public Program {
 public:
  Racer(Mount& mount, const std::string& directory) : setup_(mount, log_) {
    Node root{kRootNode};
    const auto resolve = [&](fs::FileSystem& fs) -> Status {
      ASSIGN_OR_RETURN(root.inode, Mount::Resolve(fs, directory));
      return {};
    };
    Must(mount.Call("stat " + directory, resolve), "find " + directory);
    for (uint32_t top = 0; top < kTopDirectories; ++top) {
      const std::optional<Node> created = setup_.Create(root, top, /*directory=*/true);
      if (!created) os::Abort("failed to create a directory in " + directory);
      tops_.push_back(*created);
    }
  }

  void Step(Mount& mount) override {
    const Node& home = tops_[users_.size() % kTopDirectories];
    User& user = users_.try_emplace(mount.machine.name, User{{mount, log_}, home}).first->second;
    if (os::Now() < user.rests_until) return;
    CallRecorder& calls = user.calls;
    const Node& neighbor = tops_[os::Below(users_.size()) % kTopDirectories];
    if (calls.Resume()) {
      ReadEverything(calls);  // The sooner a loss shows, the less the search has to backtrack.
    } else if (os::Chance(0.3)) {
      Watch(calls, neighbor);
    } else {
      RunBurst(calls, os::Chance(0.8) ? user.home : neighbor);
    }
    // This bounds the cost of a run.
    user.rests_until = os::Now() + os::OneOf({0ms, 500ms, 3000ms});
  }

  // Only the whole history tells what a view may contain.
  Status Verify(const View&) override { return {}; }

  void Finish() override {
    setup_.Finish();
    for (auto& [mount, user] : users_) {
      for (int attempt = 0; attempt == 0 || (attempt < 3 && user.calls.interrupted()); ++attempt) {
        user.calls.Resume();
        ReadEverything(user.calls);
      }
      user.calls.Finish();
    }
    const Status checked = CheckLinearizable(log_.history);
    if (checked == Code::kInvalid) os::Abort(fmt::format("wrong history: {}", checked.message()));
    os::Trace(fmt::format("checks the history: {}", checked));
    os::Count(checked.ok() ? "checked: linearizable history" : "reached: history too ambiguous to check");
  }

 private:
  using Node = RacedInode;
  struct User {
    CallRecorder calls;
    Node home;
    os::Time rests_until{};
  };

  static uint32_t PickFileName(const Node& dir) {
    return static_cast<uint32_t>(
        os::Below(dir.id <= kTopDirectories ? kFirstDirectoryName : kNamesPerSubdirectory));
  }
  static uint32_t PickDirectoryName() {
    return kFirstDirectoryName + static_cast<uint32_t>(os::Below(kNamesPerDirectory - kFirstDirectoryName));
  }
  // In the model, a removed directory is gone. One in the trash is not, so then subdirectories stay empty.
  static Node PickDirectory(CallRecorder& calls, const Node& top) {
    if (scenario().trash() > 0s || os::Chance(0.8)) return top;
    return calls.Lookup(top, PickDirectoryName()).value_or(top);
  }

  void RunBurst(CallRecorder& calls, const Node& top) {
    const bool local = os::Chance(0.5);  // Otherwise synchronous mutations often flush the queue.
    ReadSomething(calls, top);           // A broken mount fails here, which leaves no uncertain call.
    for (uint64_t left = 5 + os::Below(25); left > 0 && !calls.interrupted(); --left) {
      if (os::Chance(0.25)) {
        ReadSomething(calls, top);
      } else {
        MutateSomething(calls, local || os::Chance(0.85) ? top : tops_.back(),
                        local || os::Chance(0.7) ? top : tops_[os::Below(kTopDirectories)]);
      }
      os::Sleep(os::Chance(0.95) ? os::Between(100us, 2ms) : os::Between(20ms, 300ms));
    }
  }

  // Reads a directory twice, and renews the read leases in between by using another one.
  void Watch(CallRecorder& calls, const Node& top) {
    ReadTree(calls, top);
    for (uint64_t left = os::Below(8); left > 0; --left, os::Sleep(200ms)) ReadSomething(calls, tops_.back());
    ReadTree(calls, top);
  }

  static void ReadSomething(CallRecorder& calls, const Node& top) {
    const Node dir = PickDirectory(calls, top);
    if (os::Chance(0.4)) {
      calls.List(dir);
    } else if (const auto file = calls.Lookup(dir, PickFileName(dir)); file && os::Chance(0.7)) {
      calls.Read(*file);
    }
  }

  static void MutateSomething(CallRecorder& calls, const Node& top, const Node& other_top) {
    const Node dir = PickDirectory(calls, top);
    const uint32_t entry = PickFileName(dir), subdirectory = PickDirectoryName();
    if (const uint64_t choice = os::Below(100); choice < 40) {
      if (calls.Lookup(dir, entry)) calls.Remove(dir, entry);
      calls.Create(dir, entry, /*directory=*/false);
    } else if (choice < 50) {
      if (const auto file = calls.Lookup(dir, entry)) calls.Append(*file);
    } else if (choice < 62) {
      const Node new_dir = PickDirectory(calls, other_top);
      calls.Rename(dir, entry, new_dir, PickFileName(new_dir));
    } else if (choice < 76) {
      calls.Remove(dir, entry, /*sync=*/os::Chance(0.4));
    } else if (choice < 88) {
      calls.Chmod(calls.Lookup(dir, entry).value_or(dir));
    } else if (choice < 93) {
      calls.Create(top, subdirectory, /*directory=*/true);
    } else if (choice < 98) {
      calls.Remove(top, subdirectory);
    } else {
      calls.Rename(top, subdirectory, other_top, PickDirectoryName());
    }
  }

  static void ReadTree(CallRecorder& calls, const Node& dir) {
    const uint64_t entries = calls.List(dir);
    for (uint32_t entry = 0; entry < kNamesPerDirectory; ++entry) {
      const auto child = (entries >> entry & 1) != 0 ? calls.Lookup(dir, entry) : std::nullopt;
      if (child) entry < kFirstDirectoryName ? calls.Read(*child) : ReadTree(calls, *child);
    }
  }

  void ReadEverything(CallRecorder& calls) {
    for (const Node& top : tops_) ReadTree(calls, top);
  }

  RaceLog log_;
  CallRecorder setup_;  // Its calls cannot be lost.
  std::vector<Node> tops_;
  std::map<std::string, User> users_;  // By the name of the mount.
};

}  // namespace

std::unique_ptr<Program> CreateRacer(Mount& mount, const std::string& directory) {
  return std::make_unique<Racer>(mount, directory);
}

}  // namespace curvefs::sim
