// Invitations, certificates and hosts. membership.proto documents each method.
#include <algorithm>

#include "common/base/bytes.h"
#include "common/base/log.h"
#include "common/net/authority.h"
#include "common/net/hello.h"
#include "common/net/token.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

constexpr int64_t kHostSilenceSeconds = 12;  // A host reports every second, and may first try dead addresses.
constexpr int kMaxHosts = 1000;
constexpr size_t kMaxListedSpareHosts = 4;
constexpr std::string_view kAuthoritiesOwner = "authorities";
constexpr std::string_view kTokenName = "token ", kAdministratorName = "invitation ";

Status UnknownInvitation() {
  return {Code::kNotPermitted,
          "the invitation is not valid: it has expired, was revoked or used, or was copied incorrectly; ask "
          "for a new one"};
}

bool HasExpired(int64_t expires_s, const OpContext& context) {
  return expires_s != 0 && context.now_s() >= expires_s;
}

Result<const proto::Membership*> FindMembership(const State& state) {
  if (const auto* membership = state.Find<proto::Membership>(kMembershipKey)) return membership;
  return Fail(Code::kNotFound, "this cluster was not created with 'curvefs server init'");
}

void StoreMembership(StateTxn& txn, proto::Membership membership) {
  membership.set_version(membership.version() + 1);
  txn.Put(std::move(membership));
}

Result<proto::Authorities> OpenAuthorities(const OpContext& context, const proto::Membership& membership) {
  if (!context.master_key) return Fail(Code::kNotSupported, "the MDS has no master key");
  ASSIGN_OR_RETURN(const std::string text,
                   context.master_key->Open(kAuthoritiesOwner, membership.sealed_authorities()));
  proto::Authorities authorities;
  if (!authorities.ParseFromString(text)) return Fail(Code::kCorrupt, "the stored authority is damaged");
  return authorities;
}

proto::Host::Report ReportOf(const OpContext& context, const proto::Host& host) {
  const auto found = context.hosts.find(host.address());
  const bool heard = found != context.hosts.end();
  proto::Host::Report report = heard ? found->second.report : proto::Host::Report();
  report.set_heard(heard);
  report.set_silent(context.now_s() - (heard ? found->second.seen_s : context.elected_s) >
                    kHostSilenceSeconds);
  if (report.silent()) report.clear_ready();
  return report;
}

// The old disk may only be unmounted. Its replacement must not make it useless while a copyset depends on it.
Status CheckCopysetsCanSpare(const State& state, const proto::Host& host) {
  for (const auto& [key, copyset] : state.All<proto::Copyset>()) {
    int voters = 0, own = 0, others = 0;
    for (const proto::CopysetPeer& peer : copyset.peer()) {
      const proto::Metaserver* metaserver = state.FindHost(peer.replica_id());
      const auto* server =
          metaserver ? state.Find<proto::Server>(ServerKey(metaserver->server_id())) : nullptr;
      voters += !peer.learner();
      if (!peer.learner() && server != nullptr && !metaserver->replaced())
        ++(server->host_name() == host.name() ? own : others);
    }
    if (own == 0 || 2 * others > voters) continue;
    return {Code::kExists,
            fmt::format("copyset {} has no majority without the old directory of {}; put that back, or else "
                        "see 'curvefs help copyset recover'",
                        copyset.copyset_id(), host.name())};
  }
  return {};
}

Status EnrollHost(StateTxn& txn, OpContext& context, const proto::EnrollRequest& request,
                  proto::Membership membership) {
  const std::string hash = net::TokenHash(request.secret());
  if (std::ranges::count(membership.removed_hash(), hash) > 0)
    return {Code::kFenced, "this host has been removed from the cluster"};
  auto& hosts = *membership.mutable_host();
  auto host = std::ranges::find(hosts, hash, &proto::Host::secret_hash);
  if (host != hosts.end()) {
    context.hosts[host->address()] = {request.host().report(), context.now_s()};
    return {};
  }
  auto& invitations = *membership.mutable_invitation();
  const auto invitation =
      std::ranges::find(invitations, net::TokenHash(request.invitation()), &proto::ClusterInvitation::hash);
  if (invitation == invitations.end() || invitation->administrator() ||
      HasExpired(invitation->expires_s(), context))
    return UnknownInvitation();
  if (invitation->single_use()) invitations.erase(invitation);
  const proto::Host& given = request.host();
  if (!net::ParseAddress(given.address()) || given.name().empty() || given.zone().empty() ||
      given.ByteSizeLong() > 600)
    return {Code::kInvalid, "a host needs an address, a name and a zone, of at most 600 bytes together"};
  host = std::ranges::find(hosts, given.address(), &proto::Host::address);
  const bool reinstalled = host != hosts.end();
  if (!reinstalled) {
    if (hosts.size() >= kMaxHosts) return {Code::kTooBig, "the cluster has reached its limit of 1000 hosts"};
    hosts.Add()->set_address(given.address());
    host = hosts.end() - 1;
    host->set_name(given.name());
    host->set_zone(given.zone());
  } else if (host->leaving() || !ReportOf(context, *host).silent()) {
    return {Code::kBusy, fmt::format("the host {} is {}; use another address", host->name(),
                                     host->leaving() ? "being removed" : "running")};
  } else {
    RETURN_IF_ERROR(CheckCopysetsCanSpare(txn.state(), *host));
    membership.add_removed_hash(host->secret_hash());
    host->set_reinstalled(true);
    host->set_role(proto::Host::METASERVER);
    host->clear_etcd_id();
  }
  host->set_secret_hash(hash);
  host->set_joined_s(context.now_s());
  proto::Host::Report fresh;
  fresh.set_generation(membership.generation());
  fresh.set_sole_generation(membership.sole_generation());
  context.hosts[host->address()] = {fresh, context.now_s()};
  context.record_event(
      "host",
      FormatLogLine(reinstalled ? "a host was reinstalled" : "a host has joined", {{"host", host->name()}}),
      false);
  StoreMembership(txn, std::move(membership));
  return {};
}

// Returns the name for the certificate.
Result<std::string> EnrollAdministrator(StateTxn& txn, const OpContext& context,
                                        const proto::EnrollRequest& request, proto::Membership membership) {
  for (const std::string* secret : {&request.secret(), &request.invitation()}) {
    auto& invitations = *membership.mutable_invitation();
    const auto found =
        std::ranges::find(invitations, net::TokenHash(*secret), &proto::ClusterInvitation::hash);
    if (found == invitations.end() || !found->administrator() || HasExpired(found->expires_s(), context) ||
        found->single_use() != (secret == &request.invitation()))
      continue;
    const std::string name = fmt::format("{}{}", kAdministratorName, found->id());
    if (!found->single_use()) return name;
    found->set_single_use(false);
    found->set_hash(net::TokenHash(request.secret()));
    StoreMembership(txn, std::move(membership));
    return name;
  }
  return Fail(UnknownInvitation());
}

// Returns the name for the certificate.
Result<std::string> EnrollClient(StateTxn& txn, const OpContext& context,
                                 const proto::EnrollRequest& request) {
  const proto::FsInfo* fs = FindFs(txn.state(), request.fs_name());
  if (fs == nullptr) return Fail(UnknownInvitation());
  const std::string hash = net::TokenHash(request.secret());
  const proto::FsToken* token = FindToken(txn.state(), fs->fs_id(), hash);
  const bool exchanges = token == nullptr;
  if (exchanges) token = FindToken(txn.state(), fs->fs_id(), net::TokenHash(request.invitation()));
  if (token == nullptr || token->single_use() != exchanges || HasExpired(token->expires_s(), context) ||
      txn.state().Find<proto::FsToken>(RevokedTokenKey(fs->fs_id(), hash)) != nullptr)
    return Fail(UnknownInvitation());
  const std::string name = std::string(kTokenName) + KeyOf(*token);
  if (exchanges) {
    txn.Update(token, [&](proto::FsToken& exchanged) {
      exchanged.set_hash(hash);
      exchanged.clear_single_use();
    });
  }
  return name;
}

// The hosts that a client needs to know: those with etcd, and some that may take their place.
std::vector<proto::Host> HostsForClients(const proto::Membership& membership) {
  std::vector<proto::Host> listed;
  size_t spare = 0;
  for (const proto::Host& host : membership.host()) {
    if (host.role() == proto::Host::METASERVER && (host.leaving() || ++spare > kMaxListedSpareHosts))
      continue;
    listed.emplace_back().set_address(host.address());
    listed.back().set_role(host.role());
  }
  return listed;
}

}  // namespace

uint64_t EnrollmentDigest(const State& state) {
  const auto membership = FindMembership(state);
  if (!membership) return 0;
  std::string text = fmt::format("{} {}", (*membership)->generation(), (*membership)->rotated_s());
  for (const proto::Host& host : HostsForClients(**membership)) text += host.SerializeAsString();
  return GetBe(net::TokenHash(text).data(), 8);
}

Status CheckCertificateName(const State& state, std::string_view name) {
  const auto membership = FindMembership(state);
  if (!membership) return {};
  const auto has_name = [&](const proto::ClusterInvitation& invitation) {
    return name.substr(kAdministratorName.size()) == std::to_string(invitation.id());
  };
  if (name.starts_with(kTokenName)
          ? state.Find<proto::FsToken>(std::string(name.substr(kTokenName.size()))) == nullptr
          : name.starts_with(kAdministratorName) &&
                std::ranges::none_of((*membership)->invitation(), has_name))
    return UnknownInvitation();
  return {};
}

Status CheckIssuer(const State& state, const OpContext& context, const std::string& certificate) {
  const auto membership = FindMembership(state);
  if (!membership) return {};
  ASSIGN_OR_RETURN(const proto::Authorities authorities, OpenAuthorities(context, **membership));
  if (net::Authority{.root = authorities.cluster().root()}.HasSigned(certificate)) return {};
  return {Code::kUnavailable,
          "the authority has been replaced, and this request needs a certificate from the new one"};
}

void ListHosts(const State& state, const OpContext& context,
               google::protobuf::RepeatedPtrField<proto::Host>* hosts) {
  if (const auto membership = FindMembership(state)) *hosts = (*membership)->host();
  for (proto::Host& host : *hosts) *host.mutable_report() = ReportOf(context, host);
}

Status GetMembership(const State& state, const OpContext& context, proto::Membership* out) {
  ASSIGN_OR_RETURN(const proto::Membership* stored, FindMembership(state));
  *out = *stored;
  out->clear_sealed_authorities();
  ASSIGN_OR_RETURN(*out->mutable_authorities(), OpenAuthorities(context, *stored));
  ListHosts(state, context, out->mutable_host());
  out->set_now_s(context.now_s());
  out->set_refresh_s(context.session_time_ms * 3 / 4 /
                     1000);  // A mount refreshes after a third of that time.
  return {};
}

Status UpdateMembership(StateTxn& txn, OpContext& context, const proto::UpdateMembershipRequest& request) {
  constexpr int kMaxRemovedHosts = 100;
  proto::Membership membership = request.membership();
  const auto* stored = txn.state().Find<proto::Membership>(kMembershipKey);
  if (membership.version() != (stored != nullptr ? stored->version() : 0))
    return {Code::kStale, "the hosts or invitations have changed in the meantime; try again"};
  if (!context.master_key || membership.host().empty() || membership.authorities().cluster().key().empty())
    return {Code::kInvalid, "a membership needs a host, an authority, and an MDS with a master key"};
  ASSIGN_OR_RETURN(*membership.mutable_sealed_authorities(),
                   context.master_key->Seal(kAuthoritiesOwner, membership.authorities().SerializeAsString()));
  membership.clear_authorities();
  membership.clear_now_s();
  membership.clear_refresh_s();
  for (proto::Host& host : *membership.mutable_host()) host.clear_report();
  membership.mutable_removed_hash()->DeleteSubrange(
      0, std::max(0, membership.removed_hash_size() - kMaxRemovedHosts));
  StoreMembership(txn, std::move(membership));
  return {};
}

Status Enroll(StateTxn& txn, OpContext& context, const proto::EnrollRequest& request,
              proto::EnrollResponse* response) {
  ASSIGN_OR_RETURN(const proto::Membership* membership, FindMembership(txn.state()));
  // An empty invitation has a hash too, but no token or invitation has that one.
  if (net::ParseToken(request.secret()) != request.secret() || request.public_key().size() > kMaxText)
    return UnknownInvitation();
  if (request.has_host()) {
    RETURN_IF_ERROR(EnrollHost(txn, context, request, *membership));
    RETURN_IF_ERROR(GetMembership(txn.state(), context, response->mutable_membership()));
    response->set_master_key(context.master_key->text());
    return {};
  }
  const bool administrator = request.fs_name().empty();
  ASSIGN_OR_RETURN(const std::string name, administrator
                                               ? EnrollAdministrator(txn, context, request, *membership)
                                               : EnrollClient(txn, context, request));
  ASSIGN_OR_RETURN(membership, FindMembership(txn.state()));
  ASSIGN_OR_RETURN(const proto::Authorities authorities, OpenAuthorities(context, *membership));
  const proto::AuthorityKeys& keys = authorities.cluster();
  using Use = net::Authority::Use;
  ASSIGN_OR_RETURN(*response->mutable_certificate(),
                   (net::Authority{keys.key(), keys.root(), keys.chain()})
                       .Sign(request.public_key(), {name, {}, administrator ? Use::kAny : Use::kClient},
                             std::chrono::seconds(membership->certificate_lifetime_s())));
  response->set_roots(keys.root() + keys.previous_roots());
  response->set_lifetime_s(membership->certificate_lifetime_s());
  for (proto::Host& host : HostsForClients(*membership)) *response->add_host() = std::move(host);
  response->set_digest(EnrollmentDigest(txn.state()));
  return {};
}

}  // namespace curvefs::mds
