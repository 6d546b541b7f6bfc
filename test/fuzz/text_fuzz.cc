// Fuzzes configuration files, state files and option values.

#include "client/assembly/data_stack.h"
#include "client/assembly/mount_meters.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "common/config/config.h"
#include "common/config/values.h"
#include "common/net/recovery_key.h"
#include "common/net/token.h"
#include "meta/kv/write_batch.h"
#include "server/metaserver/process/access.h"
#include "server/metaserver/process/registration.h"
#include "server/metaserver/process/run_history.h"
#include "server/metaserver/process/server_dir.h"
#include "test/fuzz/fuzzer.h"
#include "test/support/sim_disk.h"
#include "tools/admin/activity.h"
#include "tools/backup/dump.h"
#include "tools/cli/fs_source.h"
#include "tools/devcluster/plan.h"

namespace curvefs::fs {
namespace {

// Fuzzes the parsers of text that users write or edit: configuration files, dump lines and option values. No
// library exception may escape, and an accepted dump line must be storable.
void FuzzText(std::string_view text) {
  (void)config::ParseConfigFile(text, "mds.toml");
  (void)fs::ParseDescription(text, "curvefs.toml");
  fuzz::RoundTrip(text, devcluster::ParsePlan, devcluster::FormatPlan);
  fuzz::RoundTrip(text, fs::ParseMountSource, std::mem_fn(&fs::MountSource::ToString));
  fuzz::RoundTrip(text, config::ParseSize, config::FormatSize);
  fuzz::RoundTrip(text, config::ParseDuration, config::FormatExactDuration);
  fuzz::RoundTrip(text, net::ParseToken, std::identity());
  fuzz::RoundTrip(text, net::ParseRecoveryKey, std::identity());
  (void)config::ParseCount(text);
  (void)config::ParsePastTime(std::string(text), Timestamp{1});
  (void)fs::ParseMountInfo(text);
  (void)fs::ParseStats(text);
  (void)admin::ParseSessionOwner(std::string(text));
  (void)cli::ParseFileUrl(std::string(text), "127.0.0.1:1");
  if (const auto pair = tools::PairFromJson(text)) {
    kv::WriteBatch().Set(pair->key, pair->value);
    const auto again = tools::PairFromJson(tools::PairToJson(pair->key, pair->value));
    CURVEFS_CHECK(again && again->key == pair->key && again->value == pair->value);
  }
}
const fuzz::Target kFuzzText("text", 0, FuzzText);

// Fuzzes the parser of DIR/writeback, the list of write-back cache directories. The input must be rejected or
// survive a round trip.
void FuzzWritebackMark(std::string_view input) {
  auto dirs = fs::ParseWritebackMark(input);
  if (!dirs) {
    CURVEFS_CHECK(dirs.error().code() == Code::kCorrupt);
    return;
  }
  auto again = fs::ParseWritebackMark(fs::FormatWritebackMark(*dirs));
  CURVEFS_CHECK(again && *again == *dirs);
}
const fuzz::Target kFuzzWritebackMark("text", 1, FuzzWritebackMark);

}  // namespace
}  // namespace curvefs::fs

namespace curvefs::metaserver {
namespace {

#if CURVEFS_RAFT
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
  return StatusOnly(registration);
}

// Fuzzes the small state files in a metaserver's directory; the first byte selects the file. The file must
// load, or the error must name the directory.
void FuzzServerFiles(std::string_view input) {
  if (input.empty()) return;
  fuzz::RoundTrip(input.substr(1), RunHistory::Parse, std::mem_fn(&RunHistory::Format));
  test::SimDisk disk;
  const CopysetDescription copyset{.id = raft::GroupId(1), .self = raft::ReplicaId(1), .fs = FsId(1)};
  CURVEFS_CHECK(ServerDir::Open(disk, "/dir", 1).value()->WriteDescription(copyset).ok());
  disk.SetContent(std::string("/dir/") + kFiles[fuzz::ByteAt(input, 0) % std::size(kFiles)],
                  std::string(input.substr(1)));
  const Status read = ReadAll(disk);
  CURVEFS_CHECK(read.ok() || read.message().contains("/dir"));
}
const fuzz::Target kFuzzServerFiles("text", 2, FuzzServerFiles);
#endif

}  // namespace
}  // namespace curvefs::metaserver
