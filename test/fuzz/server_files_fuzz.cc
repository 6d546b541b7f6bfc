// Fuzzes the small state files in a metaserver's directory; the first byte selects the file. The file must
// load, or the error must name the directory.
#include <cstdint>
#include <string>

#include "server/metaserver/process/access.h"
#include "server/metaserver/process/registration.h"
#include "server/metaserver/process/server_dir.h"
#include "test/support/sim_disk.h"

namespace curvefs::metaserver {
namespace {

constexpr const char* kFiles[] = {
    "curvefs-metaserver.toml", "mds-epoch", "peers",
    "registration.toml",       "access",    "copysets/0000000000000001/copyset.toml"};

Status ReadAll(Disk& disk) {
  ASSIGN_OR_RETURN(const auto dir, ServerDir::Open(disk, "/dir", 0));
  CURVEFS_CHECK(!dir->Peers().contains(0));
  ASSIGN_OR_RETURN(const auto copysets, dir->Copysets());
  for (const CopysetDescription& copyset : copysets)
    CURVEFS_CHECK(ParseCopyset(FormatCopyset(copyset), "").has_value());
  ASSIGN_OR_RETURN(const auto access, Access::Open(disk, "/dir"));
  (void)access->Check({.fs = 1, .token = "token", .mutates = true}, {});
  const auto registration = Registration::LoadOrCreate(disk, "/dir");
  return registration ? Status() : registration.error();
}

}  // namespace

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  if (size == 0) return 0;
  test::SimDisk disk;
  const CopysetDescription copyset{.id = raft::GroupId(1), .self = raft::ReplicaId(1), .fs = FsId(1)};
  CURVEFS_CHECK(ServerDir::Open(disk, "/dir", 1).value()->WriteDescription(copyset).ok());
  disk.SetContent(std::string("/dir/") + kFiles[data[0] % std::size(kFiles)],
                  {reinterpret_cast<const char*>(data) + 1, size - 1});
  const Status read = ReadAll(disk);
  CURVEFS_CHECK(read.ok() || read.message().contains("/dir"));
  return 0;
}

}  // namespace curvefs::metaserver
