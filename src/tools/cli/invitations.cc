#include "tools/cli/invitations.h"

#include <absl/strings/str_join.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <cstring>
#include <optional>

#include "client/local_state/token_file.h"
#include "common/base/disk.h"
#include "common/net/authority.h"
#include "tools/admin/topology.h"
#include "tools/server/host.h"

namespace curvefs::cli {
namespace {

using client::Invitation;

void HideCredential(char* text) {
  if (char* url = std::strstr(text, "curvefs://")) {
    const std::string_view credential = Invitation::CredentialOf(url);
    std::fill_n(const_cast<char*>(credential.data()), credential.size(), '*');
  }
}

void ExportAccess(const std::string& mds, const net::TlsFiles& tls) {
  for (const auto& [name, value] : {std::pair("CURVEFS_MDS", mds),
                                    {"CURVEFS_TLS_CA", tls.ca},
                                    {"CURVEFS_TLS_CERT", tls.cert},
                                    {"CURVEFS_TLS_KEY", tls.key}})
    if (!value.empty()) ::setenv(name, value.c_str(), /*replace=*/1);
}

// A URL with other addresses may belong to a cluster without TLS.
void UseLocalServer(const std::vector<std::string>& args) {
  if (std::getenv("CURVEFS_MDS") != nullptr || std::getenv("CURVEFS_TLS_CERT") != nullptr) return;
  const server::HostAccess access = server::ReadHostAccess(server::DefaultHostDir());
  const net::KnownServers& known = access.servers;
  const auto names_other_cluster = [&](const std::string& arg) {
    const bool has_address =
        arg.starts_with("mds://") || (arg.starts_with("curvefs://") && arg.rfind(':') > arg.find(':'));
    return arg.starts_with("--mds") || arg.starts_with("--tls-") ||
           (has_address &&
            std::ranges::none_of(known.all, [&](const std::string& a) { return arg.contains(a); }));
  };
  if (!known.current.empty() && std::ranges::none_of(args, names_other_cluster))
    ExportAccess(absl::StrJoin(known.current, ","), access.tls);
}

}  // namespace

std::vector<std::string> TakeArguments(int argc, char** argv) {
  std::vector<std::string> args(argv, argv + argc);
  std::for_each(argv, argv + argc, HideCredential);
  return args;
}

Status SelectCredentials(std::vector<std::string>* args) {
  constexpr std::string_view kOption = "--invitation";
  std::string given;
  if (char* variable = std::getenv("CURVEFS_INVITATION")) {
    given = variable;
    HideCredential(variable);
    ::unsetenv("CURVEFS_INVITATION");
  }
  const std::string command = args->size() > 1 ? (*args)[1] : "";
  if (command == "mds" || command == "metaserver" || command == "cluster" ||
      (command == "server" && std::ranges::count(*args, "join") > 0))
    return {};
  std::optional<Invitation> invitation;
  for (size_t i = 1; i < args->size(); ++i) {
    std::string& arg = (*args)[i];
    const bool joined = arg.starts_with(std::string(kOption) + "="), separate = (*args)[i - 1] == kOption;
    const std::string_view credential = Invitation::CredentialOf(arg);
    if (!joined && !separate && (credential.empty() || command == "mount")) continue;
    ASSIGN_OR_RETURN(const Invitation found, Invitation::Read(arg.substr(joined ? kOption.size() + 1 : 0)));
    if (invitation && invitation->secret != found.secret)
      return {Code::kInvalid, "a command can use only one invitation"};
    invitation = found;
    if (joined || separate)
      HideCredential(arg.data());
    else
      arg.erase(static_cast<size_t>(credential.data() - arg.data()), credential.size() + 1);
  }
  if (!invitation && !given.empty()) {
    ASSIGN_OR_RETURN(invitation, Invitation::Read(given));
  }
  if (!invitation && command != "mount") UseLocalServer(*args);
  if (!invitation) return {};
  ASSIGN_OR_RETURN(const client::InvitedAccess access, client::OpenInvitation(*invitation));
  ExportAccess(access.mds, access.tls);
  if (!access.token_file.empty() && std::getenv("CURVEFS_TOKEN") == nullptr) {
    ASSIGN_OR_RETURN(const std::string token, fs::ReadToken(access.token_file));
    ::setenv("CURVEFS_TOKEN", token.c_str(), /*replace=*/1);
    ::setenv("CURVEFS_TOKEN_FILE", access.token_file.c_str(), /*replace=*/1);
  }
  // Some commands contact a metaserver before the MDS.
  auto enrollment = client::Enrollment::Find(access.tls);
  return enrollment && !enrollment->usable() && command != "mount"
             ? enrollment->Renew(std::chrono::seconds(30))
             : Status();
}

Result<Invitation> NewInvitation(admin::Cluster& cluster) {
  return client::NewInvitation(cluster.mds(), cluster.options().tls);
}

Result<std::pair<admin::CreatedToken, std::string>> InviteToFs(admin::Cluster& cluster, const std::string& fs,
                                                               admin::CreateTokenOptions options) {
  ASSIGN_OR_RETURN(Invitation invitation, NewInvitation(cluster));
  invitation.fs = fs;
  invitation.single_use = options.single_use;
  options.encode = [&](const std::string& secret) {
    invitation.secret = secret;
    return invitation.ToString();
  };
  ASSIGN_OR_RETURN(const admin::CreatedToken token, admin::CreateToken(cluster, fs, options));
  return std::pair(token, options.encode(token.secret));
}

std::string OfferMount(admin::Cluster& cluster, const proto::FsInfo& fs, bool share_keys,
                       const std::optional<std::string>& s3_ca, Json* json) {
  const auto invited = InviteToFs(cluster, fs.fs_name(), {.comment = "the first invitation"});
  if (!invited && invited.error() != Code::kNotSupported)
    PrintWarning(fmt::format("{}; create an invitation with 'curvefs fs invite {}'",
                             invited.error().message(), fs.fs_name()));
  if (!invited) return "";
  std::string text;
  if (share_keys && fs.has_s3()) {
    const Status shared = admin::SetS3Keys(cluster, fs.fs_name(), admin::S3KeysUser::kMounts, s3_ca);
    text = shared.ok()
               ? "Read-write clients get your S3 credentials from the cluster; see 'curvefs help fs keys'.\n"
               : fmt::format("Each client needs its own credentials for the data store: {}.\n",
                             shared.message());
  }
  (*json)["invitation"] = invited->second;
  return fmt::format(
      "{}Run this on each client. The invitation is a secret, and grants access to all files:\n"
      "  curvefs mount {} /mnt",
      text, invited->second);
}

}  // namespace curvefs::cli
