#include "cli/checked_cluster.h"

#include <unistd.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <utility>

#include "cli/mds_args.h"
#include "client/mds/mds_session.h"
#include "fs/cluster_data.h"
#include "fs/cluster_generation.h"
#include "fs/find_copyset.h"
#include "fs/mount_identity.h"
#include "fs/token_file.h"
#include "mount/mounts.h"
#include "object/codec/codec_store.h"

namespace curvefs::cli {
namespace {

constexpr Duration kTimeout = std::chrono::seconds(30);  // of a call while nobody answers

std::optional<std::string> Given(const std::string& text) {
  return text.empty() ? std::nullopt : std::optional(text);
}

Result<tools::ClusterState::Options> HowToAsk(const ClusterArgs& args) {
  tools::ClusterState::Options options;
  options.client.cluster = args.cluster;
  ASSIGN_OR_RETURN(options.client.connection.tls, net::LoadTls(args.tls));
  ASSIGN_OR_RETURN(options.client.token, fs::ReadToken(args.token_file));
  options.client.owner = mount::HostName() + " " + std::to_string(::getpid()) + " check";
  options.client.timeout = kTimeout;
  return options;
}

// The MDS gives the wrapped key only to a client that may mount the file system, so this opens a mount
// session and closes it again.
Result<std::string> FetchWrappedKey(const fs::MountSource& place, const ClusterArgs& args,
                                    const std::string& token) {
  ASSIGN_OR_RETURN(const auto session,
                   client::MdsSession::Begin({.mds = place.servers,
                                              .tls = args.tls,
                                              .fs = place.fs,
                                              .token = token,
                                              .host = mount::HostName(),
                                              .mount_dir = "(fsck " + std::to_string(::getpid()) + ")",
                                              .client = fs::MountIdentity()}));
  return session->fs().codes().wrapped_key();
}

}  // namespace

void AddClusterOptions(CLI::App& command, ClusterArgs* args) {
  args->options = AddTlsOptions(command, &args->tls);
  auto add = [&](const char* flag, std::string* value, const char* text, const char* type) {
    args->options.push_back(command.add_option(flag, *value, text)->type_name(type));
    return args->options.back();
  };
  OrEnvironment(add("--cluster", &args->cluster,
                    "In a cluster: the name that the metaservers were given, if they were", "NAME"),
                &args->cluster, "CURVEFS_CLUSTER");
  add("--token-file", &args->token_file,
      "In a cluster: the token of the file system, one that allows to write, if it needs one; or in the "
      "environment as CURVEFS_TOKEN",
      "FILE");
  add("--data", &args->data,
      "In a cluster: dir:PATH, where the directory with the data is on this machine, if it is elsewhere",
      "PLACE");
  add("--s3-ca", &args->s3_ca, "In a cluster: authorities that may vouch for the S3 server", "FILE");
}

Status CheckNoClusterOptions(const ClusterArgs& args) {
  const auto given =
      std::ranges::find_if(args.options, [](CLI::Option* option) { return option->count() > 0; });
  if (given == args.options.end()) return {};
  return {Code::kInvalid,
          (*given)->get_name() + " is about a cluster's file system, which is named mds://HOST:PORT/NAME"};
}

Result<CheckedCluster> OpenCluster(Disk& disk, const std::string& place_text, const ClusterArgs& args,
                                   bool read_only) {
  ASSIGN_OR_RETURN(const fs::MountSource place, fs::ParseClusterPlace(place_text));
  ASSIGN_OR_RETURN(tools::ClusterState::Options options, HowToAsk(args));
  fs::ObjectsOptions objects;
  objects.data = Given(args.data);
  objects.s3_ca = Given(args.s3_ca);
  CheckedCluster checked;
  if (!place.by_name()) {
    ASSIGN_OR_RETURN(fs::FoundCopyset found, fs::FindCopyset(disk, place, args.cluster, args.tls,
                                                             options.client.token, objects, read_only));
    options.client.fs = found.fs;
    options.routes = std::move(found.routes);
    checked.opened = std::move(found.opened);
    checked.state = std::make_unique<tools::ClusterState>(std::move(options));
    return checked;
  }
  ASSIGN_OR_RETURN(checked.mds, client::MdsClient::To({.servers = place.servers, .tls = args.tls}));
  ASSIGN_OR_RETURN(const proto::FsInfo fs, FindFs(*checked.mds, place.fs));
  if (fs.state() != proto::FS_INITED)
    return Fail(Code::kUnavailable, "'" + place.fs + "' is not ready yet; 'curvefs fs info' shows it");
  ASSIGN_OR_RETURN(auto metadata, fs::MakeClusterGeneration({.name = place_text,
                                                             .fs = FsId(fs.fs_id()),
                                                             .mds = place.servers,
                                                             .cluster = args.cluster,
                                                             .tls = args.tls,
                                                             .token = options.client.token}));
  ASSIGN_OR_RETURN(checked.opened, fs::OpenData(disk, fs, objects, read_only, std::move(metadata)));
  ASSIGN_OR_RETURN(fs::FsDescription description, fs::DescriptionOf(fs));
  checked.mounted = fs.mount_num() > 0;
  checked.mounts = MountsOf(fs);
  checked.encrypted = !fs.codes().encrypted_with().empty();
  for (const auto& cache : fs.waiting_cache())
    checked.waits += (checked.waits.empty() ? "" : ", ") + cache.host() + ":" + cache.dir();
  if (checked.encrypted && !args.secret.given()) {  // enough to list objects and to read their sizes
    checked.opened.store =
        object::MakeCodedStore(std::move(checked.opened.store),
                               {.compression = description.compress, .encrypted = true, .key = std::nullopt});
  } else {
    if (checked.encrypted) {
      ASSIGN_OR_RETURN(description.wrapped_key, FetchWrappedKey(place, args, options.client.token));
    }
    ASSIGN_OR_RETURN(fs::DataStack stack,
                     fs::MakeDataStack(disk, {description, place_text}, std::move(checked.opened.store),
                                       {.secret = args.secret}, fs::StackUse::kCheck));
    checked.opened.store = std::move(stack.objects);
  }
  options.client.fs = FsId(fs.fs_id());
  ASSIGN_OR_RETURN(options.routes, client::FindRoutes(*checked.mds, fs.fs_id()));
  options.find = [mds = checked.mds.get(), id = fs.fs_id()] { return client::FindRoutes(*mds, id); };
  checked.state = std::make_unique<tools::ClusterState>(std::move(options));
  return checked;
}

}  // namespace curvefs::cli
