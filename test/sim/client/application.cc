#include "test/sim/client/application.h"

#include <fcntl.h>

#include <algorithm>
#include <charconv>
#include <utility>

#include "common/base/format.h"

namespace curvefs::sim {
namespace {

// In a top directory, the names from this one on are subdirectories.
constexpr uint32_t kFirstDirectoryName = 6;
// Subdirectories have few names, so that they are sometimes empty.
constexpr uint32_t kNamesPerSubdirectory = 3;
constexpr size_t kRecordHeaderBytes = 8;
constexpr uint64_t kDamagedContent = UINT64_MAX;
constexpr uint32_t kInitialMode = 0700;

std::string NameText(uint32_t name) {
  return std::to_string(name);
}

// The sizes lead to inline data, staged data and objects.
std::string RecordText(uint32_t record) {
  constexpr size_t kSizes[] = {16, 200, 200, 1500};
  std::string text = fmt::format("{:0{}}", record, kRecordHeaderBytes);
  text.resize(kSizes[record % std::size(kSizes)], static_cast<char>('a' + record % 26));
  return text;
}

// Returns kDamagedContent unless `bytes` is a series of complete records.
uint64_t ParseContent(std::string_view bytes) {
  uint64_t value = 0;
  while (!bytes.empty()) {
    uint32_t record = 0;
    std::from_chars(bytes.data(), bytes.data() + std::min(bytes.size(), kRecordHeaderBytes), record);
    const std::string expected = RecordText(record);
    if (!bytes.starts_with(expected)) return kDamagedContent;
    bytes.remove_prefix(expected.size());
    value = ContentValue(value, record);
  }
  return value;
}

template <typename T>
Status ErrorOf(const Result<T>& result) {
  return result ? Status() : result.error();
}

}  // namespace

Application::Application(World& world, std::string name, vfs::Vfs& vfs, Log& log)
    : world_(world), name_(std::move(name)), vfs_(vfs), log_(log), random_(world.random().Next()) {}

// ---- Recording

size_t Application::Begin(FsCall call) {
  call.begin = world_.now();
  if (!log_.sealed) log_.calls.push_back(call);
  return log_.calls.size() - 1;
}

void Application::End(size_t position, const Status& status, std::optional<uint64_t> value) {
  if (log_.sealed) return;
  FsCall& call = log_.calls[position];
  call.result = status.code() == Code::kStale ? Code::kNotFound : status.code();
  call.value = value.value_or(call.value);
  if (status.ok() || call.result == Code::kNotFound || call.result == Code::kExists ||
      call.result == Code::kNotEmpty) {
    call.end = world_.now();
  } else {
    log_.failures.push_back({world_.now(), fmt::format("{}: {}", call.ToString(), status)});
  }
  world_.Trace(fmt::format("{}: {}", name_, call.ToString()));
}

void Application::RecordSync(const Status& status) {
  if (log_.sealed) return;
  log_.syncs.push_back({log_.calls.size(), world_.now(), status});
  world_.Trace(fmt::format("{}: fsync result={}", name_, status));
}

Application::Node Application::Retain(const vfs::Entry& entry) {
  references_.push_back(entry.inode.id);
  return {entry.inode.uid, entry.inode.id, entry.inode.is_file() ? entry.inode.length : 0};
}

void Application::ForgetAll() {
  for (const InodeId inode : std::exchange(references_, {})) vfs_.Forget(inode, 1);
}

// ---- Single calls

// The attributes can be newer than the entry, so they are recorded as a second call.
std::optional<Application::Node> Application::Lookup(const Node& dir, uint32_t name) {
  const Time begin = world_.now();
  const size_t call = Begin({.kind = FsCall::Kind::kLookup, .node = dir.id, .name = name});
  const auto entry = vfs_.Lookup({}, dir.inode, NameText(name));
  End(call, ErrorOf(entry), entry ? entry->inode.uid : 0);
  if (!entry) return std::nullopt;
  const Node node = Retain(*entry);
  const size_t stat = Begin({.kind = FsCall::Kind::kStat, .node = node.id});
  if (!log_.sealed) log_.calls[stat].begin = begin;
  End(stat, {}, AttributesValue(entry->inode.mode & 0777, node.length));
  return node;
}

uint64_t Application::List(const Node& dir) {
  const size_t call = Begin({.kind = FsCall::Kind::kList, .node = dir.id});
  uint64_t names = 0;
  const Status status = vfs_.ReadDir(dir.inode, 0, random_.Percent(50), [&](const vfs::DirEntry& entry) {
    if (entry.entry != nullptr) Retain(*entry.entry);
    if (entry.name[0] != '.') names |= uint64_t{1} << (entry.name[0] - '0');
    return true;
  });
  End(call, status, names);
  return names;
}

void Application::Read(const Node& file) {
  const size_t call = Begin({.kind = FsCall::Kind::kRead, .node = file.id});
  const auto opened = vfs_.Open({}, file.inode, O_RDONLY);
  if (!opened) return End(call, opened.error());
  const auto data = vfs_.Read(file.inode, opened->handle, 0, 1 << 20);
  std::string bytes(data ? TotalSize(*data) : 0, '\0');
  if (data) CopyOut(*data, bytes.data());
  End(call, ErrorOf(data), ParseContent(bytes));
  (void)vfs_.Flush(file.inode, opened->handle);
  vfs_.Release(file.inode, opened->handle);
}

std::optional<Application::Node> Application::MakeDirectory(const Node& dir, uint32_t name) {
  const auto id = static_cast<NodeId>(world_.NewValue());
  const size_t call = Begin(
      {.kind = FsCall::Kind::kCreate, .node = dir.id, .name = name, .other = id, .value = kInitialMode});
  const auto entry = vfs_.MkDir({.uid = id}, dir.inode, NameText(name), kInitialMode);
  End(call, ErrorOf(entry));
  return entry ? std::optional(Retain(*entry)) : std::nullopt;
}

void Application::CreateFile(const Node& dir, uint32_t name) {
  const auto id = static_cast<NodeId>(world_.NewValue());
  const size_t call = Begin(
      {.kind = FsCall::Kind::kCreate, .node = dir.id, .name = name, .other = id, .value = kInitialMode});
  const auto created = vfs_.Create({.uid = id}, dir.inode, NameText(name), kInitialMode, O_WRONLY);
  End(call, ErrorOf(created));
  if (created) WriteAndClose(Retain(created->entry), created->opened.handle, 1, /*append=*/false);
}

void Application::Append(const Node& file) {
  if (file.length == 0) return;  // Its creator may still write at offset 0.
  if (const auto opened = vfs_.Open({}, file.inode, O_WRONLY | O_APPEND))
    WriteAndClose(file, opened->handle, random_.Percent(70) ? 1 : 5, /*append=*/true);
}

void Application::WriteAndClose(const Node& file, vfs::HandleId handle, uint64_t records, bool append) {
  std::vector<size_t> calls;
  Status status;
  while (calls.size() < records && status.ok()) {
    const auto record = static_cast<uint32_t>(world_.NewValue());
    const std::string text = RecordText(record);
    calls.push_back(
        Begin({.kind = FsCall::Kind::kAppend, .node = file.id, .other = record, .value = text.size()}));
    status = ErrorOf(vfs_.Write(file.inode, handle, 0, BufferSlice::CopyOf(text), {.append = append}));
    if (random_.Percent(20)) SleepFor(std::chrono::microseconds(random_.Below(5 * kMillisecond)));
  }
  if (status.ok() && random_.Percent(5)) {
    status = vfs_.Fsync(file.inode, handle, false);
    // The sync covers the only partition, but it does not report the losses of other files.
    if (status.ok() && vfs_.CountLosses() == 0) RecordSync(status);
  }
  if (Status closed = vfs_.Flush(file.inode, handle); status.ok()) status = std::move(closed);
  // Another mount can have read the earlier records before it removed the file.
  const bool removed = status.code() == Code::kNotFound || status.code() == Code::kStale;
  for (const size_t call : calls) End(call, removed && call != calls.back() ? Status() : status);
  vfs_.Release(file.inode, handle);
}

void Application::Remove(const Node& dir, uint32_t name, bool directory) {
  const size_t call = Begin({.kind = FsCall::Kind::kRemove, .node = dir.id, .name = name});
  End(call,
      directory ? vfs_.RmDir({}, dir.inode, NameText(name)) : vfs_.Unlink({}, dir.inode, NameText(name)));
}

void Application::Rename(const Node& dir, uint32_t name, const Node& new_dir, uint32_t new_name) {
  const size_t call = Begin({.kind = FsCall::Kind::kRename,
                             .node = dir.id,
                             .name = name,
                             .other = new_dir.id,
                             .other_name = new_name});
  End(call, vfs_.Rename({}, dir.inode, NameText(name), new_dir.inode, NameText(new_name),
                        meta::RenameKind::kReplace));
}

void Application::Chmod(const Node& node) {
  const auto mode = static_cast<uint32_t>(random_.Below(01000));
  const size_t call = Begin({.kind = FsCall::Kind::kChmod, .node = node.id, .value = mode});
  End(call, ErrorOf(vfs_.SetAttributes({}, node.inode, {.what = vfs::SetAttr::kMode, .mode = mode})));
}

void Application::Sync() {
  RecordSync(vfs_.FsyncDir({}, kRootInode, 0));
}

// ---- Series of calls

bool Application::OpenTopDirectories() {
  const Node root{kRootNode, kRootInode};
  for (uint32_t name = 0; name < kTopDirectories; ++name) {
    auto top = Lookup(root, name);
    if (!top) top = MakeDirectory(root, name);
    if (!top) return false;
    tops_.push_back(*top);
  }
  references_.clear();  // They are retained until the unmount.
  return true;
}

uint32_t Application::PickDirectoryName() {
  return static_cast<uint32_t>(random_.Between(kFirstDirectoryName, kNamesPerDirectory - 1));
}

uint32_t Application::PickFileName(const Node& dir) {
  const bool top = std::ranges::find(tops_, dir.id, &Node::id) != tops_.end();
  return static_cast<uint32_t>(random_.Below(top ? kFirstDirectoryName : kNamesPerSubdirectory));
}

Application::Node Application::PickDirectory(uint32_t top) {
  return random_.Percent(70) ? tops_[top] : Lookup(tops_[top], PickDirectoryName()).value_or(tops_[top]);
}

void Application::ReadSomething(uint32_t top) {
  const Node dir = PickDirectory(top);
  if (random_.Percent(30)) {
    List(dir);
  } else if (const auto file = Lookup(dir, PickFileName(dir)); file && random_.Percent(70)) {
    Read(*file);
  }
  ForgetAll();
}

void Application::MutateSomething(uint32_t top, uint32_t other_top) {
  const Node dir = PickDirectory(top);
  const uint32_t name = PickFileName(dir);
  const uint64_t choice = random_.Below(100);
  if (choice < 40) {
    if (Lookup(dir, name)) Remove(dir, name, /*directory=*/false);
    CreateFile(dir, name);
  } else if (choice < 52) {
    if (const auto file = Lookup(dir, name)) Append(*file);
  } else if (choice < 64) {
    const Node new_dir = PickDirectory(random_.Percent(80) ? top : other_top);
    Rename(dir, name, new_dir, PickFileName(new_dir));
  } else if (choice < 74) {
    Remove(dir, name, /*directory=*/false);
  } else if (choice < 86) {
    Chmod(Lookup(dir, name).value_or(dir));
  } else if (choice < 92) {
    MakeDirectory(tops_[top], PickDirectoryName());
  } else if (choice < 96) {
    const uint32_t subdirectory = PickDirectoryName();
    if (const auto found = Lookup(tops_[top], subdirectory); found && random_.Percent(70)) {
      for (uint32_t file = 0; file < kNamesPerSubdirectory; ++file) Remove(*found, file, /*directory=*/false);
    }
    Remove(tops_[top], subdirectory, /*directory=*/true);
  } else if (choice < 98) {
    const uint32_t subdirectory = PickDirectoryName();
    const Node& new_dir = tops_[random_.Percent(50) ? top : other_top];
    Rename(tops_[top], subdirectory, new_dir, PickDirectoryName());
  } else {
    Sync();
  }
  ForgetAll();
}

void Application::ReadTree(uint32_t top) {
  ReadDirectory(tops_[top]);
  ForgetAll();
}

void Application::ReadDirectory(const Node& dir) {
  const uint64_t names = List(dir);
  for (uint32_t name = 0; name < kNamesPerDirectory; ++name) {
    const auto child = (names >> name & 1) != 0 ? Lookup(dir, name) : std::nullopt;
    if (child) name < kFirstDirectoryName ? Read(*child) : ReadDirectory(*child);
  }
}

}  // namespace curvefs::sim
