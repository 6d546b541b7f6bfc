#include "server/metaserver/replica/state_files.h"

#include <charconv>
#include <optional>
#include <utility>
#include <vector>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "meta/kv/checkpoint.h"
#include "meta/kv/dir_archive.h"
#include "server/metaserver/replica/state_machine.h"
#include "server/raft/message.h"

namespace curvefs::metaserver {

Result<raft::CheckpointMeta> PositionOf(const kv::KVStore& store) {
  std::string value;
  Status s = store.Get(CopysetStateMachine::kMembersKey, &value);
  if (s.code() == Code::kNotFound) {
    if (store.applied() == 0) return raft::CheckpointMeta();
    return Fail(Code::kCorrupt, "the state of the copyset has no Raft membership record");
  }
  RETURN_IF_ERROR(s);
  ASSIGN_OR_RETURN(raft::CheckpointMeta meta, raft::DecodeMeta(value));
  meta.index = store.applied();
  return meta;
}

namespace {

Status WrongEngineError(const std::string& where) {
  return {Code::kInvalid,
          fmt::format("cannot receive a Raft checkpoint into {}: it is from another metadata engine; all "
                      "replicas of a copyset need the same --meta-engine",
                      where)};
}

bool MatchesMagic(std::string_view bytes, std::string_view magic) {
  return bytes.substr(0, magic.size()) == magic.substr(0, bytes.size());
}

Status WrongCheckpointError(const std::string& where) {
  return {
      Code::kCorrupt,
      fmt::format("the Raft checkpoint received into {} does not have the index, term and members that the "
                  "leader announced",
                  where)};
}

// ---- Memory engine

class FileReader final : public raft::CheckpointReader {
 public:
  FileReader(raft::CheckpointMeta meta, std::unique_ptr<File> file)
      : meta_(std::move(meta)), file_(std::move(file)) {}
  const raft::CheckpointMeta& meta() const override { return meta_; }
  Result<std::string> Read(uint64_t offset, size_t n) override {
    std::string bytes(n, '\0');
    ASSIGN_OR_RETURN(size_t got, file_->Read(offset, bytes.data(), n));
    bytes.resize(got);
    return bytes;
  }

 private:
  raft::CheckpointMeta meta_;
  std::unique_ptr<File> file_;
};

class FileSink final : public raft::CheckpointSink {
 public:
  FileSink(std::unique_ptr<File> file, std::string path) : file_(std::move(file)), path_(std::move(path)) {}
  Status Append(std::string_view bytes) override {
    if (size_ == 0 && !MatchesMagic(bytes, kv::kCheckpointMagic)) return WrongEngineError(path_);
    RETURN_IF_ERROR(file_->Write(size_, bytes));
    size_ += bytes.size();
    return {};
  }
  Status Sync() { return file_->Sync(); }

 private:
  std::unique_ptr<File> file_;
  const std::string path_;
  uint64_t size_ = 0;
};

// Verifies a whole checkpoint file and returns its index, term and membership.
Result<raft::CheckpointMeta> PositionOfFile(Disk& disk, const std::string& path) {
  std::string members, applied;
  RETURN_IF_ERROR(kv::ReadCheckpoint(disk, path, [&](std::string_view key, std::string_view value) {
    if (key == CopysetStateMachine::kMembersKey) members = value;
    if (key == kv::kAppliedKey) applied = value;
  }));
  if (members.empty() || applied.size() != sizeof(raft::Index))
    return Fail(
        Code::kCorrupt,
        fmt::format("{} is not a copyset checkpoint: it has no Raft membership or applied index", path));
  ASSIGN_OR_RETURN(raft::CheckpointMeta meta, raft::DecodeMeta(members));
  meta.index = GetLe<raft::Index>(applied.data());
  return meta;
}

class MemoryFiles final : public StateFiles {
 public:
  MemoryFiles(Disk& disk, const std::string& dir)
      : disk_(disk), dir_(dir), store_dir_(dir + "/store"), incoming_(dir + "/incoming/snapshot") {}

  Result<std::unique_ptr<kv::KVStore>> Load() override {
    ASSIGN_OR_RETURN(const bool other, disk_.Exists(dir_ + "/db"));
    if (other) {
      return Fail(Code::kInvalid,
                  fmt::format("{} was created by the rocksdb engine; use --meta-engine rocksdb", dir_));
    }
    for (const std::string& path : {store_dir_, dir_ + "/incoming"}) RETURN_IF_ERROR(disk_.MakeDir(path));
    RETURN_IF_ERROR(disk_.SyncDir(dir_));
    auto store = kv::MakeMemoryStore(disk_, store_dir_);
    RETURN_IF_ERROR(store->Load());
    return store;
  }

  Result<std::unique_ptr<raft::CheckpointReader>> OpenCheckpoint(const raft::CheckpointMeta& saved) override {
    ASSIGN_OR_RETURN(auto file, disk_.Open(store_dir_ + "/snapshot", Disk::Mode::kRead));
    return std::make_unique<FileReader>(saved, std::move(file));
  }
  Status PrepareCheckpoint(kv::KVStore&) override { return {}; }

  Result<std::unique_ptr<raft::CheckpointSink>> ReceiveCheckpoint() override {
    // Never truncate the old file. After a crash during Install, it could be the installed checkpoint under
    // its former name.
    if (Status s = disk_.Remove(incoming_); !s.ok() && s.code() != Code::kNotFound) return Fail(s);
    ASSIGN_OR_RETURN(auto file, disk_.Open(incoming_, Disk::Mode::kCreateNew));
    return std::make_unique<FileSink>(std::move(file), incoming_);
  }

  Result<std::unique_ptr<kv::KVStore>> Install(raft::CheckpointSink& sink,
                                               const raft::CheckpointMeta& announced) override {
    RETURN_IF_ERROR(static_cast<FileSink&>(sink).Sync());
    ASSIGN_OR_RETURN(const raft::CheckpointMeta received, PositionOfFile(disk_, incoming_));
    if (received != announced) return Fail(WrongCheckpointError(incoming_));
    RETURN_IF_ERROR(disk_.Rename(incoming_, store_dir_ + "/snapshot"));
    RETURN_IF_ERROR(disk_.SyncDir(store_dir_));
    auto store = kv::MakeMemoryStore(disk_, store_dir_);
    RETURN_IF_ERROR(store->Load());
    return store;
  }
  void Discard(std::unique_ptr<kv::KVStore> old) override { old.reset(); }

 private:
  Disk& disk_;
  const std::string dir_, store_dir_, incoming_;
};

// ---- RocksDB engine

constexpr std::string_view kDbPrefix = "db-", kCheckpointPrefix = "copy-";

void RemoveTreeOrWarn(Disk& disk, const std::string& dir) {
  if (Status s = RemoveTree(disk, dir); !s.ok())
    LogWarning("failed to remove an obsolete state directory; the next start will retry",
               {{"path", dir}, {"error", s}});
}

// Owns a checkpoint directory, which is shared by its readers and deleted with the last of them.
struct CheckpointDir {
  CheckpointDir(Disk& d, std::string p, raft::CheckpointMeta m)
      : disk(d), path(std::move(p)), meta(std::move(m)) {}
  CheckpointDir(const CheckpointDir&) = delete;
  ~CheckpointDir() { RemoveTreeOrWarn(disk, path); }

  Disk& disk;
  const std::string path;
  const raft::CheckpointMeta meta;
};

class CheckpointDirReader final : public raft::CheckpointReader {
 public:
  CheckpointDirReader(std::shared_ptr<CheckpointDir> copy, std::unique_ptr<kv::ArchiveReader> archive)
      : copy_(std::move(copy)), archive_(std::move(archive)) {}
  const raft::CheckpointMeta& meta() const override { return copy_->meta; }
  Result<std::string> Read(uint64_t offset, size_t n) override { return archive_->Read(offset, n); }

 private:
  const std::shared_ptr<CheckpointDir> copy_;
  const std::unique_ptr<kv::ArchiveReader> archive_;
};

class DirSink final : public raft::CheckpointSink {
 public:
  DirSink(Disk& disk, const std::string& dir) : extractor_(disk, dir), dir_(dir) {}
  Status Append(std::string_view bytes) override {
    if (!std::exchange(begun_, true) && !MatchesMagic(bytes, kv::kArchiveMagic))
      return WrongEngineError(dir_);
    return extractor_.Append(bytes);
  }
  Status Finish() { return extractor_.Finish(); }

 private:
  kv::ArchiveExtractor extractor_;
  const std::string dir_;
  bool begun_ = false;
};

class RocksFiles final : public StateFiles {
 public:
  RocksFiles(Disk& disk, const std::string& dir, kv::RocksOptions rocks)
      : disk_(disk), dir_(dir), current_(dir + "/db"), rocks_(std::move(rocks)) {}

  Result<std::unique_ptr<kv::KVStore>> Load() override {
    ASSIGN_OR_RETURN(const bool other, disk_.Exists(dir_ + "/store/snapshot"));
    if (other) {
      return Fail(Code::kInvalid,
                  fmt::format("{} was created by the memory engine; use --meta-engine memory", dir_));
    }
    auto text = disk_.ReadWholeFile(current_, 64);
    if (!text && text.error().code() != Code::kNotFound) return Fail(text.error());
    if (text) {
      const auto number = ParseNumber(*text, kDbPrefix);
      if (!number)
        return Fail(Code::kCorrupt,
                    fmt::format("{} is corrupt: it must contain a name such as db-1", current_));
      number_ = *number;
    }
    if (!rocks_.read_only) RETURN_IF_ERROR(RemoveLeftovers());
    ASSIGN_OR_RETURN(auto store, Open(number_));
    // The name must be durable before any entry is acknowledged.
    if (!text && !rocks_.read_only)
      RETURN_IF_ERROR(disk_.WriteFileAtomically(current_, Name(kDbPrefix, number_)));
    return store;
  }

  Result<std::unique_ptr<raft::CheckpointReader>> OpenCheckpoint(const raft::CheckpointMeta& saved) override {
    // Share a checkpoint that is being sent already, unless the log has been trimmed past it.
    std::shared_ptr<CheckpointDir> copy = ready_ ? std::exchange(ready_, nullptr) : in_use_.lock();
    if (!copy || copy->meta.index < saved.index)
      return Fail(Code::kBusy, "a checkpoint of the state is being created; retry later");
    ASSIGN_OR_RETURN(auto archive, kv::ArchiveReader::Open(disk_, copy->path));
    in_use_ = copy;
    return std::make_unique<CheckpointDirReader>(std::move(copy), std::move(archive));
  }

  Status PrepareCheckpoint(kv::KVStore& store) override {
    ready_.reset();
    const std::string dir = dir_ + "/" + Name(kCheckpointPrefix, ++checkpoints_);
    RETURN_IF_ERROR(store.Checkpoint(dir));
    // Entries were applied concurrently, so read the position from the checkpoint itself.
    Result<raft::CheckpointMeta> meta = [&]() -> Result<raft::CheckpointMeta> {
      kv::RocksOptions options = rocks_;
      options.read_only = true;
      auto copy = kv::MakeRocksStore(dir, options);
      RETURN_IF_ERROR(copy->Load());
      return PositionOf(*copy);
    }();
    if (meta) {
      ready_ = std::make_shared<CheckpointDir>(disk_, dir, *std::move(meta));
      return {};
    }
    RemoveTreeOrWarn(disk_, dir);
    return meta.error();
  }

  Result<std::unique_ptr<raft::CheckpointSink>> ReceiveCheckpoint() override {
    const std::string dir = dir_ + "/" + Name(kDbPrefix, number_ + 1);
    RETURN_IF_ERROR(RemoveTree(disk_, dir));
    RETURN_IF_ERROR(disk_.MakeDir(dir));
    return std::make_unique<DirSink>(disk_, dir);
  }

  Result<std::unique_ptr<kv::KVStore>> Install(raft::CheckpointSink& sink,
                                               const raft::CheckpointMeta& announced) override {
    const std::string dir = dir_ + "/" + Name(kDbPrefix, number_ + 1);
    RETURN_IF_ERROR(static_cast<DirSink&>(sink).Finish());
    RETURN_IF_ERROR(disk_.SyncDir(dir_));
    ASSIGN_OR_RETURN(auto store, Open(number_ + 1));
    RETURN_IF_ERROR(store->Verify());
    ASSIGN_OR_RETURN(const raft::CheckpointMeta received, PositionOf(*store));
    if (received != announced) return Fail(WrongCheckpointError(dir));
    RETURN_IF_ERROR(disk_.WriteFileAtomically(current_, Name(kDbPrefix, number_ + 1)));
    ++number_;
    return store;
  }

  void Discard(std::unique_ptr<kv::KVStore> old) override {
    old.reset();
    RemoveTreeOrWarn(disk_, dir_ + "/" + Name(kDbPrefix, number_ - 1));
  }

 private:
  static std::string Name(std::string_view prefix, uint64_t number) {
    return std::string(prefix) + std::to_string(number);
  }
  static std::optional<uint64_t> ParseNumber(std::string_view name, std::string_view prefix) {
    if (!name.starts_with(prefix)) return std::nullopt;
    name.remove_prefix(prefix.size());
    uint64_t number = 0;
    auto [end, error] = std::from_chars(name.data(), name.data() + name.size(), number);
    if (error != std::errc() || end != name.data() + name.size() || number == 0) return std::nullopt;
    return number;
  }

  Result<std::unique_ptr<kv::KVStore>> Open(uint64_t number) {
    auto store = kv::MakeRocksStore(dir_ + "/" + Name(kDbPrefix, number), rocks_);
    RETURN_IF_ERROR(store->Load());
    if (!rocks_.read_only) RETURN_IF_ERROR(disk_.SyncDir(dir_));
    return store;
  }

  Status RemoveLeftovers() {
    ASSIGN_OR_RETURN(const auto names, disk_.List(dir_));
    for (const std::string& name : names) {
      const auto db = ParseNumber(name, kDbPrefix);
      // The prefix also matches unfinished checkpoints, which end in .tmp.
      if ((db && *db != number_) || name.starts_with(kCheckpointPrefix))
        RETURN_IF_ERROR(RemoveTree(disk_, dir_ + "/" + name));
    }
    return {};
  }

  Disk& disk_;
  const std::string dir_, current_;
  const kv::RocksOptions rocks_;
  uint64_t number_ = 1, checkpoints_ = 0;
  std::shared_ptr<CheckpointDir> ready_;  // Retains a new checkpoint until its first reader opens it.
  std::weak_ptr<CheckpointDir> in_use_;
};

}  // namespace

std::unique_ptr<StateFiles> MakeStateFiles(MetaEngine engine, Disk& disk, const std::string& dir,
                                           const kv::RocksOptions& rocks) {
  if (engine == MetaEngine::kRocksdb) return std::make_unique<RocksFiles>(disk, dir, rocks);
  return std::make_unique<MemoryFiles>(disk, dir);
}

Status RemoveTree(Disk& disk, const std::string& path) {
  // Tried first, so that a symbolic link is not followed.
  const Status removed = disk.Remove(path);
  if (removed.ok()) return {};
  const auto names = disk.List(path);
  if (!names) return removed.code() == Code::kNotFound ? Status() : names.error();
  for (const std::string& name : *names) RETURN_IF_ERROR(RemoveTree(disk, path + "/" + name));
  return disk.RemoveDir(path);
}

}  // namespace curvefs::metaserver
