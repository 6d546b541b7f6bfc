// `curvefs server`.
#include <grp.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <iostream>
#include <memory>

#include "client/local_state/mount_table.h"
#include "client/local_state/token_file.h"
#include "common/base/log.h"
#include "common/config/log.h"
#include "common/net/token.h"
#include "tools/admin/report.h"
#include "tools/admin/topology.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/invitations.h"
#include "tools/cli/table.h"
#include "tools/server/controller.h"
#include "tools/server/host.h"
#include "tools/server/membership.h"
#include "tools/server/supervisor.h"

namespace curvefs::cli {
namespace {

constexpr Duration kDefaultHostInvitationLifetime = std::chrono::hours(24);

struct HostArgs : MdsArgs {
  std::string dir, invitation, host, comment, output_file;
  server::HostOptions options;
  Duration expires = kDefaultHostInvitationLifetime, wait = std::chrono::minutes(30);
  uint32_t id = 0;
  bool foreground = false, administrator = false, once = false, confirmed = false;

  std::string path() const { return dir.empty() ? server::DefaultHostDir() : fs::AbsolutePath(dir); }
};

Status RunShell(const std::string& command) {
  return std::system(command.c_str()) == 0 ? Status()
                                           : Status(Code::kIo, fmt::format("'{}' failed", command));
}

bool UsesSystemd(const HostArgs& args) {
  return !args.foreground && ::geteuid() == 0 && args.path() == "/var/lib/curvefs/server" &&
         ::access("/run/systemd/system", F_OK) == 0 &&
         RunShell("systemctl cat curvefs-server >/dev/null 2>&1").ok();
}

// Root must not leave files in the directory that the service cannot read.
Status AsOwnerOf(const std::string& dir, bool permanently, const std::function<Status()>& run) {
  struct stat st{};
  if (::geteuid() != 0 || ::lstat(dir.c_str(), &st) != 0 || st.st_uid == 0) return run();
  if (::setgroups(0, nullptr) != 0 || ::setresgid(st.st_gid, st.st_gid, permanently ? st.st_gid : 0) != 0 ||
      ::setresuid(st.st_uid, st.st_uid, permanently ? st.st_uid : 0) != 0)
    return FromErrno(errno, "become the owner of " + dir);
  const Status s = run();
  CURVEFS_CHECK(permanently || (::setresuid(0, 0, 0) == 0 && ::setresgid(0, 0, 0) == 0));
  return s;
}

// Prepares the directory, and starts the service unless it runs. In the foreground, returns only after a
// failure.
Status StartService(const HostArgs& args, const std::function<Status(const std::string&)>& prepare) {
  const std::string dir = args.path();
  const bool systemd = UsesSystemd(args);
  if (systemd) {
    // The packages create the user, but the tarball cannot.
    RETURN_IF_ERROR(RunShell("id curvefs >/dev/null 2>&1 || systemd-sysusers curvefs.conf"));
    RETURN_IF_ERROR(RunShell("install -d -m 700 -o curvefs -g curvefs /var/lib/curvefs " + dir));
  }
  RETURN_IF_ERROR(AsOwnerOf(dir, /*permanently=*/false, [&] { return prepare(dir); }));
  if (!args.foreground && server::SupervisorStatus(dir)) return {};
  if (systemd) return RunShell("systemctl --quiet enable --now curvefs-server");
  const auto run = [&](Readiness& readiness) {
    return AsOwnerOf(dir, /*permanently=*/true, [&] {
      return server::RunHost(dir, args.foreground ? "-" : dir + server::kHostLogFile, readiness);
    });
  };
  if (Readiness no_parent(-1); args.foreground) return run(no_parent);
  return RunInBackground([&](Readiness& readiness) { return readiness.Failed(run(readiness)), 1; });
}

Result<admin::Cluster> ConnectLocally(const HostArgs& args) {
  admin::ClusterOptions options = args.cluster;
  const server::HostAccess access = server::ReadHostAccess(args.path());
  options.tls = access.tls;
  options.mds = fmt::format("{}", fmt::join(access.servers.current, ","));
  options.name.clear();
  if (options.mds.empty()) RETURN_IF_ERROR(StatusOnly(server::ReadHostFile(args.path())));
  return admin::Cluster::Connect(options);
}

// Repeats `check` until it returns an empty string. Errors count as obstacles too, because servers restart
// meanwhile.
Status Await(Duration limit, const std::function<Result<std::string>()>& check) {
  ProgressLine progress("waiting");
  for (const SteadyTime deadline = Clock::System().Steady() + limit;;
       SleepFor(std::chrono::milliseconds(250))) {
    const Result<std::string> checked = check();
    const std::string obstacle = checked ? *checked : checked.error().message();
    if (checked && obstacle.empty()) return {};
    if (Clock::System().Steady() > deadline)
      return {Code::kTimedOut,
              fmt::format("gave up after {}, but the servers continue: {}", FormatDuration(limit), obstacle)};
    progress.SetActivity(obstacle);
  }
}

Result<proto::Membership> AwaitOwnHost(const HostArgs& args) {
  ASSIGN_OR_RETURN(const proto::HostFile file, server::ReadHostFile(args.path()));
  proto::Membership membership;
  const Status s = Await(std::chrono::minutes(1), [&]() -> Result<std::string> {
    ASSIGN_OR_RETURN(admin::Cluster cluster, ConnectLocally(args));
    ASSIGN_OR_RETURN(membership, server::GetMembership(cluster));
    ASSIGN_OR_RETURN(const auto topology, admin::ListTopology(cluster));
    const proto::Host* host = server::FindHost(membership, file.host().address());
    const bool registered = !std::ranges::all_of(server::MetaserversOf(topology, file.host().name()),
                                                 &std::string::empty, &proto::Metaserver::address);
    return host != nullptr && host->report().ready() && registered ? ""
                                                                   : "the metaserver has not registered yet";
  });
  if (s.ok()) return membership;
  const uint16_t port = server::PortsOf(file.host()).mds;
  return Fail(s.code(),
              fmt::format("{}; the other hosts must reach {} at the ports {} to {}; {}", s.message(),
                          file.host().name(), port, port + 3,
                          UsesSystemd(args) ? "see 'journalctl -u curvefs-server'"
                                            : server::DescribeLogTail(args.path() + server::kHostLogFile)));
}

Result<std::pair<uint32_t, std::string>> Invite(admin::Cluster& cluster, const HostArgs& args) {
  constexpr int kMaxInvitations = 1000;
  ASSIGN_OR_RETURN(client::Invitation invitation, NewInvitation(cluster));
  ASSIGN_OR_RETURN(invitation.secret, net::NewToken());
  invitation.kind =
      args.administrator ? client::Invitation::Kind::kAdministrator : client::Invitation::Kind::kHost;
  invitation.single_use = args.once;
  if (!args.output_file.empty()) RETURN_IF_ERROR(fs::WriteSecret(args.output_file, invitation.ToString()));
  proto::ClusterInvitation row;
  row.set_hash(net::TokenHash(invitation.secret));
  row.set_administrator(args.administrator);
  row.set_single_use(args.once);
  row.set_comment(args.comment);
  const char* event = args.administrator ? "invited an administrator" : "invited hosts";
  RETURN_IF_ERROR(server::EditMembership(cluster, event, [&](proto::Membership* membership) -> Status {
    auto& all = *membership->mutable_invitation();
    const auto obsolete = std::ranges::remove_if(all, [&](const proto::ClusterInvitation& other) {
      return other.hash() == row.hash() ||
             (other.expires_s() != 0 && other.expires_s() <= membership->now_s());
    });
    all.erase(obsolete.begin(), obsolete.end());
    if (all.size() >= kMaxInvitations)
      return {Code::kTooBig, "the cluster has 1000 invitations; revoke some"};
    membership->set_last_invitation_id(membership->last_invitation_id() + 1);
    row.set_id(membership->last_invitation_id());
    if (args.expires > Duration())
      row.set_expires_s(membership->now_s() + std::chrono::ceil<std::chrono::seconds>(args.expires).count());
    *all.Add() = row;
    return {};
  }));
  return std::pair(row.id(), invitation.ToString());
}

Status RunServerInit(const HostArgs& args) {
  RETURN_IF_ERROR(
      StartService(args, [&](const std::string& dir) { return server::InitHost(dir, args.options); }));
  RETURN_IF_ERROR(StatusOnly(AwaitOwnHost(args)));
  ASSIGN_OR_RETURN(admin::Cluster cluster, ConnectLocally(args));
  ASSIGN_OR_RETURN(const auto invited, Invite(cluster, args));
  ASSIGN_OR_RETURN(const proto::HostFile file, server::ReadHostFile(args.path()));
  PrintResult(
      args.json, {{"host", file.host().name()}, {"dir", args.path()}, {"invitation", invited.second}},
      fmt::format("The server {0} runs, with its data in {1}. Create a file system:\n"
                  "  {4}curvefs fs create NAME --data s3://BUCKET/PREFIX\n"
                  "To survive the loss of a host, run this on two more. The invitation is a secret, and "
                  "expires in a day:\n  curvefs server join {2}\n"
                  "The console is at http://127.0.0.1:{3}/, and its token is in {1}{5}.",
                  file.host().name(), args.path(), invited.second, server::PortsOf(file.host()).console,
                  args.dir.empty() ? "" : "CURVEFS_SERVER_DIR=" + args.path() + " ",
                  server::kConsoleTokenFile));
  return {};
}

Status RunServerJoin(const HostArgs& args) {
  std::string text = args.invitation;
  if (text == "-") std::getline(std::cin, text);
  RETURN_IF_ERROR(
      StartService(args, [&, invitation = client::Invitation::Read(text)](const std::string& dir) {
        // A container repeats its command at every start, possibly when the file of the invitation is gone.
        const auto file = server::ReadHostFile(dir);
        if (args.foreground && !invitation && file && file->has_membership())
          return server::ConfigureHost(dir, args.options);
        return invitation ? server::JoinHost(dir, args.options, *invitation) : invitation.error();
      }));
  ASSIGN_OR_RETURN(const proto::Membership membership, AwaitOwnHost(args));
  PrintResult(
      args.json, {{"dir", args.path()}, {"hosts", membership.host_size()}},
      fmt::format("This host has joined, and the cluster has {}. {}",
                  CountOf(static_cast<uint64_t>(membership.host_size()), "host"),
                  membership.host_size() < 3 ? "It needs three to survive the loss of one."
                                             : "It survives the loss of one once 'curvefs status' prints "
                                               "'healthy', which takes about two minutes."));
  return {};
}

Status RunServerStart(const HostArgs& args) {
  RETURN_IF_ERROR(
      StartService(args, [&](const std::string& dir) { return server::ConfigureHost(dir, args.options); }));
  PrintResult(args.json, {{"started", args.path()}}, "the server in " + args.path() + " runs");
  return {};
}

Status RunServerStop(const HostArgs& args) {
  RETURN_IF_ERROR(UsesSystemd(args) ? RunShell("systemctl stop curvefs-server")
                                    : server::CommandSupervisor(args.path(), "down"));
  PrintResult(args.json, {{"stopped", args.path()}},
              "the server has stopped; 'curvefs server start' starts it again");
  return {};
}

Status RunServerRecover(const HostArgs& args) {
  if (!args.confirmed) return {Code::kInvalid, "read 'curvefs help server recover', and confirm with --yes"};
  RETURN_IF_ERROR(StartService(args, server::RecoverHost));
  RETURN_IF_ERROR(StatusOnly(AwaitOwnHost(args)));
  PrintResult(args.json, {{"recovered", args.path()}},
              "etcd has been rebuilt; run 'curvefs server remove' for each lost host");
  return {};
}

Status RunServerInvite(admin::Cluster& cluster, const HostArgs& args) {
  ASSIGN_OR_RETURN(const auto invited, Invite(cluster, args));
  Json json{{"id", invited.first}};
  if (args.output_file.empty()) json["invitation"] = invited.second;
  PrintResult(args.json, json,
              args.output_file.empty()
                  ? invited.second
                  : fmt::format("wrote invitation {} to {}", invited.first, args.output_file));
  return {};
}

Status RunServerList(admin::Cluster& cluster, const HostArgs& args) {
  ASSIGN_OR_RETURN(const proto::Membership membership, server::GetMembership(cluster));
  Json hosts = Json::array(), invitations = Json::array();
  for (const proto::Host& host : membership.host()) {
    constexpr const char* kRoles[] = {"none", "learner", "voter"};
    hosts.push_back({{"name", host.name()},
                     {"address", host.address()},
                     {"zone", host.zone()},
                     {"etcd", kRoles[std::min<size_t>(static_cast<size_t>(host.role()), 2)]},
                     {"state", host.leaving()           ? "leaving"
                               : host.report().silent() ? "down"
                               : host.report().ready()  ? "ready"
                                                        : "starting"}});
  }
  for (const proto::ClusterInvitation& row : membership.invitation()) {
    invitations.push_back(
        {{"id", row.id()},
         {"for", fmt::format("{}{}", row.single_use() ? "one " : "any ",
                             row.administrator() ? "administrator" : "host")},
         {"expires", row.expires_s() == 0 ? Json() : Json(JsonTime(Timestamp::From(row.expires_s(), 0)))},
         {"comment", row.comment()}});
  }
  const std::string rotation = server::DescribeRotation(membership);
  std::string text =
      FormatRows(hosts, {{"HOST", "name"}, {"STATE", "state"}, {"ZONE", "zone"}, {"ETCD", "etcd"}});
  if (!invitations.empty())
    text +=
        "\n" +
        FormatRows(invitations,
                   {{"INVITATION", "id"}, {"FOR", "for"}, {"EXPIRES", "expires"}, {"COMMENT", "comment"}});
  PrintResult(args.json,
              {{"hosts", hosts},
               {"invitations", invitations},
               {"authority", membership.generation()},
               {"rotation", rotation}},
              fmt::format("{}\nauthority {}{}{}", text, membership.generation(), rotation.empty() ? "" : ": ",
                          rotation));
  return {};
}

Status AwaitRotation(admin::Cluster& cluster, const HostArgs& args) {
  return Await(args.wait, [&]() -> Result<std::string> {
    ASSIGN_OR_RETURN(const proto::Membership membership, server::GetMembership(cluster));
    return server::DescribeRotation(membership);
  });
}

Status RunServerRotate(admin::Cluster& cluster, const HostArgs& args) {
  if (!cluster.options().tls.given())
    return {Code::kNotSupported, "this cluster does not use TLS, so it has no authority to replace"};
  RETURN_IF_ERROR(server::EditMembership(cluster, "replaced the authority", server::ReplaceAuthorities));
  RETURN_IF_ERROR(AwaitRotation(cluster, args));
  PrintResult(args.json, {{"rotated", true}},
              "the authority has been replaced, and no server accepts the old one");
  return {};
}

Status RunServerRevoke(admin::Cluster& cluster, const HostArgs& args) {
  bool rotates = false;
  const std::string event = FormatLogLine("revoked an invitation", {{"id", args.id}});
  RETURN_IF_ERROR(server::EditMembership(cluster, event, [&](proto::Membership* membership) -> Status {
    auto& all = *membership->mutable_invitation();
    const auto found = std::ranges::find(all, args.id, &proto::ClusterInvitation::id);
    if (found == all.end())
      return {Code::kNotFound, fmt::format("there is no invitation {}; see 'curvefs server list'", args.id)};
    rotates = found->administrator();  // The metaservers accept any certificate of the authority.
    all.erase(found);
    return rotates ? server::ReplaceAuthorities(membership) : Status();
  }));
  if (rotates) RETURN_IF_ERROR(AwaitRotation(cluster, args));
  PrintResult(args.json, {{"revoked", args.id}}, fmt::format("invitation {} is revoked", args.id));
  return {};
}

// The servers enforce these rules too, but they would wait instead of failing.
Status CheckRemoval(admin::Cluster& cluster, const proto::Membership& membership, const proto::Host& host) {
  const auto refuse = [&](const std::string& why) {
    return Status(Code::kBusy,
                  fmt::format("refusing to remove {}, because {}; see 'curvefs status'", host.name(), why));
  };
  const auto stays = [&](const proto::Host& other) {
    return &other != &host && !other.leaving() && other.report().ready();
  };
  if (std::ranges::none_of(membership.host(), stays)) return refuse("no other host is ready to take over");
  if (host.role() == proto::Host::VOTER && !server::EtcdCanSpare(membership, host) &&
      std::ranges::count(membership.host(), proto::Host::VOTER, &proto::Host::role) > 1)
    return refuse("etcd would lose its majority");
  ASSIGN_OR_RETURN(const auto report, admin::CollectClusterReport(cluster, admin::Verification::kReplicas));
  const auto metaservers = server::MetaserversOf(report.topology, host.name());
  for (const proto::Copyset& copyset : report.copysets.copyset()) {
    const proto::CopysetStatus* leader = report.FindLeader(copyset);
    size_t own = 0, others = 0, working = 0;
    for (const proto::CopysetPeer& peer : copyset.peer()) {
      const bool leaves = std::ranges::count(metaservers, static_cast<uint32_t>(peer.replica_id()),
                                             &proto::Metaserver::metaserver_id) > 0;
      const proto::CopysetStatus* replica = report.FindReplica(copyset.copyset_id(), peer.replica_id());
      (leaves ? own : others) += !peer.learner();
      working +=
          !leaves && !peer.learner() && leader && replica && report.DescribeLag(*replica, *leader).empty();
    }
    if (own > 0 && copyset.state() == proto::COPYSET_READY &&
        (leader == nullptr || (others > 0 && 2 * working <= others)))
      return refuse(fmt::format("copyset {} would have no working majority", copyset.copyset_id()));
  }
  return {};
}

// Returns the name of the host.
Result<std::string> BeginRemoval(admin::Cluster& cluster, const HostArgs& args, const std::string& given) {
  // Clients must hear of a new host before the ones that they know are gone.
  RETURN_IF_ERROR(StatusOnly(server::GetMembership(cluster)));
  RETURN_IF_ERROR(Await(args.wait, [&]() -> Result<std::string> {
    ASSIGN_OR_RETURN(const proto::Membership membership, server::GetMembership(cluster));
    for (const proto::Host& host : membership.host()) {
      if (std::abs(membership.now_s() - host.joined_s()) < membership.refresh_s() ||
          (!host.report().heard() && !host.report().silent()))
        return "waiting until all clients know " + host.name();
      if (host.address() == membership.restarting_host() && !host.report().silent() && host.name() != given)
        return server::DescribeRotation(membership);
    }
    return "";
  }));
  std::string name = given;
  const std::string event = FormatLogLine("began to remove a host", {{"host", given}});
  const auto mark = [&](proto::Membership* membership) -> Status {
    const proto::Host* host = server::FindHost(*membership, given);
    if (host == nullptr)
      return {Code::kNotFound, fmt::format("the cluster has no host '{}'; see 'curvefs server list'", given)};
    name = host->name();
    if (!host->leaving()) RETURN_IF_ERROR(CheckRemoval(cluster, *membership, *host));
    const_cast<proto::Host*>(host)->set_leaving(true);
    return {};
  };
  // A server that has just restarted needs a moment to catch up.
  for (const SteadyTime deadline = Clock::System().Steady() + std::chrono::seconds(8);;
       SleepFor(std::chrono::seconds(1))) {
    const Status s = server::EditMembership(cluster, event, mark);
    if (s.ok()) return name;
    if (s != Code::kBusy || Clock::System().Steady() > deadline) return Fail(s);
  }
}

Status RunServerRemove(admin::Cluster& cluster, const HostArgs& args) {
  const auto own = server::ReadHostFile(args.path());
  if (args.host.empty() && !own) return own.error();
  ASSIGN_OR_RETURN(const std::string name,
                   BeginRemoval(cluster, args, args.host.empty() ? own->host().name() : args.host));
  const bool leaves = own && own->host().name() == name;
  RETURN_IF_ERROR(Await(args.wait, [&]() -> Result<std::string> {
    if (leaves)
      return server::ReadHostFile(args.path()) ? "moving the replicas and the etcd member of " + name : "";
    ASSIGN_OR_RETURN(const auto topology, admin::ListTopology(cluster));
    const bool listed = std::ranges::count(topology.host(), name, &proto::Host::name) > 0;
    return listed || !server::MetaserversOf(topology, name).empty()
               ? "moving the replicas and the etcd member of " + name
               : "";
  }));
  if (!leaves) RETURN_IF_ERROR(AwaitRotation(cluster, args));
  if (leaves && UsesSystemd(args))
    RETURN_IF_ERROR(RunShell("systemctl --quiet disable --now curvefs-server"));
  PrintResult(args.json, {{"removed", name}},
              fmt::format("{} has been removed{}", name,
                          leaves ? "; the other hosts now replace the authority"
                                 : ", and its keys are no longer accepted"));
  return {};
}

class ServerCommands {
 public:
  explicit ServerCommands(Command& group) : group_(group) {}

  // A command that acts on the directory of this host.
  Command& Local(const char* name, const char* summary, Status (*run)(const HostArgs&), const char* example) {
    Command& command = group_.AddCommand(name, summary);
    command
        .AddOption("--dir", "DIR", &args->dir,
                   "Directory of this host. Default: /var/lib/curvefs/server, or without root, "
                   "~/.local/state/curvefs/server.")
        .OrEnvironment("CURVEFS_SERVER_DIR");
    AddJsonFlag(command, &args->json);
    command.AddExample(example);
    command.SetAction([args = args, run] { return run(*args); });
    return command;
  }

  // A command that starts the service.
  Command& Starting(const char* name, const char* summary, Status (*run)(const HostArgs&),
                    const char* example) {
    Command& command = Local(name, summary, run, example);
    command.AddFlag("-f,--foreground", &args->foreground,
                    "Stay in the foreground, and log to standard error. Otherwise systemd runs the service "
                    "if its unit is "
                    "installed, or else a background process does, which logs to DIR/server.log.");
    command
        .AddOption("-o", "NAME=VALUE", &args->options.options,
                   "An option of 'curvefs mds' or 'curvefs metaserver', such as meta-engine=rocksdb. The "
                   "host stores it. "
                   "An empty value restores the default. Can be repeated.")
        .Repeated();
    if (run == &RunServerStart) return command;
    command.AddOption(
        "--address", "HOST[:PORT]", &args->options.address,
        "The IP address or DNS name at which all hosts and clients reach this host, and the first of its "
        "eight ports. It cannot be changed. Default: the address of the main interface, and 8300.");
    command.AddOption("--zone", "NAME", &args->options.zone,
                      "Give hosts that can fail together, such as those of a rack, the same zone. By "
                      "default, each has its own.");
    return command;
  }

  // A command for an administrator on any machine.
  Command& Remote(const char* name, const char* summary, Status (*run)(admin::Cluster&, const HostArgs&),
                  const char* example, const std::function<void(Command&)>& add_options) {
    Command& command = group_.AddCommand(name, summary);
    add_options(command);
    SetMdsAction(command, args, run);
    command.AddExample(example);
    return command;
  }

  const std::shared_ptr<HostArgs> args = std::make_shared<HostArgs>();

 private:
  Command& group_;
};

}  // namespace

void AddServerCommand(Command& parent) {
  Command& group = parent.AddCommand("server", "Run a cluster, and add or remove its hosts");
  group.SetDescription(
      "One service on each host runs etcd, the MDS, the metaserver, maintenance and the console. On a host, "
      "all commands "
      "use its cluster and its certificate by default.");
  group.AddExample("curvefs server init");
  ServerCommands add(group);
  HostArgs& args = *add.args;
  const auto add_wait = [&](Command& command) {
    command.AddOption("--wait", "TIME", &args.wait,
                      "How long to wait for the result. The servers continue without the command.");
  };

  add.Starting("init", "Create a cluster with this machine as its first host", &RunServerInit,
               "curvefs server init")
      .AddOption("--certificate-lifetime", "TIME", &args.options.certificate_lifetime,
                 "Certificates are renewed after a third of this time. Clients need an MDS for that.");
  Command& join = add.Starting("join", "Add this machine to a cluster", &RunServerJoin,
                               "curvefs server join host.invitation");
  join.SetDescription(
      "At the address of a host that is down, the machine takes the place of that host, as after the loss of "
      "its disk.");
  join.AddPositional("INVITATION", &args.invitation,
                     "The invitation, a file that contains it, or - for standard input.")
      .Required();
  add.Starting("start", "Start the service of this host", &RunServerStart,
               "curvefs server start -o offline-after=30m");
  add.Local("stop", "Stop the service of this host", &RunServerStop, "curvefs server stop");
  add.Remote("list", "List the hosts and their invitations", &RunServerList, "curvefs server list",
             [](Command&) {});
  add.Remote("invite", "Create an invitation for hosts or for an administrator", &RunServerInvite,
             "curvefs server invite --admin --expires 0 --out admin.invitation", [&](Command& command) {
               command.AddFlag("--admin", &args.administrator,
                               "Invite an administrator, who passes it to commands with --invitation.");
               command.AddFlag("--once", &args.once, "Let only one machine use it.");
               command.AddOption("--expires", "TIME", &args.expires,
                                 "Its lifetime. 0 means no limit. A host that has joined stays a member.");
               command.AddOption("--comment", "TEXT", &args.comment,
                                 "A note that 'curvefs server list' shows.");
               command.AddOption("--out", "FILE", &args.output_file,
                                 "Write it to this new file instead of printing it.");
             });
  add.Remote(
      "revoke", "Revoke an invitation for hosts or for an administrator", &RunServerRevoke,
      "curvefs server revoke 2", [&](Command& command) {
        command.SetDescription("For an administrator's invitation, this also replaces the authority.");
        command.AddPositional("ID", &args.id, "ID of the invitation, from 'curvefs server list'.").Required();
        add_wait(command);
      });
  add_wait(add.Local(
      "leave", "Remove this host from its cluster",
      [](const HostArgs& given) -> Status {
        ASSIGN_OR_RETURN(admin::Cluster cluster, ConnectLocally(given));
        return RunServerRemove(cluster, given);
      },
      "curvefs server leave"));
  add.Remote(
      "remove", "Remove a host, whether it runs or is lost", &RunServerRemove,
      "curvefs server remove 10.0.0.3", [&](Command& command) {
        command.SetDescription(
            "Moves its replicas and its etcd member to other hosts if there are any, and then replaces the "
            "authority. Refuses if etcd or a copyset would lose its majority.");
        command.AddPositional("HOST", &args.host, "Name of the host, from 'curvefs server list'.").Required();
        add_wait(command);
      });
  add.Remote("rotate", "Replace the certificate authority", &RunServerRotate, "curvefs server rotate",
             [&](Command& command) {
               command.SetDescription(
                   "Mounts and invitations stay valid. After about a minute, the hosts restart their servers "
                   "one at a time.");
               add_wait(command);
             });
  Command& recover = add.Local("recover", "Rebuild etcd on this host after most hosts were lost",
                               &RunServerRecover, "curvefs server recover --yes");
  recover.SetDescription(
      "Stop the service on all hosts first, and make sure that the lost ones can never start again. This "
      "host gets a new etcd, "
      "with the copy of the cluster's state that its metaserver has. See the guide Servers for the "
      "other steps.");
  recover.AddFlag("--yes", &args.confirmed, "Confirm that the data of etcd on this host is to be discarded.");
}

}  // namespace curvefs::cli
