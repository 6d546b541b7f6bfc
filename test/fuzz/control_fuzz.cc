// Fuzzes the commands that a mount receives through its control file.

#include "client/assembly/support_test.h"
#include "client/commands/control_commands.h"
#include "client/control/control_server.h"
#include "common/base/status.h"
#include "test/fuzz/fuzzer.h"
#include "test/support/sim_disk.h"
#include "tools/fsck/fsck.h"

namespace curvefs::fs {
namespace {

// Fuzzes the decoders of the .curvefs.control protocol. A decoded request must survive a round trip.
void FuzzControlRequest(std::string_view text) {
  (void)fs::DecodeControlLine(text);
  auto request = fs::DecodeControlRequest(text);
  if (!request) return;
  auto again = fs::DecodeControlRequest(fs::EncodeControlRequest(*request));
  CURVEFS_CHECK(again.has_value());
  CURVEFS_CHECK(again->arguments.size() == request->arguments.size());
}
const fuzz::Target kFuzzControlRequest("control", 0, FuzzControlRequest);

// Creates the directory /d (inode 2), the file /d/f (inode 3), and the deleted file /d/g.
void Populate(vfs::Vfs& vfs) {
  const InodeId dir = vfs.MkDir(kRoot, kRootInode, "d", 0755).value().inode.id;
  for (const char* name : {"f", "g"}) {
    const auto file = vfs.Create(kRoot, dir, name, 0644, O_RDWR).value();
    const InodeId id = file.entry.inode.id;
    CURVEFS_CHECK(vfs.Write(id, file.opened.handle, 0, BufferSlice::CopyOf("data"), {}).has_value());
    CURVEFS_CHECK(vfs.Fsync(id, file.opened.handle, false).ok());
    vfs.Release(id, file.opened.handle);
  }
  CURVEFS_CHECK(vfs.Unlink(kRoot, dir, "g").ok());
}

// Runs each piece as a command on a new standalone file system, which must pass fsck afterwards.
void FuzzControlCommands(std::string_view input) {
  std::vector<ControlRequest> requests;
  while (!input.empty() && requests.size() < 8) {
    auto request = DecodeControlRequest(fuzz::TakePiece(&input));
    if (!request) return;
    if (request->command == "trace") request->arguments["milliseconds"] = uint64_t{1};
    requests.push_back(*std::move(request));
  }
  test::SimDisk disk;
  FileSystemOptions options;
  options.standalone.seed = 1;
  options.standalone.copyset.journal.segment_bytes = 64 << 10;
  options.vfs.trash = std::chrono::hours(1);
  auto fs = FileSystem::Open(disk, Clock::System(), "/fs", options).value();
  Populate(fs->vfs());
  size_t succeeded = 0;
  for (const ControlRequest& request : requests) {
    ControlProgress progress([](const ControlFields&) {});
    const auto result = RunControlCommand(*fs, request, progress);
    if (!result) continue;
    if (++succeeded == requests.size()) fuzz::NoteAccepted();
    CURVEFS_CHECK(NumberIn(*result, "uid") == NumberIn(request.arguments, "uid"));
  }
  CURVEFS_CHECK(fs->Shutdown().ok());
  fs.reset();
  CURVEFS_CHECK(tools::Fsck(disk, "/fs", {}).value().errors == 0);
}
const fuzz::Target kFuzzControlCommands("control", 1, FuzzControlCommands);

}  // namespace
}  // namespace curvefs::fs
