#include <memory>

#include "tools/admin/topology.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"

namespace curvefs::cli {
namespace {

using client::AdminCall;

struct CopysetArgs : MdsArgs {
  std::string server = "127.0.0.1:8200";
  uint64_t copyset = 0, replica = 0;
  uint32_t fs_id = 0;
  std::string uuid, change, address, dir;
  bool force = false, accept_data_loss = false;

  Result<client::AdminClient> Connect(const std::string& to) const {
    return client::AdminClient::To(to, cluster.name, cluster.tls, cluster.timeout);
  }

  template <typename Request>
  Request NewRequest() const {
    Request request;
    request.mutable_header()->set_copyset_id(copyset);
    return request;
  }
};
using CopysetAction = Status (*)(client::AdminClient& server, const CopysetArgs&);

// Also identifies the copyset by its UUIDs, which the metaserver then checks.
Status AddUuids(client::AdminClient& server, const CopysetArgs& args, proto::CopysetRequestHeader* header) {
  // Unlike GetCopysetStatus, the list includes replicas that could not be opened.
  ASSIGN_OR_RETURN(const auto list,
                   server.Call<proto::ListCopysetsResponse>(AdminCall::kList, proto::ListCopysetsRequest()));
  for (const auto& status : list.status()) {
    if (status.copyset_id() != args.copyset) continue;
    header->set_copyset_uuid(args.uuid.empty() ? status.copyset_uuid() : args.uuid);
    header->set_fs_uuid(status.fs_uuid());
  }
  return {};
}

Json ReplicaToJson(const proto::CopysetStatus& s) {
  Json json{{"copyset", s.copyset_id()},
            {"uuid", s.copyset_uuid()},
            {"fs", s.fs_id()},
            {"fs_uuid", s.fs_uuid()},
            {"replica", s.replica_id()},
            {"leads", s.leads()},
            {"leader", s.leader().replica_id()},
            {"leader_address", s.leader().address()},
            {"term", s.term()},
            {"commit", s.commit()},
            {"applied", s.applied()},
            {"first", s.first()},
            {"last", s.last()},
            {"snapshot", s.snapshot()},
            {"pairs", s.pairs()},
            {"log_bytes", s.log_bytes()},
            {"loop", s.loop()},
            {"removed", s.removed()},
            {"failure", s.failure() == proto::OK ? "" : s.failure_message()},
            {"peers", Json::array()}};
  for (const auto& p : s.peer())
    json["peers"].push_back(
        {{"replica", p.replica_id()}, {"address", p.address()}, {"learner", p.learner()}});
  return json;
}

const char* ReplicaStateName(const proto::CopysetStatus& s) {
  if (s.failure() != proto::OK) return "stopped";
  if (s.removed()) return "removed";
  return s.leads() ? "leader" : s.leader().replica_id() == 0 ? "no leader" : "follower";
}

void PrintReplicas(const proto::ListCopysetsResponse& replicas, bool as_json) {
  Json json = Json::array();
  Table table({{"COPYSET", Table::kRight},
               {"REPLICA", Table::kRight},
               {"STATE"},
               {"TERM", Table::kRight},
               {"APPLIED", Table::kRight},
               {"LAST", Table::kRight},
               {"CHECKPOINT", Table::kRight},
               {"RECORDS", Table::kRight},
               {"PEERS"}});
  std::string failures;
  for (const auto& s : replicas.status()) {
    json.push_back(ReplicaToJson(s));
    std::string peers;
    for (const auto& p : s.peer())
      peers +=
          fmt::format("{}{}{}", peers.empty() ? "" : ",", p.replica_id(), p.learner() ? "(learner)" : "");
    table.AddRow(s.copyset_id(), s.replica_id(), ReplicaStateName(s), s.term(), s.applied(), s.last(),
                 s.snapshot(), s.pairs(), peers);
    if (s.failure() != proto::OK)
      failures +=
          fmt::format("the replica of copyset {} has stopped: {}\n", s.copyset_id(), s.failure_message());
  }
  as_json ? PrintJson(json) : Print("{}{}", table.ToString(), failures);
}

Status PrintDone(const CopysetArgs& args, const std::string& text) {
  PrintResult(args.json, {{"done", text}}, text);
  return {};
}

Status ListCopysetsFromMds(const CopysetArgs& args) {
  ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(args.cluster));
  ASSIGN_OR_RETURN(const auto all, admin::ListCopysets(cluster));
  Json json = Json::array();
  Table table(
      {{"COPYSET", Table::kRight}, {"FS", Table::kRight}, {"STATE"}, {"EPOCH", Table::kRight}, {"REPLICAS"}});
  for (const auto& c : all.copyset()) {
    std::string replicas;
    Json peers = Json::array();
    for (const auto& p : c.peer()) {
      replicas += fmt::format("{}replica {} at {}{}", replicas.empty() ? "" : ", ", p.replica_id(),
                              p.address(), p.learner() ? " (learner)" : "");
      peers.push_back({{"replica", p.replica_id()}, {"address", p.address()}, {"learner", p.learner()}});
    }
    const char* state = c.state() == proto::COPYSET_READY ? "ready" : "planned";
    json.push_back({{"copyset", c.copyset_id()},
                    {"uuid", c.uuid()},
                    {"fs", c.fs_id()},
                    {"fs_uuid", c.fs_uuid()},
                    {"tenants", std::vector<uint32_t>(c.tenant_fs_id().begin(), c.tenant_fs_id().end())},
                    {"state", state},
                    {"epoch", c.epoch()},
                    {"pool", c.pool_id()},
                    {"peers", std::move(peers)}});
    const std::string fs =
        c.fs_id() != 0 ? std::to_string(c.fs_id()) : fmt::format("shared by {}", c.tenant_fs_id_size());
    table.AddRow(c.copyset_id(), fs, state, c.epoch(), replicas);
  }
  args.json ? PrintJson(json) : table.Print();
  return {};
}

Status RunCopysetStatus(client::AdminClient& server, const CopysetArgs& args) {
  const auto request = args.NewRequest<proto::GetCopysetStatusRequest>();
  ASSIGN_OR_RETURN(const auto reply,
                   server.Call<proto::GetCopysetStatusResponse>(AdminCall::kStatus, request));
  proto::ListCopysetsResponse replicas;
  *replicas.add_status() = reply.status();
  PrintReplicas(replicas, args.json);
  return {};
}

Status RunCopysetChangePeers(client::AdminClient& leader, const CopysetArgs& args) {
  const bool add = args.change == "add", promote = args.change == "promote";
  auto request = args.NewRequest<proto::ChangePeersRequest>();
  RETURN_IF_ERROR(AddUuids(leader, args, request.mutable_header()));
  request.set_change(add ? proto::ADD_LEARNER : promote ? proto::PROMOTE : proto::REMOVE);
  request.mutable_peer()->set_replica_id(args.replica);
  request.mutable_peer()->set_address(args.address);
  if (add && !args.address.empty()) {
    // The replica must exist before it becomes a member. It starts empty and catches up from the leader.
    proto::GetCopysetStatusRequest get;
    *get.mutable_header() = request.header();
    ASSIGN_OR_RETURN(const auto reply, leader.Call<proto::GetCopysetStatusResponse>(AdminCall::kStatus, get));
    ASSIGN_OR_RETURN(client::AdminClient target, args.Connect(args.address));
    proto::CreateCopysetRequest join;
    *join.mutable_header() = request.header();
    join.set_hash_seed(reply.status().hash_seed());
    join.set_replica_id(args.replica);
    join.set_fs_id(reply.status().fs_id());
    RETURN_IF_ERROR(StatusOnly(target.Call<proto::CreateCopysetResponse>(AdminCall::kCreate, join)));
  }
  RETURN_IF_ERROR(StatusOnly(leader.Call<proto::ChangePeersResponse>(AdminCall::kChangePeers, request)));
  const char* role = add ? "a learner" : promote ? "a voter" : "no longer a member";
  return PrintDone(args, fmt::format("replica {} is {}", args.replica, role));
}

Status RunCopysetTransfer(client::AdminClient& server, const CopysetArgs& args) {
  auto request = args.NewRequest<proto::TransferLeaderRequest>();
  request.set_replica_id(args.replica);
  RETURN_IF_ERROR(StatusOnly(server.Call<proto::TransferLeaderResponse>(AdminCall::kTransfer, request)));
  return PrintDone(args, fmt::format("started transferring leadership to replica {}", args.replica));
}

Status RunCopysetCheckpoint(client::AdminClient& server, const CopysetArgs& args) {
  const auto request = args.NewRequest<proto::SnapshotCopysetRequest>();
  RETURN_IF_ERROR(StatusOnly(server.Call<proto::SnapshotCopysetResponse>(AdminCall::kSnapshot, request)));
  return PrintDone(args, "started writing a checkpoint");
}

Status RunCopysetDestroy(client::AdminClient& server, const CopysetArgs& args) {
  auto request = args.NewRequest<proto::DestroyCopysetRequest>();
  RETURN_IF_ERROR(AddUuids(server, args, request.mutable_header()));
  request.set_force(args.force);
  RETURN_IF_ERROR(StatusOnly(server.Call<proto::DestroyCopysetResponse>(AdminCall::kDestroy, request)));
  return PrintDone(args, fmt::format("copyset {} is deleted on {}; 'curvefs copyset restore' can restore the "
                                     "replica for a day",
                                     args.copyset, args.server));
}

Status RunCopysetDropFs(client::AdminClient& server, const CopysetArgs& args) {
  auto get = args.NewRequest<proto::GetCopysetStatusRequest>();
  get.mutable_header()->set_fs_id(args.fs_id);
  ASSIGN_OR_RETURN(const auto found, server.Call<proto::GetCopysetStatusResponse>(AdminCall::kStatus, get));
  if (found.status().fs_id() != args.fs_id)
    return {Code::kNotFound,
            fmt::format("copyset {} does not hold file system {}", args.copyset, args.fs_id)};
  proto::DropFileSystemRequest request;
  *request.mutable_header() = get.header();
  request.mutable_header()->set_copyset_uuid(found.status().copyset_uuid());
  request.mutable_header()->set_fs_uuid(args.uuid);
  RETURN_IF_ERROR(
      StatusOnly(server.Call<proto::DropFileSystemResponse>(AdminCall::kDropFileSystem, request)));
  return PrintDone(args, fmt::format("deleted file system {} from copyset {}", args.fs_id, args.copyset));
}

Status RunCopysetDigest(client::AdminClient& server, const CopysetArgs& args) {
  const auto request = args.NewRequest<proto::GetStateDigestRequest>();
  ASSIGN_OR_RETURN(const auto reply, server.Call<proto::GetStateDigestResponse>(AdminCall::kDigest, request));
  const std::string digest = fmt::format("{:016x}", reply.digest());
  PrintResult(
      args.json, {{"applied", reply.applied()}, {"pairs", reply.pairs()}, {"digest", digest}},
      fmt::format("applied {}, {}, digest {}", reply.applied(), CountOf(reply.pairs(), "record"), digest));
  return {};
}

void AddCopysetArgument(Command& command, CopysetArgs* args) {
  command.AddPositional("COPYSET", &args->copyset, "ID of the copyset.").Required().InRange(1, UINT64_MAX);
}

void AddReplicaArgument(Command& command, CopysetArgs* args, const char* help) {
  command.AddPositional("REPLICA", &args->replica, help).Required().InRange(1, UINT64_MAX);
}

// Returns the option --server.
const config::Argument& AddMetaserverOptions(Command& command, CopysetArgs* args) {
  AddJsonFlag(command, &args->json);
  command.BeginSection("Connection");
  const config::Argument& server =
      command.AddOption("--server", "HOST:PORT", &args->server, "Address of the metaserver.")
          .OrEnvironment("CURVEFS_SERVER");
  AddClusterNameOption(command, &args->cluster.name);
  command.AddOption("--timeout", "TIME", &args->cluster.timeout, "How long to wait for a reply.");
  AddTlsOptions(command, &args->cluster.tls);
  return server;
}

void AddCopysetListCommand(Command& group, const std::shared_ptr<CopysetArgs>& args) {
  Command& command =
      group.AddCommand("list", "List the replicas on a metaserver, or all copysets of a cluster");
  command.SetDescription(
      "With --mds or CURVEFS_MDS, and without --server, this lists the copysets that the MDS records. "
      "Otherwise it lists the replicas on one metaserver.");
  const config::Argument* server = &AddMetaserverOptions(command, args.get());
  AddMdsAddressOption(command, &args->cluster.mds);
  command.AddExample("curvefs copyset list --server 10.0.0.1:8200");
  command.AddExample("curvefs copyset list --mds 10.0.0.1:8300");
  command.SetAction([args, server]() -> Status {
    if (!args->cluster.mds.empty() && !server->given) return ListCopysetsFromMds(*args);
    ASSIGN_OR_RETURN(client::AdminClient metaserver, args->Connect(args->server));
    const auto request = args->NewRequest<proto::ListCopysetsRequest>();
    ASSIGN_OR_RETURN(const auto replicas,
                     metaserver.Call<proto::ListCopysetsResponse>(AdminCall::kList, request));
    PrintReplicas(replicas, args->json);
    return {};
  });
}

// These commands work on a metaserver's data directory, which only curvefs-metaserver can open.
void AddOfflineCopysetCommands(Command& group, const std::shared_ptr<CopysetArgs>& args) {
  group.BeginSection("On a stopped metaserver");
  Command& restore = group.AddCommand("restore", "Restore a replica that was destroyed within the last day");
  Command& recover =
      group.AddCommand("recover", "Unsafe recovery: continue with one replica after losing a majority");
  for (Command* command : {&restore, &recover}) {
    AddCopysetArgument(*command, args.get());
    command->AddOption("--dir", "DIR", &args->dir, "Data directory of the metaserver, which must be stopped.")
        .Required();
  }

  restore.SetDescription(
      "The MDS destroys the replica again if it is not a member of its copyset, or if etcd records its file "
      "system as deleted. To undo 'curvefs fs delete', first restore an etcd backup from before the "
      "deletion.");
  restore.AddOption("--uuid", "UUID", &args->uuid,
                    "UUID of the copyset. Needed only if several copysets have had this ID.");
  restore.AddExample("curvefs copyset restore 7 --dir /srv/ms");
  restore.SetActionWithExitCode([args] {
    std::vector<std::string> words = {"--restore-copyset", args->dir, std::to_string(args->copyset)};
    if (!args->uuid.empty()) words.push_back(args->uuid);
    return ExecServer("metaserver", "copyset restore", std::move(words));
  });

  recover.SetDescription(
      "Use this only if a majority of the replicas is permanently lost. It makes the surviving replica the "
      "only member of the copyset. Acknowledged updates that only the lost replicas had are lost. Without "
      "the confirmation, the command only explains the consequences.\n\n"
      "If several replicas survive, choose the one with the highest applied index, which is the first line "
      "of 'curvefs metaserver --dump-state DIR COPYSET'. Never start the lost replicas again; wipe their "
      "disks. Only a replica that 'curvefs status' has already reported as rolled back may stay, because it "
      "does not vote. Afterwards, start the metaserver and add new replicas.");
  AddReplicaArgument(recover, args.get(), "ID of the surviving replica, which must be the one in DIR.");
  recover.AddFlag("--yes-i-know-data-may-be-lost", &args->accept_data_loss, "Confirm the recovery.");
  AddJsonFlag(recover, &args->json);
  recover.AddExample("curvefs copyset recover 1 2 --dir /srv/ms");
  recover.AddExample("curvefs copyset recover 1 2 --dir /srv/ms --yes-i-know-data-may-be-lost");
  recover.SetActionWithExitCode([args] {
    std::vector<std::string> words = {"--recover-copyset", args->dir, std::to_string(args->copyset),
                                      std::to_string(args->replica)};
    if (args->accept_data_loss) words.emplace_back("--yes-i-know-data-may-be-lost");
    if (args->json) words.emplace_back("--json");
    return ExecServer("metaserver", "copyset recover", std::move(words));
  });
}

}  // namespace

void AddCopysetCommand(Command& parent) {
  constexpr char kReplicaHelp[] = "ID of the replica. Its low 32 bits are the ID of its metaserver.";
  constexpr char kUuidHelp[] =
      "Fail unless the copyset has this UUID, which 'curvefs copyset list --json' shows.";
  constexpr char kNeedsLeader[] = "--server must be the metaserver of the copyset's current leader.";
  auto args = std::make_shared<CopysetArgs>();
  args->cluster.timeout = std::chrono::seconds(10);
  Command& group =
      parent.AddCommand("copyset", "Inspect and repair copysets, the Raft groups that store metadata");
  group.SetDescription(
      "The MDS normally creates copysets and moves their replicas. These commands are for diagnosis and for "
      "recovery.");
  group.AddExample("curvefs copyset list --mds 10.0.0.1:8300");
  group.AddExample("curvefs copyset status 1 --server 10.0.0.1:8200");
  const auto add = [&](const char* name, const char* summary, CopysetAction run,
                       const char* example) -> Command& {
    Command& command = group.AddCommand(name, summary);
    AddCopysetArgument(command, args.get());
    AddMetaserverOptions(command, args.get());
    command.BeginSection("Options");
    command.AddExample(example);
    command.SetAction([args, run]() -> Status {
      ASSIGN_OR_RETURN(client::AdminClient server, args->Connect(args->server));
      return run(server, *args);
    });
    return command;
  };

  AddCopysetListCommand(group, args);
  add("status", "Show the state of one replica", &RunCopysetStatus,
      "curvefs copyset status 1 --server 10.0.0.1:8200");
  add("digest", "Print a hash of a replica's state", &RunCopysetDigest,
      "curvefs copyset digest 1 --server 10.0.0.1:8200")
      .SetDescription("Replicas with the same applied index must have the same digest.");

  Command& transfer = add("transfer", "Transfer the leadership to another replica", &RunCopysetTransfer,
                          "curvefs copyset transfer 1 2 --server 10.0.0.1:8200");
  transfer.SetDescription(kNeedsLeader);
  AddReplicaArgument(transfer, args.get(), kReplicaHelp);

  Command& change =
      add("change-peers", "Add, promote or remove a replica", &RunCopysetChangePeers,
          "curvefs copyset change-peers 1 add 4 --address 10.0.0.4:8200 --server 10.0.0.1:8200");
  change.SetDescription(kNeedsLeader);
  change
      .AddPositional("CHANGE", &args->change,
                     "A replica is added as a learner, which does not vote until it is promoted.")
      .Required()
      .OneOf({"add", "promote", "remove"});
  AddReplicaArgument(change, args.get(), kReplicaHelp);
  change.AddOption("--address", "HOST:PORT", &args->address,
                   "With add, the metaserver on which to create the new replica.");
  change.AddOption("--uuid", "UUID", &args->uuid, kUuidHelp);
  change.AddExample("curvefs copyset change-peers 1 promote 4 --server 10.0.0.1:8200");

  add("checkpoint", "Write a checkpoint now, so that the log can be truncated", &RunCopysetCheckpoint,
      "curvefs copyset checkpoint 1 --server 10.0.0.1:8200");

  Command& destroy = add("destroy", "Delete a replica that is no longer a member of its copyset",
                         &RunCopysetDestroy, "curvefs copyset destroy 1 --server 10.0.0.3:8200");
  destroy.AddFlag("--force", &args->force, "Delete the replica even if it is still a member.");
  destroy.AddOption("--uuid", "UUID", &args->uuid, kUuidHelp);

  Command& drop =
      add("drop-fs", "Permanently delete a file system that the MDS does not know from a shared copyset",
          &RunCopysetDropFs, "curvefs copyset drop-fs 49 73 --uuid UUID --server 10.0.0.1:8200");
  drop.SetDescription(
      std::string("'curvefs status' shows such file systems, which can remain after an etcd restore. Use "
                  "'curvefs fs delete' for all others. ") +
      kNeedsLeader);
  drop.AddPositional("FS_ID", &args->fs_id, "ID of the file system.").Required().InRange(1, UINT32_MAX);
  drop.AddOption("--uuid", "UUID", &args->uuid, "UUID of the file system, as a confirmation.").Required();

  AddOfflineCopysetCommands(group, args);
}

}  // namespace curvefs::cli
