// Renders the metrics of a metaserver in the Prometheus text format.
#include <memory>
#include <string>
#include <vector>

#include "meta/proto/client_id.h"
#include "server/metaserver/process/inspection.h"
#include "server/metaserver/process/server.h"

namespace curvefs::metaserver {

std::string MetaServer::MetricsText() {
  struct Row {
    std::string id;
    raft::GroupStatus status;
    uint64_t pairs, bytes, log_bytes;
    size_t sessions, open_files;
    std::shared_ptr<const CopysetMeters> meters;  // Shared, because the copyset may be destroyed meanwhile.
    std::shared_ptr<const TimeHistogram> apply;
    size_t delegations;
    DelegationTable::Counters delegation_counters;
    bool diverged;
    Duration scrub_age;
    google::protobuf::RepeatedPtrField<proto::FsUsage> file_systems{};
  };
  struct LoopRow {
    uint64_t copysets = 0, runs = 0, syncs = 0;
  };
  std::vector<Row> rows;
  google::protobuf::RepeatedPtrField<proto::SessionInfo> sessions;
  std::vector<LoopRow> loops(loops_.size());
  Mutex mu;  // The loops run concurrently.
  OnEveryLoop([&](CopysetLoop& loop) {
    const MutexLock lock(mu);
    loops[loop.number()] = {loop.copysets().size(), loop.host().runs(), loop.host().syncs()};
    for (const auto& [id, hosted] : loop.copysets()) {
      const kv::StoreStats store = hosted->copyset->store().stats();
      rows.push_back(
          {std::to_string(id.value), hosted->group->status(), store.pairs, store.memory_bytes, LogBytes(id),
           hosted->copyset->session_table().size(), hosted->copyset->session_table().open_files(),
           hosted->meters, hosted->copyset->state_machine().apply_times(),
           hosted->copyset->delegations().table().size(), hosted->copyset->delegations().table().counters(),
           hosted->copyset->scrubber().diverged(), hosted->copyset->scrubber().age()});
      DescribeFileSystems(*hosted, /*for_report=*/true, &rows.back().file_systems);
      DescribeSessions(*hosted, &sessions);
    }
  });

  MetricsPage out;
  const auto uptime = std::chrono::duration_cast<std::chrono::seconds>(Clock::System().Steady() - started_);
  out.Add("curvefs_metaserver_id", "gauge", "The id of this metaserver.", id());
  out.Add("curvefs_uptime_seconds", "gauge", "Time since the process started.",
          static_cast<uint64_t>(uptime.count()));
  out.Add("curvefs_sessions", "gauge", "Open client connections.", server_->sessions());
  const proto::ServerReport report = Report();
  out.Add("curvefs_disk_bytes", "gauge", "Size of the file system of the data directory.",
          report.disk_bytes());
  out.Add("curvefs_disk_free_bytes", "gauge", "Free space of that file system.", report.disk_free_bytes());
  out.Add("curvefs_certificate_expiry_timestamp_seconds", "gauge",
          "When the first TLS certificate expires; 0 without TLS.",
          static_cast<uint64_t>(report.certificate_expires_s()));
  out.Begin("curvefs_client_requests_total", "counter",
            "Requests of a client to the copysets that this metaserver leads.");
  for (const proto::SessionInfo& session : sessions)
    out.Sample({{"client", proto::ClientIdOf(session.owner())}, {"fs_id", std::to_string(session.fs_id())}},
               session.requests());
  const auto usage = [&](std::string_view name, std::string_view help,
                         uint64_t (proto::FsUsage::*value)() const) {
    out.Begin(name, "gauge", help);
    for (const Row& row : rows) {
      for (const proto::FsUsage& fs : row.file_systems)
        out.Sample({{"fs_id", std::to_string(fs.fs_id())}, {"copyset", row.id}}, (fs.*value)());
    }
  };
  usage("curvefs_fs_used_bytes", "File data of the file system in this replica's partitions.",
        &proto::FsUsage::bytes);
  usage("curvefs_fs_used_inodes", "Inodes of the file system in this replica's partitions.",
        &proto::FsUsage::inodes);
  out.Begin("curvefs_loop_copysets", "gauge", "Copysets that run on the event loop.");
  for (size_t i = 0; i < loops.size(); ++i) out.Sample({{"loop", std::to_string(i)}}, loops[i].copysets);
  out.Begin("curvefs_loop_engine_runs_total", "counter",
            "Calls into the Raft engine. One call serves all copysets of the event loop.");
  for (size_t i = 0; i < loops.size(); ++i) out.Sample({{"loop", std::to_string(i)}}, loops[i].runs);
  out.Begin("curvefs_loop_sync_requests_total", "counter", "Raft log syncs that the event loop requested.");
  for (size_t i = 0; i < loops.size(); ++i) out.Sample({{"loop", std::to_string(i)}}, loops[i].syncs);

  const kv::JournalStats log = log_->stats();
  out.BeginHistogram("curvefs_log_sync_seconds", "Duration of one group commit of the Raft log.");
  out.Sample({}, sync_->times());
  out.Add("curvefs_log_disk_bytes", "gauge", "Size of the Raft log on disk.", log.disk_bytes);
  out.Add("curvefs_log_appended_bytes_total", "counter", "Bytes appended to the Raft log.",
          log.appended_bytes);
  out.Add("curvefs_log_buffered_bytes", "gauge", "Bytes of the Raft log that are not written yet.",
          log.buffered_bytes);
  out.Add("curvefs_log_failures_total", "counter", "Failed writes and syncs of the Raft log.", log.failures);
  out.Add("curvefs_log_rewritten_bytes_total", "counter",
          "Bytes of idle copysets that were copied so that a log segment could be deleted.",
          log_->rewritten_bytes());

  const raft::NetTransportCounters net = transport_->counters();
  out.Add("curvefs_peer_messages_sent_total", "counter", "Raft messages to other metaservers.",
          net.messages_out);
  out.Add("curvefs_peer_messages_received_total", "counter", "Raft messages from other metaservers.",
          net.messages_in);
  out.Add("curvefs_peer_frames_sent_total", "counter",
          "Frames sent to other metaservers. A frame batches Raft messages.", net.frames_out);
  out.Add("curvefs_peer_sent_bytes_total", "counter", "Bytes sent to other metaservers.", net.bytes_out);
  out.Add("curvefs_peer_received_bytes_total", "counter", "Bytes received from other metaservers.",
          net.bytes_in);
  out.Add("curvefs_peer_dropped_total", "counter",
          "Raft messages dropped for lack of a connection, a route or buffer space.", net.dropped);

  out.BeginHistogram("curvefs_request_seconds", "Time from receiving a request to sending its reply.");
  for (size_t i = 0; i < method_times_.size(); ++i) {
    if (method_times_[i].count() > 0)
      out.Sample({{"method", std::string(MetaMethods()[i].name)}}, method_times_[i]);
  }

  auto gauge = [&](std::string_view name, std::string_view help, auto value) {
    out.Begin(name, "gauge", help);
    for (const Row& row : rows) out.Sample({{"copyset", row.id}}, static_cast<uint64_t>(value(row)));
  };
  gauge("curvefs_copyset_term", "Raft term.", [](const Row& r) { return r.status.term; });
  gauge("curvefs_copyset_leads", "1 if this replica is the leader.",
        [](const Row& r) { return r.status.leads; });
  gauge("curvefs_copyset_leader", "Replica id of the leader, or 0 if it is unknown.",
        [](const Row& r) { return r.status.leader.value; });
  gauge("curvefs_copyset_commit_index", "Highest log index known to be committed.",
        [](const Row& r) { return r.status.commit; });
  gauge("curvefs_copyset_applied_index", "Highest log index applied to the state.",
        [](const Row& r) { return r.status.applied; });
  gauge("curvefs_copyset_last_index", "Index of the last log entry.",
        [](const Row& r) { return r.status.last; });
  gauge("curvefs_copyset_checkpoint_index", "Log index of the latest Raft checkpoint.",
        [](const Row& r) { return r.status.checkpoint; });
  gauge("curvefs_copyset_log_bytes", "Payload bytes of the entries in the log.",
        [](const Row& r) { return r.log_bytes; });
  gauge("curvefs_copyset_pairs", "Key-value pairs in the state.", [](const Row& r) { return r.pairs; });
  gauge("curvefs_copyset_state_bytes", "Memory used by the state.", [](const Row& r) { return r.bytes; });
  gauge("curvefs_copyset_queued_changes", "Mutations that wait for commit.",
        [](const Row& r) { return r.status.proposals; });
  gauge("curvefs_copyset_queued_reads", "Reads that wait for the leader to be confirmed or to catch up.",
        [](const Row& r) { return r.status.reads; });
  gauge("curvefs_copyset_sending_checkpoints", "Replicas that are being sent a Raft checkpoint.",
        [](const Row& r) { return r.status.sending_checkpoints; });
  gauge("curvefs_copyset_stopped", "1 if the replica has stopped after a failure. The log has the cause.",
        [](const Row& r) { return !r.status.failure.ok(); });
  gauge("curvefs_copyset_diverged", "1 if a scrub has found that the replica differs from its leader.",
        [](const Row& r) { return r.diverged; });
  gauge("curvefs_copyset_scrub_age_seconds",
        "Time since the last complete scrub, or since the replica was opened.",
        [](const Row& r) { return r.scrub_age / std::chrono::seconds(1); });
  gauge("curvefs_copyset_asleep", "1 if the Raft group is quiescent: it is idle and sends no heartbeats.",
        [](const Row& r) { return r.status.quiescent; });
  gauge("curvefs_copyset_voters", "Voting members.",
        [](const Row& r) { return r.status.members.voters.size(); });
  gauge("curvefs_copyset_learners", "Non-voting members.",
        [](const Row& r) { return r.status.members.learners.size(); });
  gauge("curvefs_copyset_sessions", "Client sessions. 0 on a follower.",
        [](const Row& r) { return r.sessions; });
  gauge("curvefs_copyset_open_files", "Files that clients have open. 0 on a follower.",
        [](const Row& r) { return r.open_files; });
  gauge("curvefs_copyset_delegations", "Delegations that clients hold. 0 on a follower.",
        [](const Row& r) { return r.delegations; });
  auto counter = [&](std::string_view name, std::string_view help, auto value) {
    out.Begin(name, "counter", help);
    for (const Row& row : rows) out.Sample({{"copyset", row.id}}, static_cast<uint64_t>(value(row)));
  };
  counter("curvefs_copyset_lease_reads_total", "Reads served under the leader lease, without a quorum round.",
          [](const Row& r) { return r.status.lease_reads; });
  counter("curvefs_copyset_read_rounds_total", "Quorum rounds that confirmed the leader for reads.",
          [](const Row& r) { return r.status.read_rounds; });
  counter("curvefs_copyset_delegation_grants_total", "Delegations granted, including new directories.",
          [](const Row& r) { return r.delegation_counters.grants; });
  counter("curvefs_copyset_delegation_recalls_total", "Delegations recalled.",
          [](const Row& r) { return r.delegation_counters.recalls; });
  out.Begin("curvefs_copyset_delegation_recall_seconds_total", "counter",
            "Time from the recall of a delegation to its return, summed over all recalls.");
  for (const Row& row : rows)
    out.Sample({{"copyset", row.id}},
               std::chrono::duration<double>(row.delegation_counters.recall_time).count());
  counter("curvefs_copyset_fenced_holders_total", "Sessions that were fenced because they ignored a recall.",
          [](const Row& r) { return r.delegation_counters.fenced_holders; });
  out.BeginHistogram("curvefs_copyset_commit_seconds",
                     "Time from receiving a mutation to sending its reply.");
  for (const Row& row : rows) {
    if (row.meters->mutations.count() > 0) out.Sample({{"copyset", row.id}}, row.meters->mutations);
  }
  out.BeginHistogram("curvefs_copyset_apply_seconds",
                     "Time to apply one batch of committed entries to the state.");
  for (const Row& row : rows) {
    if (row.apply->count() > 0) out.Sample({{"copyset", row.id}}, *row.apply);
  }
  out.BeginHistogram("curvefs_copyset_read_seconds", "Time from receiving a read to sending its reply.");
  for (const Row& row : rows) {
    if (row.meters->reads.count() > 0) out.Sample({{"copyset", row.id}}, row.meters->reads);
  }
  return out.text();
}

}  // namespace curvefs::metaserver
