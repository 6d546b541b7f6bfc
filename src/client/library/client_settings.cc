#include "client/library/client_settings.h"

#include <limits.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <fstream>

#include "client/local_state/mount_source.h"
#include "client/meta/mds/invitation.h"
#include "client/options/mount_environment.h"
#include "common/base/format.h"
#include "common/config/option_table.h"

namespace curvefs::library {
namespace {

// These configure the kernel, or the handling of its requests.
constexpr auto kMountOnlyOptions =
    std::to_array<std::string_view>({"allow-other", "allow-idmap", "threads", "direct-io", "metrics"});

Result<config::OptionValues> ParseOptions(const std::vector<std::string>& options) {
  config::OptionValues values;
  for (const std::string& text : options) {
    const size_t equals = text.find('=');
    const std::string name = text.substr(0, equals);
    const config::Option* option = config::FindMountOption(name);
    if (option == nullptr) {
      return Fail(Code::kInvalid, fmt::format("unknown option '{}'{}", name,
                                              config::SuggestOption(config::MountOptionTable(), name)));
    }
    if (std::ranges::count(kMountOnlyOptions, option->name) > 0)
      return Fail(Code::kInvalid, fmt::format("the option '{}' applies only to a mount; omit it", name));
    if (equals == text.npos && option->kind != config::OptionKind::kSwitch)
      return Fail(Code::kInvalid, fmt::format("the option '{0}' needs a value: {0}=VALUE", name));
    values.emplace_back(option->name, equals == text.npos ? "true" : text.substr(equals + 1));
  }
  return values;
}

// A mount outlives the programs that use it, but the library does not. It therefore stores a change before it
// acknowledges it. A signal cannot end its wait for a server, so that wait has a limit.
void ApplyLibraryDefaults(config::MountConfig* config) {
  if (!config->is_given("sync-close")) config->sync_close = true;
  if (!config->is_given("sync-metadata")) config->sync_metadata = true;
  if (!config->is_given("timeout")) config->timeout = std::chrono::seconds(60);
  if (!config->is_given("log-level")) config->log_level = "warn";
}

// umask(2) can read the mask only by changing it, which would affect other threads.
uint32_t ProcessUmask() {
  std::ifstream status("/proc/self/status");
  for (std::string line; std::getline(status, line);) {
    if (line.starts_with("Umask:")) return static_cast<uint32_t>(std::strtoul(line.c_str() + 6, nullptr, 8));
  }
  return 022;
}

Status SetIdentity(const curvefs_identity* identity, ContextOptions* out) {
  if (identity == nullptr) {
    std::vector<gid_t> groups(NGROUPS_MAX);
    const int count = std::max(::getgroups(NGROUPS_MAX, groups.data()), 0);
    out->user = {::geteuid(), ::getegid(), {groups.begin(), groups.begin() + count}};
    out->umask = ProcessUmask();
    return {};
  }
  if (identity->uid == UINT32_MAX || identity->gid == UINT32_MAX || identity->group_count > NGROUPS_MAX ||
      identity->umask > 0777)
    return {Code::kInvalid, "the uid, the gid, the number of groups or the umask is out of range"};
  out->user = {identity->uid, identity->gid, {identity->groups, identity->groups + identity->group_count}};
  out->umask = identity->umask;
  return {};
}

}  // namespace

Result<ClientSettings> MakeClientSettings(std::string source, std::vector<std::string> options,
                                          const curvefs_identity* identity) {
  if (client::IsInvitationSource(source)) {
    ASSIGN_OR_RETURN(source, setup::ResolveInvitation(source, &options));
  }
  const bool is_cluster = fs::IsClusterSource(source);
  if (source.empty() || (!is_cluster && source.contains("://"))) {
    return Fail(Code::kInvalid,
                "the source must be an invitation, mds://HOST:PORT/NAME, or the directory of a standalone "
                "file system");
  }
  ClientSettings settings;
  RETURN_IF_ERROR(SetIdentity(identity, &settings.context));
  setup::MountRequest& request = settings.request;
  (is_cluster ? request.cluster : request.dir) = source;
  ASSIGN_OR_RETURN(const config::OptionValues values, ParseOptions(options));
  ASSIGN_OR_RETURN(request.config, setup::ResolveMountConfig(
                                       Disk::Posix(), request.dir,
                                       [](const char* name) { return std::getenv(name); }, {}, values));
  ApplyLibraryDefaults(&request.config);
  RETURN_IF_ERROR(setup::CheckPathOwners(request));
  setup::MakePathsAbsolute(&request);
  RETURN_IF_ERROR(setup::CheckOptions(request));
  ASSIGN_OR_RETURN(settings.credentials, setup::ReadCredentials(request, fs::TokenVariable::kRetain));
  settings.context.sync_metadata = request.config.sync_metadata;
  settings.context.protections = Protections::OfThisMachine();
  return settings;
}

}  // namespace curvefs::library
