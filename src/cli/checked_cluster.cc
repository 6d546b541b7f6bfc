#include "cli/checked_cluster.h"

#include <unistd.h>

#include <CLI/CLI.hpp>
#include <algorithm>
#include <utility>

#include "cli/cluster_data.h"
#include "cli/cluster_generation.h"
#include "cli/find_copyset.h"
#include "cli/mds_args.h"
#include "cli/mount_identity.h"
#include "cli/mounts.h"
#include "cli/token_file.h"
#include "client/cluster/mds_session.h"
#include "object/coded/coded_store.h"

namespace curvefs::cli {
namespace {

constexpr Duration kTimeout = std::chrono::seconds(30);  // of a call while nobody answers

std::optional<std::string> Given(const std::string& text) {
  return text.empty() ? std::nullopt : std::optional(text);
}

Result<ClusterState::Options> HowToAsk(const ClusterArgs& args) {
  ClusterState::Options options;
  options.client.cluster = args.cluster;
  CURVEFS_TRY(options.client.connection.tls, net::LoadTls(args.tls));
  CURVEFS_TRY(options.client.token, ReadToken(args.token_file));
  options.client.owner = HostName() + " " + std::to_string(::getpid()) + " check";
  options.client.timeout = kTimeout;
  return options;
}

// The MDS gives the wrapped key only to a client that may mount the file system, so this opens a mount
// session and closes it again.
Result<std::string> FetchWrappedKey(const ClusterPlace& place, const ClusterArgs& args,
                                    const std::string& token) {
  CURVEFS_TRY(const auto session,
              client::MdsSession::Begin({.mds = place.servers,
                                         .tls = args.tls,
                                         .fs = place.fs,
                                         .token = token,
                                         .host = HostName(),
                                         .mount_dir = "(fsck " + std::to_string(::getpid()) + ")",
                                         .client = MountIdentity()}));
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
  CURVEFS_TRY(const ClusterPlace place, ParseClusterPlace(place_text));
  CURVEFS_TRY(ClusterState::Options options, HowToAsk(args));
  ObjectsOptions objects;
  objects.data = Given(args.data);
  objects.s3_ca = Given(args.s3_ca);
  CheckedCluster checked;
  if (!place.by_name()) {
    CURVEFS_TRY(FoundCopyset found,
                FindCopyset(disk, place, args.cluster, args.tls, options.client.token, objects, read_only));
    options.client.fs = found.fs;
    options.routes = std::move(found.routes);
    checked.opened = std::move(found.opened);
    checked.state = std::make_unique<ClusterState>(std::move(options));
    return checked;
  }
  CURVEFS_TRY(checked.mds, client::MdsClient::To({.servers = place.servers, .tls = args.tls}));
  CURVEFS_TRY(const proto::FsInfo fs, FindFs(*checked.mds, place.fs));
  if (fs.state() != proto::FS_INITED)
    return Fail(Code::kUnavailable, "'" + place.fs + "' is not ready yet; 'curvefs fs info' shows it");
  CURVEFS_TRY(auto metadata, MakeClusterGeneration({.name = place_text,
                                                    .fs = FsId(fs.fs_id()),
                                                    .mds = place.servers,
                                                    .cluster = args.cluster,
                                                    .tls = args.tls,
                                                    .token = options.client.token}));
  CURVEFS_TRY(checked.opened, OpenData(disk, fs, objects, read_only, std::move(metadata)));
  CURVEFS_TRY(FsDescription description, DescriptionOf(fs));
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
      CURVEFS_TRY(description.wrapped_key, FetchWrappedKey(place, args, options.client.token));
    }
    CURVEFS_TRY(DataStack stack,
                MakeDataStack(disk, {description, place_text}, std::move(checked.opened.store),
                              {.secret = args.secret}, StackUse::kCheck));
    checked.opened.store = std::move(stack.objects);
  }
  options.client.fs = FsId(fs.fs_id());
  CURVEFS_TRY(options.routes, client::FindRoutes(*checked.mds, fs.fs_id()));
  options.find = [mds = checked.mds.get(), id = fs.fs_id()] { return client::FindRoutes(*mds, id); };
  checked.state = std::make_unique<ClusterState>(std::move(options));
  return checked;
}

}  // namespace curvefs::cli
