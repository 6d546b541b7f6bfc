#include "client/meta/mds/invitation.h"

#include <absl/strings/ascii.h>
#include <absl/strings/escaping.h>
#include <absl/strings/str_join.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <filesystem>

#include "client/meta/mds/mds_client.h"
#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/base/private_path.h"
#include "common/net/authority.h"
#include "common/net/token.h"
#include "meta/proto/topology.pb.h"

namespace curvefs::client {
namespace {

constexpr std::string_view kInvitationScheme = "curvefs://", kSecretPrefix = "cfs_", kPemBegin = "-----BEGIN";
constexpr size_t kHashBytes = 32, kMaxInvitationBytes = 4096;
constexpr char kSingleUseFlag = 4;  // In the first byte of the credential, whose lower bits are the kind.
constexpr char kEnrollmentFile[] = "/enrollment", kEnrolledTokenFile[] = "/token";

// Waits until the MDS leader has a certificate from the invitation's authority. Each host adopts a new
// authority at its own pace, and the holder of the invitation would reject a leader that is late.
Status AwaitAuthority(const Invitation& invitation) {
  constexpr Duration kTimeout = std::chrono::seconds(30);
  ASSIGN_OR_RETURN(const auto servers, ParseMdsList(invitation.servers));
  ASSIGN_OR_RETURN(
      const auto mds,
      MdsClient::Create(
          {.servers = servers, .timeout = kTimeout, .silence = kTimeout, .authority = invitation.authority}));
  // The leader refuses an empty request, but only after a successful handshake.
  const auto reply = mds->Call<proto::EnrollResponse>("MembershipService/Enroll", proto::EnrollRequest());
  if (reply || reply.error() != Code::kUnavailable) return {};
  return {Code::kUnavailable,
          "the authority is being replaced, and the MDS does not use the new one yet; "
          "see 'curvefs status', and try again"};
}

// Where the usual place is read-only, as in some containers, the credentials last only as long as /tmp.
Result<std::string> MakeCredentialsDirectory(const std::string& name) {
  Status made;
  for (const std::string& parent : {StateDirectory("/var/lib/curvefs-client") + "/invitations",
                                    fmt::format("/tmp/curvefs-{}", ::geteuid())}) {
    std::error_code ignored;
    std::filesystem::create_directories(std::filesystem::path(parent).parent_path(), ignored);
    made = MakePrivateDirectory(Disk::Posix(), parent);
    if (made.ok()) made = MakePrivateDirectory(Disk::Posix(), parent + "/" + name);
    if (made.ok()) return parent + "/" + name;
  }
  return Fail(made.code(),
              fmt::format("cannot store the credentials: {}; set CURVEFS_STATE_DIR", made.message()));
}

// Unlike a rename, link(2) never replaces the file of a concurrent process.
Status CreateOnce(const std::string& path, const std::string& content) {
  Disk& disk = Disk::Posix();
  if (disk.Exists(path) == true) return {};
  const std::string temporary = fmt::format("{}.{}", path, ::syscall(SYS_gettid));
  RETURN_IF_ERROR(WritePrivateFile(temporary, content));
  const Status linked = disk.Link(temporary, path);
  (void)disk.Remove(temporary);
  return linked.ok() || linked == Code::kExists ? disk.SyncDir(std::filesystem::path(path).parent_path())
                                                : linked;
}

}  // namespace

std::string_view Invitation::CredentialOf(std::string_view text) {
  if (!text.starts_with(kInvitationScheme)) return {};
  text.remove_prefix(kInvitationScheme.size());
  const size_t end = text.find_first_of("@/");
  return end != text.npos && text[end] == '@' ? text.substr(0, end) : std::string_view();
}

Result<Invitation> Invitation::Read(const std::string& given) {
  std::string text = given;
  if (!given.contains("://")) {
    const auto read = Disk::Posix().ReadWholeFile(given, kMaxInvitationBytes);
    if (!read)
      return Fail(Code::kInvalid,
                  "the invitation must be a URL that begins with curvefs://, or a readable file");
    text = *read;
  }
  absl::StripAsciiWhitespace(&text);
  const std::string credential(CredentialOf(text));
  const Status damaged(Code::kInvalid, "the invitation is damaged or incomplete; copy it again");
  std::string bytes;
  if (!absl::WebSafeBase64Unescape(credential, &bytes) || bytes.size() != 1 + 2 * kHashBytes)
    return Fail(damaged);
  const std::string rest = text.substr(kInvitationScheme.size() + credential.size() + 1);
  const size_t slash = std::min(rest.find('/'), rest.size()), name = std::min(slash + 1, rest.size());
  const Invitation invitation{
      .kind = static_cast<Kind>(bytes[0] & ~kSingleUseFlag),
      .single_use = (bytes[0] & kSingleUseFlag) != 0,
      .secret = std::string(kSecretPrefix) + HexEncode(bytes.substr(1, kHashBytes)),
      .authority = std::string(net::kAuthorityPrefix) + HexEncode(bytes.substr(1 + kHashBytes)),
      .servers = rest.substr(0, slash),
      .fs = rest.substr(name, rest.find('/', name) - name)};
  if (static_cast<unsigned>(invitation.kind) > static_cast<unsigned>(Kind::kAdministrator) ||
      !ParseMdsList(invitation.servers) || (invitation.kind == Kind::kFileSystem) == invitation.fs.empty())
    return Fail(damaged);
  return invitation;
}

std::string Invitation::ToString() const {
  const std::string bytes = static_cast<char>(static_cast<char>(kind) | (single_use ? kSingleUseFlag : 0)) +
                            absl::HexStringToBytes(secret.substr(kSecretPrefix.size())) +
                            absl::HexStringToBytes(authority.substr(net::kAuthorityPrefix.size()));
  return fmt::format("{}{}@{}{}{}", kInvitationScheme, absl::WebSafeBase64Escape(bytes), servers,
                     fs.empty() ? "" : "/", fs);
}

Result<Invitation> NewInvitation(MdsClient& mds, const net::TlsFiles& tls) {
  ASSIGN_OR_RETURN(const auto topology, mds.Call<proto::ListTopologyResponse>("TopologyService/ListTopology",
                                                                              proto::ListTopologyRequest()));
  std::vector<std::string> addresses;
  for (const proto::Host& host : topology.host()) {
    if (host.role() != proto::Host::METASERVER) addresses.push_back(host.address());
  }
  if (addresses.empty())
    return Fail(Code::kNotSupported,
                "invitations need a cluster that was created with 'curvefs server init'; use "
                "'curvefs fs token create' instead");
  if (!tls.given())
    return Fail(Code::kNotSupported,
                "invitations need TLS; create a cluster with 'curvefs cluster up --tls'");
  ASSIGN_OR_RETURN(const std::string roots, Disk::Posix().ReadWholeFile(tls.ca));
  const Invitation invitation{.authority = net::Authority::FingerprintOf(roots),
                              .servers = absl::StrJoin(addresses, ",")};
  // The file has more than one root only while the authority is being replaced.
  const bool rotating = roots.find(kPemBegin) != roots.rfind(kPemBegin);
  if (rotating) RETURN_IF_ERROR(AwaitAuthority(invitation));
  return invitation;
}

bool IsInvitationSource(const std::string& source) {
  struct stat st{};
  return !Invitation::CredentialOf(source).empty() ||
         (!source.contains("://") && ::stat(source.c_str(), &st) == 0 && S_ISREG(st.st_mode));
}

std::string StateDirectory(const char* for_root) {
  const auto variable = [](const char* name) {
    return std::string(std::getenv(name) ? std::getenv(name) : "");
  };
  if (const std::string dir = variable("CURVEFS_STATE_DIR"); !dir.empty())
    return std::filesystem::absolute(dir);
  if (::geteuid() == 0) return for_root;
  const std::string state = variable("XDG_STATE_HOME");
  return (state.starts_with('/') ? state : variable("HOME") + "/.local/state") + "/curvefs";
}

net::TlsFiles CredentialFiles(const std::string& dir) {
  return {.ca = dir + "/ca.pem", .cert = dir + "/identity.pem", .key = dir + "/identity.pem"};
}

Status WriteKnownServers(const std::string& dir,
                         const google::protobuf::RepeatedPtrField<proto::Host>& hosts) {
  std::vector<std::string> current, later;
  for (const proto::Host& host : hosts)
    (host.role() == proto::Host::VOTER ? current : later).push_back(host.address());
  later.resize(std::min<size_t>(later.size(), 8));
  return WritePrivateFile(dir + "/servers",
                          fmt::format("{}\n{}\n", fmt::join(current, ","), fmt::join(later, ",")));
}

Result<InvitedAccess> OpenInvitation(const Invitation& invitation) {
  if (invitation.kind == Invitation::Kind::kHost)
    return Fail(Code::kInvalid, "this invitation is for a host; use it with 'curvefs server join'");
  ASSIGN_OR_RETURN(const std::string dir,
                   MakeCredentialsDirectory(HexEncode(net::TokenHash(invitation.ToString()).substr(0, 12))));
  ASSIGN_OR_RETURN(const std::string token, invitation.single_use ? net::NewToken() : invitation.secret);
  RETURN_IF_ERROR(CreateOnce(dir + kEnrolledTokenFile, token));
  proto::EnrollmentFile state;
  state.set_authority(invitation.authority);
  state.set_servers(invitation.servers);
  state.set_fs_name(invitation.fs);
  if (invitation.single_use) state.set_invitation(invitation.secret);
  RETURN_IF_ERROR(CreateOnce(dir + kEnrollmentFile, state.SerializeAsString()));
  return InvitedAccess{.mds = invitation.servers,
                       .fs = invitation.fs,
                       .token_file = invitation.fs.empty() ? "" : dir + kEnrolledTokenFile,
                       .tls = CredentialFiles(dir)};
}

std::optional<Enrollment> Enrollment::Find(const net::TlsFiles& tls) {
  Enrollment found;
  found.dir_ = std::filesystem::path(tls.cert).parent_path();
  if (CredentialFiles(found.dir_).cert != tls.cert) return std::nullopt;
  const auto state = Disk::Posix().ReadWholeFile(found.dir_ + kEnrollmentFile);
  if (!state || !found.state_.ParseFromString(*state)) return std::nullopt;
  found.token_ =
      net::ParseToken(Disk::Posix().ReadWholeFile(found.dir_ + kEnrolledTokenFile).value_or("")).value_or("");
  return found;
}

bool Enrollment::usable() const {
  constexpr int64_t kMarginSeconds = 2;
  const int64_t age_s = Clock::System().Wall().sec() - state_.renewed_s();
  return age_s + kMarginSeconds < state_.lifetime_s() && state_.token_hash() == net::TokenHash(token_);
}

bool Enrollment::due() const {
  const int64_t age_s = Clock::System().Wall().sec() - state_.renewed_s();
  return !usable() || age_s < 0 || age_s >= state_.lifetime_s() / 3;
}

Status Enrollment::Renew(Duration timeout) {
  const net::TlsFiles files = CredentialFiles(dir_);
  std::vector<std::string> addresses = net::ReadKnownServers(files).all;
  addresses.push_back(state_.servers());
  ASSIGN_OR_RETURN(const auto servers, ParseMdsList(fmt::format("{}", fmt::join(addresses, ","))));
  ASSIGN_OR_RETURN(
      const auto mds,
      MdsClient::Create({.servers = servers, .timeout = timeout, .authority = state_.authority()}));
  ASSIGN_OR_RETURN(const net::KeyPair key, net::NewKeyPair());
  proto::EnrollRequest request;
  request.set_secret(token_);
  request.set_invitation(state_.invitation());
  request.set_fs_name(state_.fs_name());
  request.set_public_key(key.public_key);
  state_.set_renewed_s(Clock::System().Wall().sec());
  ASSIGN_OR_RETURN(const auto reply, mds->Call<proto::EnrollResponse>("MembershipService/Enroll", request));
  state_.set_authority(net::Authority::FingerprintOf(reply.roots()));
  if (state_.authority().empty()) return {Code::kCorrupt, "the MDS has sent an invalid authority"};
  state_.set_lifetime_s(reply.lifetime_s());
  state_.set_digest(reply.digest());
  state_.set_token_hash(net::TokenHash(token_));
  RETURN_IF_ERROR(WritePrivateFile(files.ca, reply.roots()));
  RETURN_IF_ERROR(WritePrivateFile(files.cert, key.private_key + reply.certificate()));
  RETURN_IF_ERROR(WriteKnownServers(dir_, reply.host()));
  return WritePrivateFile(dir_ + kEnrollmentFile, state_.SerializeAsString());
}

}  // namespace curvefs::client
