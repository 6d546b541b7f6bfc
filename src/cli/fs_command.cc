#include <CLI/CLI.hpp>
#include <charconv>
#include <cstdio>
#include <cstdlib>
#include <memory>
#include <random>
#include <string>
#include <vector>

#include "admin/admin_client.h"
#include "base/layout.h"
#include "cli/base64.h"
#include "cli/commands.h"
#include "cli/mds_args.h"
#include "cli/progress_line.h"
#include "client/cluster_meta.h"
#include "client/mds/mds_routes.h"
#include "client/rpc/pause.h"
#include "config/values.h"
#include "fs/cluster_data.h"
#include "fs/cluster_generation.h"
#include "fs/token_file.h"
#include "mount/mounts.h"

namespace curvefs::cli {
namespace {

constexpr Duration kPause = std::chrono::milliseconds(100);
constexpr Duration kAttempt = std::chrono::seconds(3);

struct FsArgs {
  MdsArgs mds;
  std::string name, data, s3_endpoint, s3_region, s3_style, s3_ca, capacity, inodes, trash, block_size,
      chunk_size;
  std::string s3_sse, s3_storage_class;
  std::vector<std::string> lost_cache, lost_mount;
  std::string compress = "none", passphrase_file, rsa_file;
  uint32_t partitions = 0;
  bool no_wait = false, yes = false, require_token = false, delete_data = false;
};

std::string StateName(const proto::FsInfo& fs) {
  if (fs.state() == proto::FS_DELETING) return fs.data_left() ? "data left" : "being deleted";
  if (fs.incomplete()) return "incomplete";
  return fs.state() == proto::FS_NEW ? "being made" : "ready";
}

std::string CompressionOf(const proto::FsInfo& fs) {
  return fs.codes().compression().empty() ? "none" : fs.codes().compression();
}

Json ToJson(const proto::FsInfo& fs) {
  Json j{{"id", fs.fs_id()},
         {"name", fs.fs_name()},
         {"uuid", fs.uuid()},
         {"state", StateName(fs)},
         {"data", fs::DataText(fs)},
         {"capacity", fs.capacity()},
         {"inodes", fs.inodes()},
         {"trash_s", fs.trash_s()},
         {"block_size", fs.block_size()},
         {"chunk_size", fs.chunk_size()},
         {"token", fs.require_token()},
         {"token_unconfirmed", fs.require_token_pending()},
         {"compress", CompressionOf(fs)},
         {"encrypted", !fs.codes().encrypted_with().empty()}};
  if (!fs.codes().encrypted_with().empty()) j["encrypted_with"] = fs.codes().encrypted_with();
  if (fs.has_s3())
    j["s3"] = {{"endpoint", fs.s3().endpoint()},
               {"region", fs.s3().region()},
               {"style", fs.s3().style()},
               {"sse", fs.s3().sse()},
               {"storage_class", fs.s3().storage_class()},
               {"keys", fs.has_s3_keys()},
               {"read_keys", fs.has_s3_read_keys()}};
  j["waiting_caches"] = Json::array();
  for (const auto& c : fs.waiting_cache())
    j["waiting_caches"].push_back({{"id", c.id()}, {"host", c.host()}, {"dir", c.dir()}});
  j["mounts"] = Json::array();
  for (const auto& m : fs.mountpoints())
    j["mounts"].push_back({{"host", m.host()}, {"dir", m.mount_dir()}, {"session", m.session_id()}});
  return j;
}

std::string LimitText(uint64_t limit, bool bytes) {
  return limit == 0 ? "no limit" : bytes ? config::FormatSize(limit) : std::to_string(limit);
}

std::string TrashText(const proto::FsInfo& fs) {
  if (fs.trash_s() == 0) return "none";
  return "kept for " + config::FormatDuration(std::chrono::seconds(fs.trash_s()));
}

void Print(const FsArgs& args, const proto::FsInfo& fs) {
  if (args.mds.json) return PrintJson(ToJson(fs));
  std::printf("name        %s\nid          %u\nuuid        %s\nstate       %s\ndata        %s\n",
              fs.fs_name().c_str(), fs.fs_id(), fs.uuid().c_str(), StateName(fs).c_str(),
              fs::DataText(fs).c_str());
  if (fs.has_s3()) std::printf("endpoint    %s (%s)\n", fs.s3().endpoint().c_str(), fs.s3().region().c_str());
  if (!fs.s3().sse().empty()) std::printf("S3 SSE      %s\n", fs.s3().sse().c_str());
  if (!fs.s3().storage_class().empty()) std::printf("S3 class    %s\n", fs.s3().storage_class().c_str());
  std::printf(
      "capacity    %s\ninodes      %s\ntrash       %s\nblock size  %s\nchunk size  %s\nmounts      %d\n",
      LimitText(fs.capacity(), true).c_str(), LimitText(fs.inodes(), false).c_str(), TrashText(fs).c_str(),
      config::FormatSize(fs.block_size()).c_str(), config::FormatSize(fs.chunk_size()).c_str(),
      fs.mountpoints_size());
  std::printf("compression %s\n", CompressionOf(fs).c_str());
  if (!fs.codes().encrypted_with().empty())
    std::printf("encrypted   opened by its %s\n", fs.codes().encrypted_with().c_str());
  if (fs.has_s3_keys()) std::printf("S3 keys     handed to mounts that may write\n");
  if (fs.has_s3_read_keys()) std::printf("S3 keys     handed to mounts with a read-only token\n");
  if (fs.require_token())
    std::printf("token       needed to mount it%s\n",
                fs.require_token_pending() ? " (not confirmed by all metaservers)" : "");
  for (const auto& m : fs.mountpoints())
    std::printf("  %s (session %llu)\n", PlaceOf(m).c_str(), static_cast<unsigned long long>(m.session_id()));
  for (const auto& c : fs.waiting_cache())
    std::printf("uploads wait in %s of %s (cache %s)\n", AsText(c.dir()).c_str(), AsText(c.host()).c_str(),
                AsText(c.id()).c_str());
}

std::string NewUuid() {
  std::random_device device;
  std::string bytes;
  for (int i = 0; i < 16; ++i) bytes += static_cast<char>(device());
  bytes[6] = static_cast<char>((bytes[6] & 0x0f) | 0x40);  // version 4, variant 1 of RFC 4122
  bytes[8] = static_cast<char>((bytes[8] & 0x3f) | 0x80);
  return fs::UuidText(bytes);
}

// The limits are kept by the MDS, and hold at the copyset with the root, which has to be told.
Status ApplyLimits(const FsArgs& args, client::MdsClient& mds, const proto::FsInfo& fs) {
  ASSIGN_OR_RETURN(const client::CopysetRoute root, client::FindRoot(mds, fs.fs_id()));
  ASSIGN_OR_RETURN(const Duration timeout, config::ParseDuration(args.mds.timeout));
  proto::SetLimitsRequest request;
  request.mutable_header()->set_copyset_id(root.copyset);
  request.mutable_header()->set_fs_uuid(fs.uuid());
  request.set_bytes(fs.capacity());
  request.set_inodes(fs.inodes());
  Status last;
  const SteadyTime end = Clock::System().Steady() + timeout;
  do {
    for (const net::Address& address : root.servers) {
      ASSIGN_OR_RETURN(admin::AdminClient client,
                       admin::AdminClient::To(address.ToString(), args.mds.cluster, args.mds.tls, kAttempt));
      auto set = client.Call<proto::SetLimitsResponse>(admin::AdminCall::kSetLimits, request);
      if (set) return {};
      if (set.error().code() != Code::kNotLeader || last.ok()) last = set.error();
    }
    client::PauseFor(kPause);
  } while (Clock::System().Steady() < end);
  return {last.code(),
          "the limits are recorded, but do not hold yet, since the metaserver that has the root could not be "
          "told: " +
              last.message() + "; repeat 'curvefs fs update " + fs.fs_name() + "' with them"};
}

Result<uint64_t> Count(const std::string& text, const char* flag) {
  uint64_t n = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), n);
  if (error != std::errc() || end != text.data() + text.size())
    return Fail(Code::kInvalid, std::string(flag) + ": '" + text + "' is not a number");
  return n;
}

Result<uint64_t> Size(const std::string& text, const char* flag) {
  auto size = config::ParseSize(text);
  if (!size) return Fail(size.error().code(), std::string(flag) + ": " + size.error().message());
  return size;
}

Result<uint64_t> TrashSeconds(const std::string& text) {
  auto time = config::ParseDuration(text);
  if (!time) return Fail(time.error().code(), "--trash: " + time.error().message());
  const auto seconds = std::chrono::duration_cast<std::chrono::seconds>(*time);
  if (seconds != *time || static_cast<uint64_t>(seconds.count()) > kMaxTrashSeconds)
    return Fail(Code::kInvalid, "--trash is in whole seconds, at most 3650d; 0: none");
  return static_cast<uint64_t>(seconds.count());
}

// An MDS of a version without it takes the rest of the request.
Status CheckTrash(const FsArgs& args, const proto::FsInfo& fs) {
  if (args.trash.empty()) return {};
  ASSIGN_OR_RETURN(const uint64_t seconds, TrashSeconds(args.trash));
  if (fs.trash_s() == seconds) return {};
  return {Code::kNotSupported,
          "the MDS is of a version without --trash: '" + fs.fs_name() +
              "' keeps nothing that is deleted; update the MDS, then 'curvefs fs update " + fs.fs_name() +
              " --trash " + args.trash + "'"};
}

Result<proto::CreateFsRequest> CreateRequest(const FsArgs& args, const fs::ObjectsOptions& objects,
                                             fs::DataStackOptions* codes) {
  proto::CreateFsRequest request;
  request.set_fs_name(args.name);
  request.set_uuid(NewUuid());
  std::random_device random;
  request.set_attempt(uint64_t{random()} << 32 | random() | 1);
  request.set_claims(true);
  request.set_partitions(args.partitions != 0 ? args.partitions : 1);
  request.set_require_token(args.require_token);
  if (!args.capacity.empty()) {
    ASSIGN_OR_RETURN(const uint64_t bytes, Size(args.capacity, "--capacity"));
    request.set_capacity(bytes);
  }
  if (!args.inodes.empty()) {
    ASSIGN_OR_RETURN(const uint64_t n, Count(args.inodes, "--inodes"));
    request.set_inodes(n);
  }
  if (!args.trash.empty()) {
    ASSIGN_OR_RETURN(const uint64_t seconds, TrashSeconds(args.trash));
    request.set_trash_s(seconds);
  }
  if (!args.block_size.empty()) {
    ASSIGN_OR_RETURN(const uint64_t bytes, Size(args.block_size, "--block-size"));
    request.set_block_size(bytes);
  }
  if (!args.chunk_size.empty()) {
    ASSIGN_OR_RETURN(const uint64_t bytes, Size(args.chunk_size, "--chunk-size"));
    request.set_chunk_size(bytes);
  }
  RETURN_IF_ERROR(fs::DescribeData(objects, &request));
  ASSIGN_OR_RETURN(codes->compress, object::ParseCompression(args.compress));
  ASSIGN_OR_RETURN(codes->secret, fs::ReadSecret(Disk::Posix(), args.passphrase_file, args.rsa_file,
                                                 std::getenv(fs::kPassphraseVariable)));
  RETURN_IF_ERROR(fs::DescribeCodes(*codes, &request));
  return request;
}

// Until its copysets are there and its root is written.
Result<proto::FsInfo> AwaitReady(const FsArgs& args, client::MdsClient& mds, proto::FsInfo fs) {
  ASSIGN_OR_RETURN(const Duration timeout, config::ParseDuration(args.mds.timeout));
  const SteadyTime end = Clock::System().Steady() + timeout;
  while (fs.state() == proto::FS_NEW) {
    if (fs.incomplete())
      return Fail(Code::kBusy, "the creation of '" + args.name +
                                   "' has not completed; repeat 'curvefs fs create " + args.name +
                                   "' with its options");
    if (Clock::System().Steady() > end) {
      return Fail(Code::kUnavailable, "'" + args.name +
                                          "' is recorded, but its copysets are not made yet: metaservers do "
                                          "not answer the MDS, whose log says why "
                                          "('curvefs status' shows which answer). It is made when they do");
    }
    client::PauseFor(kPause);
    ASSIGN_OR_RETURN(fs, FindFs(mds, args.name));
  }
  return fs;
}

// How far a deletion has come. The MDS retains the record until kDone, so that a repeated command resumes.
enum class Deletion {
  kObjectsLeft,
  kMarkerLeft,
  kDone,
  kAbandoned,  // as kDone, but only if no other command has taken over the creation
};

Status RecordDeleted(client::MdsClient& mds, const proto::FsInfo& fs, Deletion step) {
  proto::DeleteFsInfoRequest request;
  request.set_fs_name(fs.fs_name());
  request.set_uuid(fs.uuid());
  request.set_data_left(step == Deletion::kObjectsLeft || step == Deletion::kMarkerLeft);
  request.set_objects_deleted(step == Deletion::kMarkerLeft);
  if (step == Deletion::kAbandoned) request.set_attempt(fs.creation_attempt());
  request.set_store_generation(fs.store_generation());
  auto deleted = mds.Call<proto::DeleteFsInfoResponse>("MdsService/DeleteFsInfo", request);
  // Not found any more: an answer was lost on the way.
  if (deleted || deleted.error().code() == Code::kNotFound) return {};
  if (deleted.error().code() != Code::kBusy) return deleted.error();
  const std::string where = MountsOf(fs);
  return {Code::kBusy, deleted.error().message() + (where.empty() ? "" : " (" + where + ")") +
                           "; unmount it there first. " + kDeadMounts};
}

// A restored etcd can list a file system as incomplete that has since been completed and filled.
Status CheckStoreHasNoObjects(const proto::FsInfo& fs, const fs::ObjectsOptions& objects) {
  fs::ObjectsOptions options = objects;
  if (fs.has_s3()) options.data.reset();
  ASSIGN_OR_RETURN(const fs::OpenedObjects opened,
                   fs::OpenData(Disk::Posix(), fs, options, /*read_only=*/true));
  bool found = false;
  RETURN_IF_ERROR(opened.store->List(
      ObjectId(0),
      [&](const object::ObjectName&) {
        found = true;
        return false;
      },
      nullptr));
  if (!found) return {};
  return {Code::kExists, "cannot complete '" + fs.fs_name() + "' because " + fs::DataText(fs) +
                             " already holds its objects, as after an etcd restore from an older backup. "
                             "Restore a newer backup of etcd, or choose another location with --data"};
}

// Records the file system as incomplete, claims its data store, and then lets the MDS create its copysets.
// `resumes`: the request replaces the incomplete record of an earlier command.
Result<proto::FsInfo> RecordAndClaim(client::MdsClient& mds, const proto::CreateFsRequest& request,
                                     const fs::ObjectsOptions& objects, bool resumes) {
  ASSIGN_OR_RETURN(const auto made, mds.Call<proto::CreateFsResponse>("MdsService/CreateFs", request));
  const proto::FsInfo& fs = made.fs();
  if (const Status s = fs::ClaimData(Disk::Posix(), fs, objects); !s.ok()) {
    // The earlier command may have claimed a data store. Only the record knows the UUID of that claim.
    if (!resumes && RecordDeleted(mds, fs, Deletion::kAbandoned).ok()) return Fail(s);
    return Fail(s.code(), s.message() + "; '" + fs.fs_name() +
                              "' remains incomplete: repeat the command, or delete the file system");
  }
  if (resumes) RETURN_IF_ERROR(CheckStoreHasNoObjects(fs, objects));
  proto::UpdateFsInfoRequest complete;
  complete.set_fs_name(fs.fs_name());
  complete.set_completed_attempt(request.attempt());
  ASSIGN_OR_RETURN(const auto completed,
                   mds.Call<proto::UpdateFsInfoResponse>("MdsService/UpdateFsInfo", complete));
  return completed.fs();
}

// Whether `request` asks for what `fs` is. Encryption keys cannot be compared.
bool HasSameSettings(const proto::FsInfo& fs, const proto::CreateFsRequest& request) {
  const auto layout = Layout::Make(request.block_size(), request.chunk_size());
  return layout && layout->block_size == fs.block_size() && layout->chunk_size == fs.chunk_size() &&
         fs.directory() == request.directory() &&
         fs.s3().SerializeAsString() == request.s3().SerializeAsString() &&
         fs.capacity() == request.capacity() && fs.inodes() == request.inodes() &&
         fs.trash_s() == request.trash_s() && fs.require_token() == request.require_token() &&
         fs.codes().compression() == request.codes().compression() &&
         fs.codes().encrypted_with() == request.codes().encrypted_with();
}

// Creates the file system, or continues where an interrupted command has stopped.
Result<proto::FsInfo> CreateOrResume(const FsArgs& args, client::MdsClient& mds,
                                     proto::CreateFsRequest request, const fs::ObjectsOptions& objects,
                                     const fs::DataStackOptions& codes) {
  const auto earlier = FindFs(mds, args.name);
  if (!earlier && earlier.error().code() != Code::kNotFound) return earlier;
  if (earlier && earlier->incomplete()) {
    // The data store may have been claimed with the earlier UUID, and the wrapped key depends on the UUID.
    request.set_uuid(earlier->uuid());
    RETURN_IF_ERROR(fs::DescribeCodes(codes, &request));
    return RecordAndClaim(mds, request, objects, /*resumes=*/true);
  }
  if (!earlier || earlier->creation_attempt() == 0 || !HasSameSettings(*earlier, request))
    return RecordAndClaim(mds, request, objects, /*resumes=*/false);
  proto::ListPartitionRequest list;
  list.set_fs_id(earlier->fs_id());
  ASSIGN_OR_RETURN(const auto partitions,
                   mds.Call<proto::ListPartitionResponse>("TopologyService/ListPartition", list));
  if (static_cast<uint32_t>(partitions.partition_size()) != request.partitions())
    return Fail(Code::kExists,
                "there is a file system '" + args.name + "' with another number of partitions");
  if (!earlier->codes().encrypted_with().empty())
    std::fprintf(stderr, "warning: '%s' is encrypted with the %s that the interrupted command was given\n",
                 args.name.c_str(), earlier->codes().encrypted_with().c_str());
  return earlier;
}

Status Create(const FsArgs& args) {
  auto given = [](const std::string& text) { return text.empty() ? std::nullopt : std::optional(text); };
  std::string data = args.data;
  if (data.starts_with(fs::kDirectoryData) && data.size() > fs::kDirectoryData.size())
    data = std::string(fs::kDirectoryData) + mount::AbsolutePath(data.substr(fs::kDirectoryData.size()));
  const fs::ObjectsOptions objects{.data = given(data),
                                   .s3_endpoint = given(args.s3_endpoint),
                                   .s3_region = given(args.s3_region),
                                   .s3_style = given(args.s3_style),
                                   .s3_ca = given(args.s3_ca),
                                   .s3_sse = given(args.s3_sse),
                                   .s3_storage_class = given(args.s3_storage_class)};
  fs::DataStackOptions codes;
  ASSIGN_OR_RETURN(const proto::CreateFsRequest request, CreateRequest(args, objects, &codes));
  ASSIGN_OR_RETURN(auto mds, ConnectMds(args.mds));
  ASSIGN_OR_RETURN(proto::FsInfo fs, CreateOrResume(args, *mds, request, objects, codes));
  // Each replica receives the access rules when it is created, so --require-token needs no further wait.
  if (!args.no_wait) {
    ASSIGN_OR_RETURN(fs, AwaitReady(args, *mds, std::move(fs)));
  }
  proto::UpdateFsInfoRequest finish;
  finish.set_fs_name(args.name);
  finish.set_creation_finished(true);
  // The file system is usable without this; a repeated command would then succeed instead of failing.
  (void)mds->Call<proto::UpdateFsInfoResponse>("MdsService/UpdateFsInfo", finish);
  RETURN_IF_ERROR(CheckTrash(args, fs));
  if (args.mds.json) {
    PrintJson(ToJson(fs));
    return {};
  }
  std::printf("the file system '%s' is %s; its data are in %s\nmount it:  curvefs mount mds://%s/%s MNT\n",
              fs.fs_name().c_str(), StateName(fs).c_str(), fs::DataText(fs).c_str(), args.mds.mds.c_str(),
              fs.fs_name().c_str());
  return {};
}

Status List(const FsArgs& args) {
  ASSIGN_OR_RETURN(auto mds, ConnectMds(args.mds));
  ASSIGN_OR_RETURN(const auto all,
                   mds->Call<proto::ListFsInfoResponse>("MdsService/ListFsInfo", proto::ListFsInfoRequest()));
  if (args.mds.json) {
    Json out = Json::array();
    for (const auto& fs : all.fs()) out.push_back(ToJson(fs));
    PrintJson(out);
    return {};
  }
  std::printf("%6s  %-24s %-14s %7s %12s  %s\n", "id", "name", "state", "mounts", "capacity", "data");
  for (const auto& fs : all.fs()) {
    std::printf("%6u  %-24s %-14s %7u %12s  %s\n", fs.fs_id(), fs.fs_name().c_str(), StateName(fs).c_str(),
                fs.mount_num(), LimitText(fs.capacity(), true).c_str(), fs::DataText(fs).c_str());
  }
  return {};
}

Status Info(const FsArgs& args) {
  ASSIGN_OR_RETURN(auto mds, ConnectMds(args.mds));
  ASSIGN_OR_RETURN(const proto::FsInfo fs, FindFs(*mds, args.name));
  Print(args, fs);
  return {};
}

// Reading takes it out of the environment.
Result<std::string> GivenToken() {
  static const Result<std::string> token = fs::ReadToken("");
  return token;
}

Status EndLostMount(client::MdsClient& mds, const proto::FsInfo& fs, const std::string& place) {
  const auto lost = std::ranges::find(fs.mountpoints(), place, &PlaceOf);
  if (lost == fs.mountpoints().end())
    return {Code::kNotFound, "--lost-mount HOST:DIR: there is no mount '" + place + "'; 'curvefs fs info " +
                                 fs.fs_name() + "' shows them"};
  proto::UmountFsRequest request;
  request.set_fs_name(fs.fs_name());
  request.set_host(lost->host());
  request.set_mount_dir(lost->mount_dir());
  ASSIGN_OR_RETURN(*request.mutable_token(), GivenToken());
  const auto ended = mds.Call<proto::UmountFsResponse>("MdsService/UmountFs", request);
  return ended ? Status() : ended.error();
}

// With several partitions nobody could keep them, or even take them away.
Status CheckNoQuotas(const FsArgs& args, const proto::FsInfo& fs, client::Routes routes) {
  client::ClusterMetaOptions to;
  to.routes = std::move(routes);
  to.client.fs = FsId(fs.fs_id());
  to.client.cluster = args.mds.cluster;
  to.client.owner = "curvefs fs update";
  ASSIGN_OR_RETURN(to.client.timeout, config::ParseDuration(args.mds.timeout));
  ASSIGN_OR_RETURN(to.client.connection.tls, net::LoadTls(args.mds.tls));
  ASSIGN_OR_RETURN(to.client.token, GivenToken());
  ASSIGN_OR_RETURN(const auto meta, client::ClusterMeta::Open(std::move(to)));
  ASSIGN_OR_RETURN(const auto quotas, meta->ListQuotas());
  if (std::ranges::all_of(quotas, [](const auto& q) { return q.dir == kRootInode; })) return {};
  return {Code::kNotSupported,
          "directories of '" + args.name +
              "' have quotas, which need one partition; 'curvefs quota list MNT' names them"};
}

// Returns when mounts can use them.
Status AddPartitions(const FsArgs& args, client::MdsClient& mds, const proto::FsInfo& fs) {
  ASSIGN_OR_RETURN(client::Routes routes, client::FindRoutes(mds, fs.fs_id()));
  auto open = [&] { return std::ranges::count_if(routes.partitions, &client::Routes::Partition::grows); };
  if (open() > args.partitions)
    return {Code::kInvalid, "'" + args.name + "' has " + std::to_string(open()) +
                                " partitions with room, and none can be taken away"};
  if (routes.partitions.size() == 1 && args.partitions > 1) RETURN_IF_ERROR(CheckNoQuotas(args, fs, routes));
  proto::CreatePartitionRequest request;
  request.set_fs_id(fs.fs_id());
  request.set_count(args.partitions);
  if (auto made = mds.Call<proto::CreatePartitionResponse>("TopologyService/CreatePartition", request); !made)
    return made.error();
  ASSIGN_OR_RETURN(const Duration timeout, config::ParseDuration(args.mds.timeout));
  for (const SteadyTime end = Clock::System().Steady() + timeout; open() < args.partitions;) {
    if (Clock::System().Steady() > end)
      return {Code::kUnavailable,
              "the partitions are recorded, and are made when metaservers answer the MDS ('curvefs status' "
              "shows which do)"};
    client::PauseFor(kPause);
    ASSIGN_OR_RETURN(routes, client::FindRoutes(mds, fs.fs_id()));
  }
  return {};
}

// Returns the S3 settings that `args` asks for, if the file system's data store is found through them.
Result<proto::S3Info> VerifyNewEndpoint(const FsArgs& args, const proto::FsInfo& fs) {
  if (!fs.has_s3()) {
    return Fail(Code::kInvalid, "the data of '" + fs.fs_name() + "' are in " + fs::DataText(fs) +
                                    ", not in S3; leave out the --s3-* options");
  }
  auto given = [](const std::string& text) { return text.empty() ? std::nullopt : std::optional(text); };
  const fs::ObjectsOptions settings{.s3_endpoint = given(args.s3_endpoint),
                                    .s3_region = given(args.s3_region),
                                    .s3_style = given(args.s3_style),
                                    .s3_ca = given(args.s3_ca),
                                    .s3_sse = given(args.s3_sse),
                                    .s3_storage_class = given(args.s3_storage_class)};
  ASSIGN_OR_RETURN(const fs::StoreUrl place, fs::S3Place(fs, settings));
  const auto opened = fs::OpenData(Disk::Posix(), fs, settings, /*read_only=*/true);
  // The store of an unclaimed file system has no marker yet.
  if (!opened && !(fs.unclaimed() && opened.error().code() == Code::kNotFound)) {
    return Fail(opened.error().code(), "the endpoint of '" + fs.fs_name() + "' was not changed to " +
                                           place.s3_endpoint + ": " + opened.error().message());
  }
  proto::S3Info s3 = fs.s3();
  s3.set_endpoint(place.s3_endpoint);
  s3.set_region(place.s3_region);
  s3.set_style(place.s3_style);
  s3.set_sse(place.s3_sse);
  s3.set_storage_class(place.s3_storage_class);
  return s3;
}

Status Update(const FsArgs& args) {
  const bool limits = !args.capacity.empty() || !args.inodes.empty();
  const bool moves = !args.s3_endpoint.empty() || !args.s3_region.empty() || !args.s3_style.empty() ||
                     !args.s3_sse.empty() || !args.s3_storage_class.empty();
  if (!limits && !moves && args.partitions == 0 && args.trash.empty() && args.lost_cache.empty() &&
      args.lost_mount.empty())
    return {Code::kInvalid,
            "say what is to change: --capacity SIZE, --inodes N, --trash TIME (0: no limit, no trash), "
            "--partitions N, --s3-endpoint URL"};
  proto::UpdateFsInfoRequest request;
  request.set_fs_name(args.name);
  if (!args.capacity.empty()) {
    ASSIGN_OR_RETURN(const uint64_t bytes, Size(args.capacity, "--capacity"));
    request.set_capacity(bytes);
  }
  if (!args.inodes.empty()) {
    ASSIGN_OR_RETURN(const uint64_t n, Count(args.inodes, "--inodes"));
    request.set_inodes(n);
  }
  if (!args.trash.empty()) {
    ASSIGN_OR_RETURN(const uint64_t seconds, TrashSeconds(args.trash));
    request.set_trash_s(seconds);
  }
  for (const std::string& id : args.lost_cache) request.add_lost_cache(id);
  ASSIGN_OR_RETURN(auto mds, ConnectMds(args.mds));
  ASSIGN_OR_RETURN(proto::FsInfo fs, FindFs(*mds, args.name));
  if (moves) {
    ASSIGN_OR_RETURN(*request.mutable_s3(), VerifyNewEndpoint(args, fs));
  }
  for (const std::string& place : args.lost_mount) RETURN_IF_ERROR(EndLostMount(*mds, fs, place));
  ASSIGN_OR_RETURN(const auto updated,
                   mds->Call<proto::UpdateFsInfoResponse>("MdsService/UpdateFsInfo", request));
  ASSIGN_OR_RETURN(fs, AwaitReady(args, *mds, updated.fs()));
  if (limits) RETURN_IF_ERROR(ApplyLimits(args, *mds, fs));
  if (args.partitions != 0) RETURN_IF_ERROR(AddPartitions(args, *mds, fs));
  RETURN_IF_ERROR(CheckTrash(args, fs));
  Print(args, fs);
  return {};
}

// Or one of which an earlier command has left objects.
Result<proto::FsInfo> FindToDelete(client::MdsClient& mds, const std::string& name) {
  auto found = FindFs(mds, name);
  if (found || found.error().code() != Code::kNotFound) return found;
  ASSIGN_OR_RETURN(const auto all,
                   mds.Call<proto::ListFsInfoResponse>("MdsService/ListFsInfo", proto::ListFsInfoRequest()));
  for (const auto& fs : all.fs()) {
    if (fs.fs_name() == name && fs.data_left()) return fs;
  }
  return found;
}

// Fails unless the file system owns its store. Sets fs->store_generation, which the MDS is to record.
Result<fs::OpenedObjects> OpenDataToDelete(const FsArgs& args, proto::FsInfo* fs) {
  const std::string name = "mds://" + args.mds.mds + "/" + fs->fs_name();
  std::shared_ptr<fs::MetadataGeneration> metadata = fs::MakeFinalGeneration(name, fs->store_generation());
  if (fs->state() == proto::FS_INITED) {
    ASSIGN_OR_RETURN(auto servers, client::ParseMdsList(args.mds.mds));
    ASSIGN_OR_RETURN(metadata, fs::MakeClusterGeneration({.name = name,
                                                          .fs = FsId(fs->fs_id()),
                                                          .mds = std::move(servers),
                                                          .cluster = args.mds.cluster,
                                                          .tls = args.mds.tls}));
  }
  fs::ObjectsOptions way;
  if (!args.s3_ca.empty()) way.s3_ca = args.s3_ca;
  ASSIGN_OR_RETURN(fs::OpenedObjects opened,
                   fs::OpenData(Disk::Posix(), *fs, way, /*read_only=*/false, metadata));
  if (!opened.writable.ok()) {
    return Fail(Code::kReadOnly,
                opened.writable.message() + ". To delete only the metadata, leave out --data");
  }
  fs->set_store_generation(opened.ownership->generation());
  return opened;
}

// Whether an error of OpenData says that the data store has no marker of this file system.
bool IsUnclaimed(const Status& status) {
  return status.code() == Code::kNotFound || status.code() == Code::kExists;
}

Status Delete(const FsArgs& args) {
  ASSIGN_OR_RETURN(auto mds, ConnectMds(args.mds));
  ASSIGN_OR_RETURN(proto::FsInfo fs, FindToDelete(*mds, args.name));
  if (!args.yes) {
    return {Code::kInvalid, "this takes the file system '" + args.name +
                                "' and all that is in it away for good (uuid " + fs.uuid() + ", data in " +
                                fs::DataText(fs) + "); if that is meant, add --yes"};
  }
  // That it can be reached, before there is no way back.
  fs::OpenedObjects opened;
  if (args.delete_data) {
    auto store = OpenDataToDelete(args, &fs);
    // Otherwise a missing marker may mean that the disk is not mounted.
    const bool has_no_objects = fs.incomplete() || fs.objects_deleted();
    if (!store && !(has_no_objects && IsUnclaimed(store.error()))) return store.error();
    if (store) opened = *std::move(store);
  }
  RETURN_IF_ERROR(RecordDeleted(*mds, fs, opened.store ? Deletion::kObjectsLeft : Deletion::kDone));
  uint64_t objects = 0, foreign = 0;
  if (opened.store) {
    ProgressLine line("objects deleted");
    const auto gone = fs::DeleteData(fs, *opened.store, [&](uint64_t n) { line.Show(n, 0); }, &foreign);
    line.End();
    Status s = gone ? RecordDeleted(*mds, fs, Deletion::kMarkerLeft) : gone.error();
    if (s.ok() && foreign == 0) s = opened.unclaim();
    if (s.ok()) s = RecordDeleted(*mds, fs, Deletion::kDone);
    if (!s.ok())
      return {s.code(), "'" + fs.fs_name() + "' is deleted, but perhaps not all of its data in " +
                            fs::DataText(fs) + ": " + s.ToString() +
                            "; the same command goes on with them, without --data it leaves them there"};
    objects = *gone;
    opened.give_up();
  }
  if (args.mds.json) {
    Json j{{"deleted", fs.fs_name()}, {"uuid", fs.uuid()}, {"data", fs::DataText(fs)}};
    if (args.delete_data) j["objects_deleted"] = objects;
    PrintJson(j);
  } else if (args.delete_data) {
    std::printf("'%s' is deleted, and its %llu objects in %s\n", fs.fs_name().c_str(),
                static_cast<unsigned long long>(objects), fs::DataText(fs).c_str());
    if (foreign > 0)
      std::printf("%llu other files are there, too, and are left as they are\n",
                  static_cast<unsigned long long>(foreign));
  } else {
    std::printf(
        "'%s' is deleted. Its data in %s are left there; remove them when nobody needs them (with --data it "
        "would have been done)\n",
        fs.fs_name().c_str(), fs::DataText(fs).c_str());
  }
  return {};
}

void AddS3ObjectOptions(CLI::App& command, FsArgs* args) {
  command
      .add_option("--s3-sse", args->s3_sse,
                  "Server-side encryption of new objects: s3 (SSE-S3), kms or kms:KEY_ID (SSE-KMS), or "
                  "default for the bucket's own setting")
      ->type_name("MODE");
  command
      .add_option("--s3-storage-class", args->s3_storage_class,
                  "The storage class of new objects, such as STANDARD_IA, or default for the bucket's own "
                  "setting")
      ->type_name("CLASS");
}

void AddLimits(CLI::App& command, FsArgs* args) {
  command
      .add_option("--capacity", args->capacity,
                  "The most that its files may hold together, by their lengths: 10G; 0: no limit")
      ->type_name("SIZE");
  command.add_option("--inodes", args->inodes, "The most files and directories; 0: no limit")->type_name("N");
  command
      .add_option("--trash", args->trash,
                  "How long all mounts keep what is deleted in /.trash, by the hour: 7d; 0: deleting deletes")
      ->type_name("TIME");
}

}  // namespace

void AddFs(CLI::App& app, int* exit_code) {
  auto args = std::make_shared<FsArgs>();
  CLI::App* command = app.add_subcommand("fs", "Make, list, change and delete file systems of a cluster");
  command->require_subcommand(1);
  auto add = [&](const std::string& name, const char* help, bool named, Status (*run)(const FsArgs&)) {
    CLI::App* sub = command->add_subcommand(name, help);
    if (named)
      sub->add_option("NAME", args->name, "Its name: letters, digits, '-', '_', '.'")
          ->type_name("")
          ->required();
    AddMdsOptions(*sub, &args->mds);
    sub->callback([=] { *exit_code = ExitCodeOf("fs " + name, run(*args)); });
    return sub;
  };
  CLI::App* create = add("create", "Make a file system, and wait until it can be mounted", true, &Create);
  AddMetaserverOptions(*create, &args->mds);
  create
      ->add_option("--data", args->data,
                   "Where its data are to lie: dir:PATH, a directory that every machine that mounts it "
                   "reaches under this path, or s3://BUCKET/PREFIX. "
                   "Nothing else may be there")
      ->type_name("PLACE");
  create
      ->add_option("--s3-endpoint", args->s3_endpoint,
                   "The S3 server: https://HOST or http://HOST:PORT. Default: Amazon's in the region")
      ->type_name("URL");
  create->add_option("--s3-region", args->s3_region, "The region of the bucket. Default: us-east-1")
      ->type_name("REGION");
  create->add_option("--s3-style", args->s3_style, "How the bucket is addressed")
      ->check(CLI::IsMember({"path", "virtual"}));
  create
      ->add_option("--s3-ca", args->s3_ca,
                   "A file with the certificates of the authorities that may vouch for the S3 server; each "
                   "mount names its own")
      ->type_name("FILE");
  AddS3ObjectOptions(*create, args.get());
  create->add_option("--compress", args->compress, "How its objects are compressed, for good")
      ->check(CLI::IsMember({"none", "lz4", "zstd"}));
  create
      ->add_option(
          "--encrypt-passphrase-file", args->passphrase_file,
          "A file with the passphrase that encrypts its objects, and opens them at each mount. It may "
          "also be in the environment, as CURVEFS_PASSPHRASE")
      ->type_name("FILE");
  create
      ->add_option(
          "--encrypt-rsa-key", args->rsa_file,
          "An RSA key in PEM, in place of a passphrase: the public one is enough here, each mount needs "
          "the private one")
      ->type_name("PEM");
  AddLimits(*create, args.get());
  create
      ->add_option("--block-size", args->block_size,
                   "Of the largest object, for good: a power of two from 256KiB to 4MiB, the default")
      ->type_name("SIZE");
  create
      ->add_option("--chunk-size", args->chunk_size,
                   "Of the part of a file that is indexed and compacted as one, for good: a power of two, of "
                   "1 to 256 blocks, 256MiB at most. Default: 64MiB")
      ->type_name("SIZE");
  create
      ->add_option("--partitions", args->partitions,
                   "Of its metadata, to begin with; 0: one. Several are in up to three copysets, and more "
                   "are made as those fill up")
      ->type_name("N");
  create->add_flag("--require-token", args->require_token,
                   "It is mounted with a token only ('fs token create'), from the beginning");
  create->add_flag("--no-wait", args->no_wait,
                   "Return when it is recorded; its limits are then to be set with 'fs update'");
  create->footer(
      "The keys to S3 come from the environment or ~/.aws/credentials, here and at each mount; or "
      "see\n'curvefs fs keys'.\n\nExamples:\n"
      "  curvefs fs create home --mds 10.0.0.1:8300,10.0.0.2:8300 --data s3://bucket/home --s3-endpoint "
      "https://s3.example.org --capacity 1T\n"
      "  CURVEFS_MDS=127.0.0.1:8300 curvefs fs create scratch --data dir:/shared/scratch --compress lz4 "
      "--encrypt-passphrase-file /etc/curvefs/scratch.pass");
  add("list", "List the file systems, with those that are being made or deleted", false, &List)
      ->footer("Example:\n  curvefs fs list --mds 10.0.0.1:8300 --json");
  add("info", "Show a file system: its limits, where its data are, who has mounted it", true, &Info)
      ->footer("Example:\n  curvefs fs info home --mds 10.0.0.1:8300");
  CLI::App* update =
      add("update", "Change the limits, trash, partitions or S3 endpoint of a file system, mounted or not",
          true, &Update);
  AddMetaserverOptions(*update, &args->mds);
  AddLimits(*update, args.get());
  update
      ->add_option("--partitions", args->partitions,
                   "More of them, for new directories. With several there are no quotas or usage of "
                   "directories, and there is no way back")
      ->type_name("N");
  update
      ->add_option(
          "--lost-cache", args->lost_cache,
          "A cache disk that 'fs info' names, and that will not come back: what waited there for its "
          "upload is lost, and nobody waits for it any more")
      ->type_name("ID");
  update
      ->add_option("--lost-mount", args->lost_mount,
                   "A mount of another program that has gone without a word; those of curvefs are "
                   "forgotten by themselves")
      ->type_name("HOST:DIR");
  update
      ->add_option("--s3-endpoint", args->s3_endpoint,
                   "A new address of the S3 server. The file system's bucket and prefix must be found there")
      ->type_name("URL");
  update->add_option("--s3-region", args->s3_region, "A new region of the bucket")->type_name("REGION");
  update->add_option("--s3-style", args->s3_style, "How the bucket is addressed from now on")
      ->check(CLI::IsMember({"path", "virtual"}));
  update
      ->add_option("--s3-ca", args->s3_ca,
                   "CA certificates with which this command verifies the new endpoint")
      ->type_name("FILE");
  AddS3ObjectOptions(*update, args.get());
  update->footer(
      "Mounts learn of it within ten seconds, of partitions within a minute.\n\nExamples:\n"
      "  curvefs fs update home --capacity 2T --mds 10.0.0.1:8300\n"
      "  curvefs fs update home --trash 7d\n"
      "  curvefs fs update home --s3-endpoint https://s3.new.example.org");
  CLI::App* remove = add("delete", "Delete a file system that nobody has mounted", true, &Delete);
  AddMetaserverOptions(*remove, &args->mds);
  remove->add_flag("--yes", args->yes, "Do it");
  remove->add_flag(
      "--data", args->delete_data,
      "Delete its objects, too, from here: the directory must be reachable, for S3 the keys known");
  remove->add_option("--s3-ca", args->s3_ca, "Authorities that may vouch for the S3 server")
      ->type_name("FILE");
  remove->footer(
      "Examples:\n  curvefs fs delete scratch --yes --mds 10.0.0.1:8300\n"
      "  curvefs fs delete scratch --yes --data");
  AddFsToken(*command, exit_code);
  AddFsKeys(*command, exit_code);
  command->footer(
      "Examples:\n"
      "  curvefs fs create home --mds 10.0.0.1:8300,10.0.0.2:8300 --data dir:/shared/home\n"
      "  curvefs mount mds://10.0.0.1:8300,10.0.0.2:8300/home /mnt");
}

}  // namespace curvefs::cli
