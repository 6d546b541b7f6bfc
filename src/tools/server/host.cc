#include "tools/server/host.h"

#include <absl/strings/ascii.h>
#include <absl/strings/str_join.h>

#include <algorithm>
#include <filesystem>
#include <set>
#include <thread>

#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/private_path.h"
#include "common/config/config.h"
#include "common/config/log.h"
#include "common/config/option_table.h"
#include "common/config/values.h"
#include "common/net/authority.h"
#include "common/net/token.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/shared_numbers.h"
#include "tools/server/controller.h"
#include "tools/server/membership.h"
#include "tools/server/ports.h"
#include "tools/server/supervisor.h"

namespace curvefs::server {
namespace {

constexpr uint32_t kHostFormat = 1;
constexpr char kHostFile[] = "/host";
constexpr std::string_view kRemovedDir = "removed";

Status WriteHostFile(const std::string& dir, proto::HostFile file) {
  if (file.has_membership()) {
    file.mutable_membership()->clear_now_s();
    for (proto::Host& host : *file.mutable_membership()->mutable_host()) host.clear_report();
  }
  return WritePrivateFile(dir + kHostFile, file.SerializeAsString());
}

std::string AddressesOf(const proto::Membership& membership) {
  std::vector<std::string> addresses;
  for (const auto role : {proto::Host::VOTER, proto::Host::LEARNER, proto::Host::METASERVER}) {
    for (const proto::Host& host : membership.host()) {
      if (host.role() == role && addresses.size() < 8) addresses.push_back(host.address());
    }
  }
  return absl::StrJoin(addresses, ",");
}

net::TlsFiles HostTlsFiles(const std::string& dir, bool etcd) {
  if (!etcd) return client::CredentialFiles(dir + kHostTlsDir);
  return {dir + "/tls/etcd-ca.pem", dir + "/tls/etcd.pem", dir + "/tls/etcd.pem"};
}

Status ApplyOptions(const std::string& dir, const HostOptions& given, proto::HostFile* file) {
  for (const std::string& text : given.options) {
    const size_t equals = text.find('=');
    if (equals == text.npos) return {Code::kInvalid, fmt::format("-o {}: expected NAME=VALUE", text)};
    auto& options = *file->mutable_option();
    const auto old = std::ranges::find(options, text.substr(0, equals), &proto::HostFile::Option::name);
    if (old != options.end()) options.erase(old);
    if (equals + 1 == text.size()) continue;
    options.Add()->set_name(text.substr(0, equals));
    options.rbegin()->set_value(text.substr(equals + 1));
  }
  return StatusOnly(PlanHost(dir, *file));
}

Result<net::Address> ChooseAddress(const std::string& text, const std::string& toward) {
  auto address =
      text.starts_with(':') ? net::ParseAddress(FindOwnAddress(toward) + text) : net::ParseAddress(text);
  if (!address) address = net::Address{text.empty() ? FindOwnAddress(toward) : text, kDefaultPort};
  const auto is_allowed = [](char c) {
    return absl::ascii_isalnum(static_cast<unsigned char>(c)) || c == '.' || c == '-' || c == ':';
  };
  if (net::IsWildcardHost(address->host) || !std::ranges::all_of(address->host, is_allowed) ||
      address->port == 0 || address->port > UINT16_MAX - kPortsPerHost ||
      std::ranges::count(address->host, ':') == 1)
    return Fail(Code::kInvalid,
                fmt::format("--address: other machines cannot reach '{}'; give HOST or HOST:PORT", text));
  return address;
}

// Returns the file of a new host without a membership, or the existing one. `toward` is a host of the
// cluster.
Result<proto::HostFile> OpenHostDir(const std::string& dir, const HostOptions& options,
                                    const std::string& toward) {
  ASSIGN_OR_RETURN(const net::Address address, ChooseAddress(options.address, toward));
  auto file = ReadHostFile(dir);
  if (file && ((!options.address.empty() && address.ToString() != file->host().address()) ||
               (!options.zone.empty() && options.zone != file->host().zone())))
    return Fail(Code::kExists,
                fmt::format("{} belongs to the host {} in zone {}, and a host cannot change either", dir,
                            file->host().address(), file->host().zone()));
  if (file) RETURN_IF_ERROR(ApplyOptions(dir, options, &*file));
  if (file || file.error() != Code::kNotFound) return file;
  ASSIGN_OR_RETURN(const auto names, Disk::Posix().List(dir));
  for (const std::string& name : names) {
    if (name != kRemovedDir && name != "lost+found" && name != "LOCK" && !name.starts_with("host.") &&
        !name.ends_with(".log"))
      return Fail(Code::kExists,
                  fmt::format("{} is not empty (it contains '{}'); give another --dir", dir, name));
  }
  file = proto::HostFile();
  file->set_format(kHostFormat);
  file->set_insecure(options.insecure);
  ASSIGN_OR_RETURN(*file->mutable_secret(), net::NewToken());
  proto::Host& host = *file->mutable_host();
  host.set_address(address.ToString());
  host.set_name(!options.name.empty()          ? options.name
                : address.port == kDefaultPort ? address.host
                                               : host.address());
  host.set_zone(options.zone.empty() ? host.name() : options.zone);
  RETURN_IF_ERROR(ApplyOptions(dir, options, &*file));
  ASSIGN_OR_RETURN(const HostPlan plan, PlanHost(dir, *file));
  using enum ProcessKind;
  RETURN_IF_ERROR(CheckPortsAreFree(plan.listen_host,
                                    {plan.Process(kEtcd), plan.Process(kMds), plan.Process(kMetaserver)}));
  return file;
}

Status FoundCluster(std::map<std::string, proto::HostFile> files_by_dir, Duration certificate_lifetime) {
  proto::Membership membership;
  for (const auto& [dir, file] : files_by_dir) {
    proto::Host& host = *membership.add_host() = file.host();
    host.set_role(proto::Host::VOTER);
    host.set_secret_hash(net::TokenHash(file.secret()));
  }
  membership.set_certificate_lifetime_s(
      static_cast<uint32_t>(certificate_lifetime / std::chrono::seconds(1)));
  RETURN_IF_ERROR(ReplaceAuthorities(&membership));
  membership.set_sole_generation(membership.generation());
  ASSIGN_OR_RETURN(const std::string master_key, net::NewToken());
  for (auto& [dir, file] : files_by_dir) {
    *file.mutable_membership() = membership;
    file.set_first_host(true);
    file.set_master_key(master_key);
    RETURN_IF_ERROR(WriteHostFile(dir, file));
  }
  return {};
}

// Lets a command be repeated while the service that it has started runs.
Status CheckRunningHost(const std::string& dir, const HostOptions& options,
                        const std::string& authority = "") {
  ASSIGN_OR_RETURN(const proto::HostFile before, ReadHostFile(dir));
  ASSIGN_OR_RETURN(const proto::HostFile after, OpenHostDir(dir, options, ""));
  const auto text = [](const proto::HostFile& file) {
    std::set<std::string> all;
    for (const auto& option : file.option()) all.insert(option.SerializeAsString());
    return all;
  };
  if (text(before) != text(after)) return {Code::kBusy, "to change options, first run 'curvefs server stop'"};
  const std::string& chain = after.membership().authorities().cluster().chain();
  for (size_t at = 0; at != chain.npos; at = chain.find("-----BEGIN", at + 1)) {
    if (authority.empty() || net::Authority::FingerprintOf(chain.substr(at)) == authority) return {};
  }
  return {Code::kExists, fmt::format("{} belongs to a host of another cluster; give another --dir", dir)};
}

// Keeps two commands from creating different hosts in one directory.
Result<std::unique_ptr<File>> LockHostDir(const std::string& dir) {
  std::error_code ignored;
  std::filesystem::create_directories(std::filesystem::path(dir).parent_path(), ignored);
  RETURN_IF_ERROR(MakePrivateDirectory(Disk::Posix(), dir));
  auto lock = Disk::Posix().Lock(dir + "/LOCK");
  if (lock || lock.error() != Code::kBusy) return lock;
  return Fail(Code::kBusy,
              fmt::format("a server is running in {}; stop it first with 'curvefs server stop'", dir));
}

Result<std::unique_ptr<client::MdsClient>> ConnectAnonymously(const std::string& addresses,
                                                              const std::string& authority) {
  ASSIGN_OR_RETURN(const auto servers, client::ParseMdsList(addresses));
  return client::MdsClient::Create({.servers = servers,
                                    .attempt_limit = std::chrono::seconds(2),
                                    .timeout = std::chrono::seconds(5),
                                    .authority = authority});
}

// Updates `file` from the reply of the MDS.
Status EnrollHost(client::MdsClient& mds, const std::string& invitation, const proto::Host::Report& report,
                  proto::HostFile* file) {
  proto::EnrollRequest request;
  request.set_secret(file->secret());
  request.set_invitation(invitation);
  *request.mutable_host() = file->host();
  *request.mutable_host()->mutable_report() = report;
  ASSIGN_OR_RETURN(const auto reply, mds.Call<proto::EnrollResponse>("MembershipService/Enroll", request));
  const proto::Host* own = FindHost(reply.membership(), file->host().address());
  if (own == nullptr) return {Code::kCorrupt, "the MDS does not list this host"};
  // A reinstalled host retains its name and its zone.
  file->mutable_host()->set_name(own->name());
  file->mutable_host()->set_zone(own->zone());
  *file->mutable_membership() = reply.membership();
  file->set_master_key(reply.master_key());
  return {};
}

// The metadata is obsolete, but only an administrator deletes it.
Status RetireHostDir(const std::string& dir) {
  std::error_code ignored;
  const std::string removed = fmt::format("{}/{}", dir, kRemovedDir);
  RETURN_IF_ERROR(Disk::Posix().MakeDir(removed));
  std::filesystem::rename(dir + "/metaserver",
                          fmt::format("{}/metaserver-{}", removed, Clock::System().Wall().sec()), ignored);
  // The host file goes last, so that the next start finishes this after a crash.
  for (const char* name : {"/etcd", kHostTlsDir, kMasterKeyFile, kConsoleTokenFile, "/control", kHostFile})
    std::filesystem::remove_all(dir + name, ignored);
  return Disk::Posix().SyncDir(dir);
}

// Follows the membership of the cluster. It uses the supervisor through its socket, like any command.
class Agent {
 public:
  Agent(std::string dir, proto::HostFile file) : dir_(std::move(dir)), file_(std::move(file)) {
    report_.set_sole_generation(membership().sole_generation());  // No process has been started yet.
  }

  // Returns when the host has been removed.
  void Run() {
    SteadyTime failing_since = SteadyTime::max(), changed_at{};
    const SteadyTime started_at = Clock::System().Steady();
    for (uint64_t version = 0;;) {
      // A host with a full disk must still start its servers, and must still report.
      const Status applied = Apply(), synchronized = Synchronize();
      if (synchronized == Code::kFenced)
        return LogWarning("this host has been removed from the cluster; stopping");
      const SteadyTime now = Clock::System().Steady();
      const Status& s = applied.ok() ? synchronized : applied;
      failing_since = s.ok() ? SteadyTime::max() : std::min(failing_since, now);
      if (!s.ok() && now - failing_since > std::chrono::seconds(15))
        LogWarning("failed to follow the changes of the cluster; retrying", {{"error", s}});
      // One change is usually followed by others.
      if (std::exchange(version, membership().version()) != membership().version() || !s.ok() ||
          !report_.ready())
        changed_at = now;
      constexpr Duration kRecent = std::chrono::seconds(10);
      const bool starting = !report_.ready() && now - started_at < kRecent;
      const int pause_ms = starting ? 50 : now - changed_at < kRecent ? 400 : 2000;
      SleepFor(std::chrono::milliseconds(pause_ms + 10 * membership().host_size()));
    }
  }

  // A host signs its own certificates, so that it can start after any time without the other hosts.
  Status WriteCredentials(const HostPlan& plan) {
    const int64_t now_s = Clock::System().Wall().sec(), lifetime_s = membership().certificate_lifetime_s();
    RETURN_IF_ERROR(Disk::Posix().MakeDir(dir_ + kHostTlsDir));
    RETURN_IF_ERROR(WritePrivateFile(dir_ + kMasterKeyFile, file_.master_key()));
    RETURN_IF_ERROR(client::WriteKnownServers(dir_ + kHostTlsDir, membership().host()));
    const bool due =
        report_.generation() != membership().generation() || std::abs(now_s - issued_s_) >= lifetime_s / 3;
    for (const bool etcd : {false, true}) {
      const proto::AuthorityKeys& keys =
          etcd ? membership().authorities().etcd() : membership().authorities().cluster();
      const net::TlsFiles files = HostTlsFiles(dir_, etcd);
      RETURN_IF_ERROR(WritePrivateFile(files.ca, keys.root() + keys.previous_roots()));
      if (!due) continue;
      net::Authority::Subject subject{"host " + file_.host().name(), {plan.advertised_host}};
      if (etcd) subject.hosts.push_back("127.0.0.1");
      ASSIGN_OR_RETURN(const net::KeyPair key, net::NewKeyPair());
      ASSIGN_OR_RETURN(const std::string certificate,
                       (net::Authority{keys.key(), keys.root(), keys.chain()})
                           .Sign(key.public_key, subject, std::chrono::seconds(lifetime_s)));
      RETURN_IF_ERROR(WritePrivateFile(files.cert, key.private_key + certificate));
    }
    if (due) issued_s_ = now_s;
    report_.set_generation(membership().generation());
    return {};
  }

 private:
  const proto::Membership& membership() const { return file_.membership(); }
  const proto::Host& own() const { return *FindHost(membership(), file_.host().address()); }

  // Returns whether etcd may run. A member must never start with the log of another, or without its own.
  Result<bool> PrepareEtcd() {
    if (own().role() == proto::Host::METASERVER) return false;
    if (own().etcd_id() != file_.etcd_id()) {
      // The member of the first host exists before the membership records its id.
      if (!file_.first_host()) {
        ASSIGN_OR_RETURN(const auto states, SupervisorStatus(dir_));
        if (std::ranges::count(states, "etcd", &ProcessState::name) > 0) return false;
        std::error_code error;
        std::filesystem::remove_all(dir_ + "/etcd", error);
        if (error) return Fail(FromErrno(error.value(), "remove " + dir_ + "/etcd"));
        RETURN_IF_ERROR(Disk::Posix().SyncDir(dir_));
        file_.clear_has_etcd_log();
      }
      file_.clear_first_host();
      file_.set_etcd_id(own().etcd_id());
    }
    ASSIGN_OR_RETURN(const bool has_log, HasEtcdLog(dir_ + "/etcd"));
    file_.set_has_etcd_log(file_.has_etcd_log() || has_log);
    RETURN_IF_ERROR(WriteHostFile(dir_, file_));
    // etcd panics if its log is damaged, or is older than its leader remembers.
    for (const ProcessState& state : SupervisorStatus(dir_).value_or(std::vector<ProcessState>())) {
      if (state.name == "etcd" && state.pid == 0 && state.restarts >= 3 && state.last_exit == "exit code 2")
        report_.set_lost_etcd_id(file_.etcd_id());
    }
    if (has_log == file_.has_etcd_log()) return true;
    report_.set_lost_etcd_id(file_.etcd_id());
    LogError(
        "the etcd member has lost its data; the other hosts replace it, or else see 'curvefs help server "
        "recover'");
    return false;
  }

  // Hosts that found a cluster together register in turn, so that the metaserver of the Nth has the id N.
  bool AwaitsEarlierFounder() const {
    const auto first = std::ranges::find_if(membership().host(), [&](const proto::Host& host) {
      return &host == &own() || !(host.report().ready() || host.report().silent());
    });
    return own().joined_s() == 0 && &*first != &own() && Disk::Posix().Exists(dir_ + "/metaserver") == false;
  }

  Status Apply() {
    ASSIGN_OR_RETURN(plan_, PlanHost(dir_, file_));
    const Status written = WriteCredentials(plan_);
    const Result<bool> etcd = PrepareEtcd();
    if (!etcd && file_.etcd_id() != own().etcd_id()) return etcd.error();
    // The MDS of a leaving host resigns before its etcd member goes, so that no successor waits for a lease.
    resigned_ = own().leaving() && (resigned_ || std::ranges::any_of(membership().host(), CanLead));
    std::vector<ProcessPlan> processes = {plan_.Process(ProcessKind::kConsole)};
    if (etcd.value_or(true)) processes.push_back(plan_.Process(ProcessKind::kEtcd));
    if (etcd.value_or(true) && own().role() == proto::Host::VOTER && !resigned_)
      processes.push_back(plan_.Process(ProcessKind::kMds));
    // Probes ask the metaserver, so it must not start before the MDS has stored the membership.
    const bool founded = membership().version() != 0 && !AwaitsEarlierFounder();
    if (founded && !file_.recovering()) processes.push_back(plan_.Process(ProcessKind::kMetaserver));
    RETURN_IF_ERROR(SetProcesses(dir_, processes));
    // etcd reads its trusted authorities only at startup, and a removed host may still have connections.
    if (written.ok() && membership().restarting_host() == own().address() &&
        report_.sole_generation() != membership().sole_generation()) {
      RETURN_IF_ERROR(CommandSupervisor(dir_, "restart"));
      report_.set_sole_generation(membership().sole_generation());
    }
    report_.set_role(own().role());
    report_.set_ready(founded && std::ranges::all_of(processes, [&](const ProcessPlan& process) {
                        return process.kind == ProcessKind::kEtcd || process.kind == ProcessKind::kConsole ||
                               IsReady(process, plan_.tls, "");
                      }));
    return written.ok() ? StatusOnly(etcd) : written;
  }

  Status RestoreState(admin::Cluster& cluster) {
    proto::RestoreMdsStateRequest request;
    request.set_allow_stale(true);
    ASSIGN_OR_RETURN(*request.mutable_mds_state(),
                     Disk::Posix().ReadWholeFile(dir_ + "/metaserver" + proto::kMdsStateFile, 64 << 20));
    const Status s = StatusOnly(
        cluster.mds().Call<proto::RestoreMdsStateResponse>("HeartbeatService/RestoreMdsState", request));
    if (!s.ok() && s != Code::kExists) return s;
    file_.clear_recovering();
    return WriteHostFile(dir_, file_);
  }

  Status Synchronize() {
    const std::pair target(
        plan_.mds,
        file_.insecure() ? "" : net::Authority::FingerprintOf(membership().authorities().cluster().root()));
    if (!mds_ || std::exchange(target_, target) != target) {
      ASSIGN_OR_RETURN(mds_, ConnectAnonymously(target.first, target.second));
    }
    const Status enrolled = EnrollHost(*mds_, "", report_, &file_);
    const bool founds = enrolled == Code::kNotFound && membership().version() == 0;
    if (!founds) RETURN_IF_ERROR(enrolled);
    RETURN_IF_ERROR(WriteHostFile(dir_, file_));
    if (!founds && mds_->leader() != own().address()) return {};
    if (!cluster_) {
      ASSIGN_OR_RETURN(
          cluster_,
          admin::Cluster::Connect({.mds = plan_.mds, .timeout = std::chrono::seconds(5), .tls = plan_.tls}));
    }
    if (founds)
      return StoreMembership(*cluster_, membership(),
                             file_.recovering() ? "rebuilt etcd" : "created the cluster");
    return file_.recovering() ? RestoreState(*cluster_) : RunController(*cluster_, plan_);
  }

  const std::string dir_;
  proto::HostFile file_;
  HostPlan plan_{};
  proto::Host::Report report_;
  int64_t issued_s_ = 0;
  bool resigned_ = false;
  std::pair<std::string, std::string> target_;  // The addresses and the authority that mds_ was created with.
  std::unique_ptr<client::MdsClient> mds_;      // It needs no valid certificate.
  std::optional<admin::Cluster> cluster_;
};

}  // namespace

std::string DefaultHostDir() {
  if (const char* dir = std::getenv("CURVEFS_SERVER_DIR"); dir != nullptr && *dir != '\0')
    return std::filesystem::absolute(dir);
  return client::StateDirectory("/var/lib/curvefs") + "/server";
}

Result<proto::HostFile> ReadHostFile(const std::string& dir) {
  const auto text = Disk::Posix().ReadWholeFile(dir + kHostFile);
  if (!text && text.error() == Code::kNotFound)
    return Fail(
        Code::kNotFound,
        fmt::format(
            "{} belongs to no host; run 'curvefs server init' or 'curvefs server join', or give --dir", dir));
  if (!text) return Fail(text.error());
  proto::HostFile file;
  const bool parsed = file.ParseFromString(*text);
  if (parsed && file.format() > kHostFormat)
    return Fail(Code::kUnsupportedVersion,
                fmt::format("{}{} was written by a newer version of curvefs", dir, kHostFile));
  if (!parsed || file.format() == 0 ||
      (file.has_membership() && !FindHost(file.membership(), file.host().address())))
    return Fail(Code::kCorrupt,
                fmt::format("{}{} is damaged; empty the directory, and join again", dir, kHostFile));
  return file;
}

Result<HostPlan> PlanHost(const std::string& dir, const proto::HostFile& file) {
  const std::string machine = net::ParseAddress(file.host().address()).value_or(net::Address()).host;
  HostPlan plan{.dir = dir,
                // A name may resolve to a loopback address here, and an address may belong to a NAT gateway.
                .listen_host = CanListen({machine, 0}) ? machine
                               : machine.contains(':') ? "::"
                                                       : "0.0.0.0",
                .advertised_host = machine,
                .ports = PortsOf(file.host()),
                .mds = AddressesOf(file.membership()),
                .etcd_name = HexEncode(net::TokenHash(file.host().address()).substr(0, 8))};
  if (!file.insecure()) {
    plan.tls = HostTlsFiles(dir, /*etcd=*/false);
    plan.etcd_tls = HostTlsFiles(dir, /*etcd=*/true);
  }
  ASSIGN_OR_RETURN(plan.programs, FindServerPrograms());
  plan.etcd_clients = fmt::format("127.0.0.1:{}", plan.ports.etcd_client);
  for (const proto::Host& host : file.membership().host()) {
    if (host.role() == proto::Host::METASERVER && !host.reinstalled()) continue;
    plan.etcd_members += fmt::format("{}{}={}", plan.etcd_members.empty() ? "" : ",",
                                     HexEncode(net::TokenHash(host.address()).substr(0, 8)),
                                     plan.EtcdUrl(EtcdPeerAddress(host)));
  }
  // A peer need not connect from the address in its certificate. The authority admits only hosts anyway.
  plan.etcd_options = {
      {"initial-cluster-state", file.membership().version() == 0 ? "new" : "existing"},
      {"initial-cluster-token", HexEncode(net::TokenHash(file.membership().authorities().etcd().root()))},
      {"experimental-peer-skip-client-san-verification", "true"},
      {"enable-grpc-gateway", "false"},
      {"log-level", "warn"}};
  plan.mds_options = {{"invitations", "true"}, {"require-tokens", file.insecure() ? "false" : "true"}};
  plan.metaserver_options = {{"zone", file.host().zone()}, {"host-name", file.host().name()}};
  config::MdsConfig mds;
  config::MetaserverConfig metaserver;
  constexpr std::string_view kManaged[] = {
      "dir",  "etcd",      "mds", "listen",      "grpc-listen",    "advertise",       "cluster",
      "zone", "host-name", "id",  "invitations", "require-tokens", "master-key-file", "log-file"};
  for (const proto::HostFile::Option& option : file.option()) {
    const std::string& name = option.name();
    const config::Option* for_mds = config::FindOption(config::MdsOptionTable(), name);
    const config::Option* for_metaserver = config::FindOption(config::MetaserverOptionTable(), name);
    if ((!for_mds && !for_metaserver) || name.contains('_') || name.starts_with("tls-") ||
        name.starts_with("etcd-") || std::ranges::count(kManaged, name) > 0 ||
        (name == "metrics" && option.value() != "off"))
      return Fail(
          Code::kInvalid,
          fmt::format("'{}' is not an option of the MDS or the metaserver that a host can set", name));
    if (for_mds) RETURN_IF_ERROR(config::SetOption(&mds, *for_mds, plan.mds_options[name] = option.value()));
    if (for_metaserver)
      RETURN_IF_ERROR(
          config::SetOption(&metaserver, *for_metaserver, plan.metaserver_options[name] = option.value()));
  }
  plan.election_timeout = mds.election_timeout;
  return plan;
}

HostAccess ReadHostAccess(const std::string& dir) {
  const net::TlsFiles tls = HostTlsFiles(dir, /*etcd=*/false);
  const auto file = ReadHostFile(dir);
  return {net::ReadKnownServers(tls), file && file->insecure() ? net::TlsFiles() : tls};
}

Status InitHost(const std::string& dir, const HostOptions& options) {
  if (options.certificate_lifetime < std::chrono::minutes(1) ||
      options.certificate_lifetime > std::chrono::years(1))
    return {Code::kInvalid, "--certificate-lifetime must be between 1m and 365d"};
  if (SupervisorStatus(dir)) return CheckRunningHost(dir, options);
  ASSIGN_OR_RETURN(const auto lock, LockHostDir(dir));
  ASSIGN_OR_RETURN(proto::HostFile file, OpenHostDir(dir, options, ""));
  if (file.has_membership()) return WriteHostFile(dir, file);
  if (ReadHostFile(dir))
    return {Code::kExists,
            fmt::format("{} has begun to join a cluster; repeat that, or empty the directory", dir)};
  return FoundCluster({{dir, file}}, options.certificate_lifetime);
}

Status InitHostsTogether(const std::map<std::string, HostOptions>& hosts_by_dir) {
  std::map<std::string, proto::HostFile> files;
  for (const auto& [dir, options] : hosts_by_dir) {
    RETURN_IF_ERROR(MakePrivateDirectory(Disk::Posix(), dir));
    ASSIGN_OR_RETURN(files[dir], OpenHostDir(dir, options, ""));
  }
  return FoundCluster(std::move(files), hosts_by_dir.begin()->second.certificate_lifetime);
}

Status JoinHost(const std::string& dir, const HostOptions& options, const client::Invitation& invitation) {
  constexpr Duration kJoinTimeout = std::chrono::seconds(30);  // Longer than it takes the MDS to miss a host.
  if (invitation.kind != client::Invitation::Kind::kHost)
    return {Code::kInvalid, "this invitation is not for a host; create one with 'curvefs server invite'"};
  if (SupervisorStatus(dir)) return CheckRunningHost(dir, options, invitation.authority);
  ASSIGN_OR_RETURN(const auto lock, LockHostDir(dir));
  const bool is_new = !ReadHostFile(dir);
  ASSIGN_OR_RETURN(proto::HostFile file,
                   OpenHostDir(dir, options, client::ParseMdsList(invitation.servers)->front().host));
  RETURN_IF_ERROR(WriteHostFile(dir, file));  // The secret must be durable before the MDS accepts it.
  // A member only learns the current addresses. It must not show its secret to another cluster.
  const bool is_member = file.has_membership();
  const std::string authority =
      is_member ? net::Authority::FingerprintOf(file.membership().authorities().cluster().root())
                : invitation.authority;
  ASSIGN_OR_RETURN(const auto mds, ConnectAnonymously(invitation.servers, authority));
  Status s;
  bool foreign = false;
  for (const SteadyTime deadline = Clock::System().Steady() + kJoinTimeout;;
       SleepFor(std::chrono::seconds(1))) {
    s = EnrollHost(*mds, is_member ? "" : invitation.secret, {}, &file);
    foreign = s.message().contains(net::kForeignServerError);
    const bool may_pass = s == Code::kBusy || (s == Code::kUnavailable && !is_member && !foreign);
    if (!may_pass || Clock::System().Steady() > deadline) break;
  }
  if (s == Code::kFenced) {
    RETURN_IF_ERROR(RetireHostDir(dir));
    return {Code::kExists,
            fmt::format("{} belonged to a host that was removed, and is now empty; repeat the command", dir)};
  }
  if ((s == Code::kNotPermitted || foreign) && is_member)
    return {Code::kExists, fmt::format("{} belongs to a host of another cluster; give another --dir", dir)};
  if (is_new && (s == Code::kNotPermitted || s == Code::kBusy || s == Code::kExists))
    (void)Disk::Posix().Remove(dir + kHostFile);
  return s.ok() ? WriteHostFile(dir, file) : is_member ? Status() : s;
}

Status ConfigureHost(const std::string& dir, const HostOptions& options) {
  if (SupervisorStatus(dir) || !ReadHostFile(dir)) return CheckRunningHost(dir, options);
  ASSIGN_OR_RETURN(const auto lock, LockHostDir(dir));
  ASSIGN_OR_RETURN(const proto::HostFile file, OpenHostDir(dir, options, ""));
  return WriteHostFile(dir, file);
}

Status RecoverHost(const std::string& dir) {
  ASSIGN_OR_RETURN(proto::HostFile file, ReadHostFile(dir));
  ASSIGN_OR_RETURN(const auto lock, LockHostDir(dir));
  if (!file.has_membership() || Disk::Posix().Exists(dir + "/metaserver" + proto::kMdsStateFile) != true)
    return {Code::kNotFound,
            "this host has no copy of the cluster's state; use another one, or restore a backup"};
  proto::Membership& membership = *file.mutable_membership();
  membership.clear_version();
  membership.clear_restarting_host();
  for (proto::Host& host : *membership.mutable_host()) {
    const bool own = host.address() == file.host().address();
    host.set_role(own ? proto::Host::VOTER : proto::Host::METASERVER);
    host.set_leaving(host.leaving() && !own);
    host.clear_etcd_id();
    host.clear_reinstalled();
  }
  file.set_first_host(true);
  file.set_recovering(true);
  file.clear_etcd_id();
  file.clear_has_etcd_log();
  std::error_code error;
  std::filesystem::remove_all(dir + "/etcd", error);
  return error ? FromErrno(error.value(), "remove " + dir + "/etcd") : WriteHostFile(dir, file);
}

Status RunHost(const std::string& dir, const std::string& log, Readiness& readiness) {
  RETURN_IF_ERROR(CheckPrivateDirectory(Disk::Posix(), dir, {.depth = 0}));
  ASSIGN_OR_RETURN(const proto::HostFile file, ReadHostFile(dir));
  if (!file.has_membership())
    return {Code::kNotFound, "this host has not finished joining; repeat 'curvefs server join'"};
  ASSIGN_OR_RETURN(const HostPlan plan, PlanHost(dir, file));
  RETURN_IF_ERROR(config::StartLog(log, "info"));
  Agent& agent = *new Agent(dir, file);  // Its thread may be waiting for a reply when the process exits.
  static std::atomic<bool> removed = false;
  RETURN_IF_ERROR(Supervise(dir, {}, [&] {
    (void)agent.WriteCredentials(plan);  // The command that has started the service needs them at once.
    LogInfo("the server has started",
            {{"host", file.host().name()}, {"path", dir}, {"version", CURVEFS_VERSION}});
    readiness.Ready();
    std::thread([&agent, dir] {
      agent.Run();
      removed = true;
      (void)CommandSupervisor(dir, "down");
    }).detach();
  }));
  if (removed) RETURN_IF_ERROR(RetireHostDir(dir));
  std::_Exit(0);
}

}  // namespace curvefs::server
