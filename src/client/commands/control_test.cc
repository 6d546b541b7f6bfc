// Tests of the control protocol, its transport through the vfs, and the commands.
#include <fcntl.h>
#include <gtest/gtest.h>

#include <random>
#include <thread>

#include "client/assembly/file_system.h"
#include "client/assembly/support_test.h"
#include "client/commands/control_commands.h"
#include "test/support/sim_disk.h"

namespace curvefs::fs {
namespace {

TEST(ControlWire, RequestRoundTrips) {
  const ControlRequest request{
      "do", {{"n", uint64_t{1} << 63}, {"t", "a\n\"b"}, {"yes", true}, {"ids", std::vector<uint64_t>{1, 2}}}};
  const std::string line = EncodeControlRequest(request);
  EXPECT_EQ(line.find('\n'), std::string::npos);
  auto back = DecodeControlRequest(line);
  ASSERT_TRUE(back) << back.error().ToString();
  EXPECT_EQ(back->command, "do");
  EXPECT_EQ(back->arguments, request.arguments);
}

TEST(ControlWire, RejectsMalformedLines) {
  for (const char* text :
       {"", "{", "[]", "1", "{}", "{\"command\":1}", "{\"command\":\"x\",\"arguments\":[]}",
        "{\"command\":\"x\",\"arguments\":{\"a\":-1}}", "{\"command\":\"x\",\"arguments\":{\"a\":null}}",
        "{\"command\":\"x\",\"arguments\":{\"a\":[1,\"b\"]}}",
        "{\"command\":\"x\",\"arguments\":{\"a\":{}}}"}) {
    auto r = DecodeControlRequest(text);
    ASSERT_FALSE(r) << text;
    EXPECT_EQ(r.error().code(), Code::kInvalid) << text;
  }
  EXPECT_FALSE(DecodeControlRequest(std::string(100'000, '[')));
  for (const char* text : {"", "{}", "{\"error\":{\"code\":0,\"message\":\"\"}}", "{\"error\":1}",
                           "{\"error\":{\"code\":999,\"message\":\"\"}}", "{\"other\":{}}", "{\"result\":3}"})
    EXPECT_FALSE(DecodeControlLine(text)) << text;
}

class ControlTest : public testing::Test {
 protected:
  void SetUp() override { OpenAt(""); }
  void OpenAt(const std::string& subdir) {
    FileSystemOptions options{.run_command = &RunControlCommand};
    options.subdir = subdir;
    options.standalone.seed = 1;
    options.standalone.copyset.background = false;
    options.data.inline_max = 0;
    options.data.staged_max = 0;
    auto fs = FileSystem::Open(disk_, Clock::System(), "/fs", options);
    ASSERT_TRUE(fs) << fs.error().ToString();
    fs_ = *std::move(fs);
  }
  void TearDown() override { EXPECT_TRUE(fs_->Shutdown().ok()); }
  vfs::Vfs& vfs() { return fs_->vfs(); }

  Result<vfs::HandleId> OpenControl(const vfs::Caller& caller = kRoot, int flags = O_RDWR) {
    ASSIGN_OR_RETURN(auto entry, vfs().Lookup(caller, kRootInode, ".curvefs.control"));
    EXPECT_FALSE(entry.cacheable);
    EXPECT_EQ(entry.inode.mode, S_IFREG | 0600u);
    inode_ = entry.inode.id;
    ASSIGN_OR_RETURN(auto opened, vfs().Open(caller, inode_, flags));
    EXPECT_TRUE(opened.direct);
    return opened.handle;
  }
  // Returns the next non-empty line, or an empty string at the end of the reply.
  std::string ReadLine(vfs::HandleId handle) {
    while (true) {
      if (size_t end = text_.find('\n'); end != std::string::npos) {
        std::string line = text_.substr(0, end);
        text_.erase(0, end + 1);
        if (!line.empty()) return line;
        continue;
      }
      auto part = vfs().Read(inode_, handle, 0, 100);
      EXPECT_TRUE(part);
      if (!part || TotalSize(*part) == 0) return {};
      for (const auto& slice : *part) text_ += slice.view();
    }
  }
  Status SendRequest(vfs::HandleId handle, const std::string& text) {
    auto n = vfs().Write(inode_, handle, 0, BufferSlice::CopyOf(text), {});
    return StatusOnly(n);
  }

  test::SimDisk disk_;
  std::unique_ptr<FileSystem> fs_;
  InodeId inode_;
  std::string text_;
};

TEST_F(ControlTest, RepliesWithErrorToUnknownCommandOrBadRequest) {
  for (const std::string request : {"{\"command\":\"bake\"}\n", "hello\n", "{\"command\":\"bake\"}", "\n"}) {
    auto handle = OpenControl();
    ASSERT_TRUE(handle);
    ASSERT_TRUE(SendRequest(*handle, request).ok());
    auto line = DecodeControlLine(ReadLine(*handle));
    ASSERT_TRUE(line) << request;
    EXPECT_EQ(line->kind, ControlLine::Kind::kError);
    EXPECT_EQ(line->error.code(),
              request.find("bake") == std::string::npos ? Code::kInvalid : Code::kNotSupported);
    EXPECT_EQ(ReadLine(*handle), "");
    EXPECT_EQ(SendRequest(*handle, "more").code(), Code::kBusy);
    vfs().Release(inode_, *handle);
    EXPECT_EQ(SendRequest(*handle, "x").code(), Code::kBadHandle);
    vfs().Forget(inode_, 1);
  }
}

TEST_F(ControlTest, OnlyOwnerAndRootMayOpenControlFile) {
  EXPECT_EQ(OpenControl({.uid = 12345}).error().code(), Code::kAccessDenied);
  EXPECT_TRUE(OpenControl(kRoot, O_RDONLY)) << "a read-only mount receives the request by ioctl";
  EXPECT_EQ(OpenControl(kRoot, O_WRONLY).error().code(), Code::kInvalid);
  EXPECT_EQ(vfs().Create(kRoot, kRootInode, ".curvefs.control", 0644, O_RDWR).error().code(),
            Code::kNotPermitted);
  EXPECT_EQ(vfs().Unlink(kRoot, kRootInode, ".curvefs.control").code(), Code::kNotPermitted);
}

class FakeControlSender final : public vfs::ControlReply {
 public:
  bool Send(std::string_view) override { return true; }
  bool cancelled() const override { return false; }
  bool opened_for_writing() const override { return writes; }
  std::optional<vfs::ControlUser> user() const override { return identity; }

  bool writes = true;
  std::optional<vfs::ControlUser> identity;
};

ControlValue SampleOperand(ControlCommand::Kind kind, InodeId inode) {
  if (kind == ControlCommand::kFlag) return true;
  if (kind == ControlCommand::kBytes || kind == ControlCommand::kEntryName) return std::string("name");
  if (kind == ControlCommand::kInodes) return std::vector<uint64_t>{inode.value};
  return inode.value;
}

// Walks the table, and returns each command that `sender` may run, with the operands that it may give.
std::string AllowedRequests(FileSystem& fs, FakeControlSender sender, InodeId inode) {
  const ControlProgress progress(sender);
  std::string allowed;
  for (const ControlCommand& command : ControlCommands()) {
    const auto check = [&](std::string_view name, const ControlValue& value) {
      return AuthorizeControlRequest(fs, command, {{std::string(name), value}}, progress).code();
    };
    if (!AuthorizeControlRequest(fs, command, {}, progress).ok()) continue;
    EXPECT_EQ(check("undeclared", true), Code::kInvalid) << command.name;
    allowed.append(" ").append(command.name);
    for (const ControlCommand::Operand& operand : command.operands) {
      const auto other_kind =
          operand.kind == ControlCommand::kFlag ? ControlCommand::kNumber : ControlCommand::kFlag;
      EXPECT_EQ(check(operand.name, SampleOperand(other_kind, inode)), Code::kInvalid) << command.name;
      if (check(operand.name, SampleOperand(operand.kind, inode)) == Code::kOk)
        allowed.append(":").append(operand.name);
    }
  }
  return allowed;
}

// A new command or operand fails this test unless it is refused, or is added here as harmless.
TEST_F(ControlTest, RestrictedSendersGetOnlyListedCommandsAndOperands) {
  FakeControlSender reader, user;
  reader.writes = false;
  user.identity = vfs::ControlUser{12345, {}};
  EXPECT_EQ(AllowedRequests(*fs_, reader, kRootInode),
            " remount probe losses locks:inode warmup:inodes:threads:check quota_get:inode:uid:gid"
            " quota_list quota_report quota_check snapshot_list:inode snapshot_diff:old:new:origin:inode"
            " snapshot_schedule:inode schedule"
            " backup_list:id:verify trash_list:path");
  EXPECT_EQ(AllowedRequests(*fs_, user, kRootInode),
            " clone:source:parent:name:target empty_tree:inode:uid:snapshots snapshot_create:inode:name"
            " snapshot_delete:inode:name snapshot_list:inode snapshot_diff:old:new:present:origin:inode"
            " snapshot_rollback:inode:entry:name:dry_run snapshot_schedule:inode:hourly:daily:weekly"
            " trash_list:path trash_restore:path:since_ns:age_ns trash_empty:path");

  ASSERT_TRUE(vfs().MkDir(kRoot, kRootInode, "inside", 0755));
  const InodeId outside = vfs().MkDir(kRoot, kRootInode, "outside", 0755).value().inode.id;
  ASSERT_TRUE(fs_->Shutdown().ok());
  fs_.reset();
  ASSERT_NO_FATAL_FAILURE(OpenAt("inside"));
  EXPECT_EQ(
      AllowedRequests(*fs_, FakeControlSender(), outside),
      " remount probe losses locks trace:milliseconds warmup:threads:check:evict compact clone:name:target"
      " empty_tree:uid:snapshots quota_get quota_set:bytes:inodes quota_list snapshot_create:name"
      " snapshot_delete:name snapshot_list snapshot_diff:old:new:present:origin"
      " snapshot_rollback:entry:name:dry_run snapshot_schedule:hourly:daily:weekly"
      " fork_create:name:ttl_s:capacity:inodes fork_delete:name"
      " trash_list:path trash_restore:path:since_ns:age_ns trash_empty:path");
}

TEST_F(ControlTest, LimitsOpenHandlesAndRequestSize) {
  std::vector<std::pair<InodeId, vfs::HandleId>> open;
  for (size_t i = 0; i < vfs::ControlFiles::kMaxOpen; ++i) {
    auto handle = OpenControl();
    ASSERT_TRUE(handle) << i;
    open.emplace_back(inode_, *handle);
  }
  EXPECT_EQ(OpenControl().error().code(), Code::kBusy);
  inode_ = open[0].first;
  const std::string megabyte(vfs::ControlFiles::kMaxRequest, 'x');
  EXPECT_TRUE(SendRequest(open[0].second, megabyte).ok());
  EXPECT_EQ(SendRequest(open[0].second, "y").code(), Code::kTooBig);
  for (auto [inode, handle] : open) vfs().Release(inode, handle);
  EXPECT_TRUE(OpenControl());
}

TEST(ControlFiles, DeliversProgressInOrderWithBackpressure) {
  std::atomic<size_t> sent{0};
  vfs::ControlFiles files([&](const std::string& request, vfs::ControlReply& reply) {
    EXPECT_EQ(request, "go");
    for (int i = 0; i < 10'000 && reply.Send(std::to_string(i) + std::string(100, '.')); ++i) sent = i + 1;
  });
  ASSERT_TRUE(files.Open(1).ok());
  ASSERT_TRUE(files.Write(1, "g").ok());
  ASSERT_TRUE(files.Write(1, "o\nignored").ok());
  std::string text;
  int lines = 0;
  for (auto part = files.Read(1, 500); part && !part->empty(); part = files.Read(1, 500)) {
    text += *part;
    for (size_t end; (end = text.find('\n')) != std::string::npos; text.erase(0, end + 1)) {
      if (end == 0) continue;
      EXPECT_TRUE(text.starts_with(std::to_string(lines++) + "."));
    }
    EXPECT_LE(sent * 100, static_cast<size_t>(lines) * 100 + vfs::ControlFiles::kMaxUnreadBytes + 1000);
  }
  EXPECT_EQ(lines, 10'000);
}

TEST(ControlFiles, CloseCancelsCommandAndStopWaitsForIt) {
  std::atomic<int> begun{0}, ended{0};
  vfs::ControlFiles files([&](const std::string&, vfs::ControlReply& reply) {
    ++begun;
    while (reply.Send("still here")) {
    }
    EXPECT_TRUE(reply.cancelled());
    ++ended;
  });
  ASSERT_TRUE(files.Open(1).ok());
  ASSERT_TRUE(files.Open(2).ok());
  for (uint64_t handle : {1, 2}) {
    ASSERT_TRUE(files.Write(handle, "x\n").ok());
    while (files.Read(handle, 100).value_or("") == "\n") {
    }
  }
  EXPECT_EQ(begun, 2);
  files.Close(1);
  EXPECT_EQ(files.Read(1, 10).error().code(), Code::kBadHandle);
  files.Stop();
  EXPECT_EQ(ended, 2);
  EXPECT_EQ(files.Open(3).code(), Code::kBusy);
}

TEST_F(ControlTest, CompactingATreeReducesReadCost) {
  auto dir = vfs().MkDir(kRoot, kRootInode, "d", 0755);
  ASSERT_TRUE(dir);
  auto file = vfs().Create(kRoot, dir->inode.id, "f", 0644, O_RDWR);
  ASSERT_TRUE(file);
  const InodeId id = file->entry.inode.id;
  std::string content(1 << 20, 'a');
  std::mt19937 random(1);
  auto write = [&](uint64_t offset, const std::string& bytes) {
    ASSERT_TRUE(vfs().Write(id, file->opened.handle, offset, BufferSlice::CopyOf(bytes), {}));
    content.replace(offset, bytes.size(), bytes);
  };
  write(0, content);
  for (int i = 0; i < 60; ++i) {
    write(random() % (1 << 20) / 4096 * 4096 % ((1 << 20) - 4096),
          std::string(4096, static_cast<char>('b' + i % 20)));
    ASSERT_TRUE(vfs().Fsync(id, 0, false).ok());
  }
  auto before = vfs().admin().CostOfReading(id);
  ASSERT_TRUE(before);
  EXPECT_GT(before->requests, 40u);

  auto handle = OpenControl();
  ASSERT_TRUE(handle);
  ASSERT_TRUE(SendRequest(*handle, EncodeControlRequest({"compact", {{"inode", kRootInode.value}}})).ok());
  auto progress = DecodeControlLine(ReadLine(*handle));
  while (progress && progress->fields.contains("done_bytes")) progress = DecodeControlLine(ReadLine(*handle));
  ASSERT_TRUE(progress);
  EXPECT_EQ(progress->kind, ControlLine::Kind::kProgress);
  EXPECT_EQ(FieldOr<std::string>(progress->fields, "path", ""), "d/f");
  EXPECT_EQ(FieldOr<uint64_t>(progress->fields, "requests_before", 0), before->requests);
  auto result = DecodeControlLine(ReadLine(*handle));
  ASSERT_TRUE(result);
  ASSERT_EQ(result->kind, ControlLine::Kind::kResult) << result->error.ToString();
  EXPECT_EQ(FieldOr<uint64_t>(result->fields, "files", 0), 1u);
  EXPECT_EQ(FieldOr<uint64_t>(result->fields, "requests_after", 0), 1u);
  vfs().Release(inode_, *handle);
  auto read = vfs().Read(id, file->opened.handle, 0, content.size());
  ASSERT_TRUE(read);
  std::string got(TotalSize(*read), '\0');
  CopyOut(*read, got.data());
  EXPECT_TRUE(got == content);
}

}  // namespace
}  // namespace curvefs::fs
