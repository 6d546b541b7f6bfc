#include "server/metaserver/process/rollback_guard.h"

#include <algorithm>
#include <cstdlib>
#include <random>
#include <sstream>
#include <utility>

#include "common/base/log.h"
#include "meta/proto/heartbeat.pb.h"
#include "meta/proto/log_position.h"

namespace curvefs::metaserver {
namespace {

constexpr const char* kRunsFile = "/runs";
constexpr const char* kPeersFile = "/peer-positions";
constexpr const char* kAddressFile = "/address";
constexpr size_t kMaxFileBytes = 1 << 20;

// How often positions are stored and reported. While degraded, every commit depends on this metaserver and
// the unreachable voter is no witness, so the interval is short.
constexpr Duration kStoreInterval = std::chrono::seconds(1);
constexpr Duration kReportInterval = std::chrono::seconds(5);
constexpr Duration kDegradedInterval = std::chrono::milliseconds(100);
constexpr Duration kRetryInterval = std::chrono::milliseconds(500);

SteadyTime Now() {
  return Clock::System().Steady();
}

// Two starts from the same copy must get different ids, even if the clock was rolled back with the copy. The
// time makes it likely that the id also exceeds those of runs that this directory has not seen.
uint64_t NewRunId(uint64_t above) {
  const auto microseconds = static_cast<uint64_t>(Clock::System().Wall().ns / 1000);
  return std::max(microseconds * 1000, above + 1) + std::random_device()() % 1'000'000;
}

// Logs a failure once, until the operation has succeeded again.
void LogFirstFailure(const char* text, const Status& status, bool* failing) {
  if (!status.ok() && !*failing) LogWarning(text, {{"error", status}});
  *failing = !status.ok();
}

}  // namespace

RollbackGuard::RollbackGuard(Disk& disk, std::string dir, MetaserverId self,
                             std::function<uint64_t()> durable_seq, RollbackOptions options)
    : disk_(disk),
      dir_(std::move(dir)),
      self_(self),
      durable_seq_(std::move(durable_seq)),
      options_(std::move(options)) {}

Result<std::unique_ptr<RollbackGuard>> RollbackGuard::Open(Disk& disk, std::string dir, MetaserverId self,
                                                           std::function<uint64_t()> durable_seq,
                                                           RollbackOptions options) {
  std::unique_ptr<RollbackGuard> guard(
      new RollbackGuard(disk, std::move(dir), self, std::move(durable_seq), std::move(options)));
  RETURN_IF_ERROR(guard->Load());
  return guard;
}

Status RollbackGuard::Load() {
  const std::string path = dir_ + kRunsFile;
  const auto runs = disk_.ReadWholeFile(path, kMaxFileBytes);
  const auto peers = disk_.ReadWholeFile(dir_ + kPeersFile, kMaxFileBytes);
  for (const auto* file : {&runs, &peers}) {
    if (!*file && file->error().code() != Code::kNotFound) return file->error();
  }
  const auto before = runs ? RunHistory::Parse(*runs) : Result<RunHistory>(RunHistory());
  if (!before) {
    return {Code::kCorrupt, path +
                                " is damaged; delete it and start again to have the replicas of this "
                                "metaserver rebuilt from the other metaservers"};
  }
  RunHistory history = *before;
  history.BeginRun(NewRunId(history.current_run()), durable_seq_());
  if (Status s = disk_.WriteFileAtomically(path, history.Format()); !s.ok()) {
    // A full disk must not prevent a start. Positions also keep advancing if the previous run continues.
    if (s.code() != Code::kNoSpace || before->current_run() == 0) return s;
    history = *before;
  }

  const std::string stored_address = disk_.ReadWholeFile(dir_ + kAddressFile, kMaxFileBytes).value_or("");
  if (stored_address.empty()) (void)StoreAddress();  // without the file, clones are merely not recognized

  const MutexLock lock(mu_);
  if (!options_.address.empty() && stored_address != options_.address) former_address_ = stored_address;
  history_ = std::move(history);
  std::istringstream lines(peers ? *peers : std::string());
  for (uint64_t id = 0, run = 0, seq = 0; lines >> id >> run >> seq;) {
    Peer& peer = peers_[id];
    peer.position.set_run(run);
    peer.position.set_seq(seq);
    peer.stored_run = run;
  }
  return {};
}

Status RollbackGuard::StoreAddress() {
  if (options_.address.empty()) return {};
  RETURN_IF_ERROR(disk_.WriteFileAtomically(dir_ + kAddressFile, options_.address));
  const MutexLock lock(mu_);
  former_address_.clear();
  return {};
}

RollbackGuard::~RollbackGuard() {
  Stop();
  {
    const MutexLock lock(mu_);
    stop_reporter_ = true;
    changed_.NotifyAll();
  }
  if (!reporter_thread_.joinable()) return;
  options_.mds->Cancel();
  reporter_thread_.join();
}

void RollbackGuard::Start(Quarantine quarantine) {
  {
    const MutexLock lock(mu_);
    started_ = Now();
  }
  storage_thread_ = std::thread([this, quarantine = std::move(quarantine)] { RunStorage(quarantine); });
  if (options_.mds) reporter_thread_ = std::thread([this] { RunReporter(); });
}

void RollbackGuard::Stop() {
  {
    const MutexLock lock(mu_);
    stop_storage_ = true;
    changed_.NotifyAll();
  }
  if (storage_thread_.joinable()) storage_thread_.join();
}

// ---- This metaserver's position

proto::LogPositionReport RollbackGuard::ReportFor(MetaserverId witness) {
  proto::LogPositionReport report;
  report.mutable_current()->set_run(history_.current_run());
  report.mutable_current()->set_seq(durable_seq_());
  const proto::LogPosition& recorded = witnesses_[witness].recorded;
  if (recorded.run() != history_.current_run()) *report.mutable_verified() = recorded;
  return report;
}

void RollbackGuard::CheckRecord(MetaserverId witness, const proto::LogPosition& recorded,
                                bool run_is_durable) {
  // After the quarantine the witness sends its record again, in reply to the new run.
  if (rollback_pending_) return;
  if (history_.Contains(recorded.run(), recorded.seq(), durable_seq_())) {
    witnesses_[witness] = {recorded, run_is_durable};
    return;
  }
  if (!former_address_.empty()) {
    LogError(
        "exiting because this directory is an old copy of a metaserver at another address, which may still "
        "be running; isolate a restore drill from production or, if the original is gone, delete the "
        "address file and start again",
        {{"address_file", dir_ + kAddressFile}, {"original_address", former_address_}});
    std::_Exit(1);
  }
  LogError("metaserver directory is an old copy; stopping its replicas",
           {{"dir", dir_},
            {"witness", witness == kMds ? "mds" : fmt::format("metaserver-{}", witness)},
            {"recorded_run", recorded.run()},
            {"recorded_seq", recorded.seq()},
            {"local_seq", durable_seq_()}});
  lost_run_ = recorded.run();
  rollback_pending_ = true;
  changed_.NotifyAll();
}

bool RollbackGuard::ConfirmedBy(MetaserverId witness) {
  const auto found = witnesses_.find(witness);
  return found != witnesses_.end() && found->second.run_is_durable &&
         found->second.recorded.run() == history_.current_run();
}

bool RollbackGuard::MayParticipate(const raft::Members& members) {
  const MutexLock lock(mu_);
  if (rollback_pending_ || !started_) return false;
  // A replica that is joining does not know its peers yet, and neither does an old copy of the only member.
  bool peers_confirmed = members.voters.size() + members.learners.size() > 1;
  for (raft::ReplicaId replica : members.All())
    peers_confirmed &= MetaserverOf(replica) == self_ || ConfirmedBy(MetaserverOf(replica));
  if (peers_confirmed) return true;
  if (Now() - *started_ < options_.peer_wait) return false;
  if (!options_.mds || ConfirmedBy(kMds)) return true;
  if (!std::exchange(logged_wait_, true)) {
    LogWarning("replicas wait until the MDS or all their peers confirm that the directory is current",
               {{"dir", dir_}});
  }
  return false;
}

Status RollbackGuard::HandleRollback(const Quarantine& quarantine) {
  RelockableMutexLock lock(mu_);
  RunHistory history = history_;
  const uint64_t lost_run = lost_run_;
  lock.Unlock();
  // If the current run lost writes, the process itself was resumed from a snapshot of its memory.
  RETURN_IF_ERROR(quarantine(/*all=*/lost_run == history.current_run()));
  // Only now may the witnesses' records be replaced: after a crash they prove the rollback again.
  history.BeginRun(NewRunId(std::max(history.current_run(), lost_run)), durable_seq_());
  history.ForgetEarlierRuns();
  RETURN_IF_ERROR(disk_.WriteFileAtomically(dir_ + kRunsFile, history.Format()));
  lock.Lock();
  history_ = std::move(history);
  rollback_pending_ = false;
  report_now_ = true;
  changed_.NotifyAll();
  return {};
}

// ---- The peers

std::string RollbackGuard::MessageFor(MetaserverId peer) {
  proto::PeerLogPositions message;
  const MutexLock lock(mu_);
  *message.mutable_report() = ReportFor(peer);
  if (const auto found = peers_.find(peer); found != peers_.end()) {
    *message.mutable_recorded() = found->second.position;
    message.set_run_is_durable(found->second.stored_run == found->second.position.run());
  }
  return message.SerializeAsString();
}

Status RollbackGuard::OnMessage(MetaserverId peer, std::string_view bytes) {
  proto::PeerLogPositions message;
  // The limit leaves room for the ids of later runs.
  if (!message.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())) ||
      std::max(message.recorded().run(), message.report().current().run()) > uint64_t{INT64_MAX})
    return {Code::kCorrupt, "malformed log positions"};
  const MutexLock lock(mu_);
  CheckRecord(peer, message.recorded(), message.run_is_durable());
  Peer& record = peers_[peer];
  if (!proto::UpdateLogPosition(message.report(), &record.position)) return {};
  const bool new_run = record.position.run() != record.stored_run;
  if (new_run || !peers_dirty_) changed_.NotifyAll();
  peer_run_changed_ |= new_run;
  peers_dirty_ = true;
  return {};
}

Status RollbackGuard::StorePeers() {
  RelockableMutexLock lock(mu_);
  if (!peers_dirty_) return {};
  peers_dirty_ = peer_run_changed_ = false;
  const std::map<MetaserverId, Peer> peers = peers_;
  lock.Unlock();
  std::string text;
  for (const auto& [id, peer] : peers)
    text += fmt::format("{} {} {}\n", id, peer.position.run(), peer.position.seq());
  const Status written = disk_.WriteFileAtomically(dir_ + kPeersFile, text);
  lock.Lock();
  if (!written.ok()) {
    peers_dirty_ = true;
    return written;
  }
  for (const auto& [id, peer] : peers) peers_[id].stored_run = peer.position.run();
  return {};
}

void RollbackGuard::RunStorage(const Quarantine& quarantine) {
  SteadyTime last{};
  bool quarantine_failing = false, store_failing = false, address_failing = false;
  for (bool stop = false; !stop;) {
    bool moved = false;
    {
      const MutexLock lock(mu_);
      while (!stop_storage_) {
        if (!rollback_pending_ && !peers_dirty_) {
          changed_.Wait(mu_);
          continue;
        }
        Duration interval = degraded_loops_ > 0 ? kDegradedInterval : kStoreInterval;
        if (rollback_pending_ || peer_run_changed_) interval = Duration::zero();
        if (quarantine_failing || store_failing) interval = kRetryInterval;
        if (Now() >= last + interval) break;
        (void)changed_.WaitUntil(mu_, last + interval);
      }
      stop = stop_storage_;
      // The MDS or a peer has accepted the directory, so the metaserver has really moved.
      moved = !former_address_.empty() &&
              std::ranges::any_of(witnesses_, [this](const auto& witness) CURVEFS_REQUIRES(
                                                  mu_) { return ConfirmedBy(witness.first); }) &&
              Now() - *started_ >= options_.peer_wait;
    }
    if (moved)
      LogFirstFailure("failed to write the address file in the metaserver's directory", StoreAddress(),
                      &address_failing);
    last = Now();
    if (rollback_pending_)
      LogFirstFailure("failed to record the rollback", HandleRollback(quarantine), &quarantine_failing);
    LogFirstFailure("failed to store the log positions of peers", StorePeers(), &store_failing);
  }
}

// ---- The MDS

void RollbackGuard::SetDegraded(bool degraded) {
  const MutexLock lock(mu_);
  degraded_loops_ += degraded ? 1 : -1;
  changed_.NotifyAll();
}

bool RollbackGuard::MdsHas(uint64_t seq) {
  return ConfirmedBy(kMds) && witnesses_[kMds].recorded.seq() >= seq;
}

bool RollbackGuard::WaitForMds(Duration limit) {
  const uint64_t seq = durable_seq_();
  const SteadyTime deadline = Now() + limit;
  if (MdsHas(seq)) return true;
  report_now_ = true;
  changed_.NotifyAll();
  while (!MdsHas(seq) && Now() < deadline) (void)changed_.WaitUntil(mu_, deadline);
  return MdsHas(seq);
}

// Under continuous load the periodic reports are recent enough, so only the first write after a pause waits.
void RollbackGuard::AfterSync() {
  if (degraded_loops_ == 0) return;
  const MutexLock lock(mu_);
  if (!mds_is_fast_ || Now() - progress_reported_ < 2 * kDegradedInterval) return;
  if (!WaitForMds(options_.mds_wait)) mds_is_fast_ = false;
}

void RollbackGuard::FlushToMds(Duration limit) {
  const MutexLock lock(mu_);
  if (options_.mds && started_) (void)WaitForMds(limit);
}

void RollbackGuard::RunReporter() {
  SteadyTime last{};
  bool failing = false;
  RelockableMutexLock lock(mu_);
  while (!stop_reporter_) {
    const bool degraded = degraded_loops_ > 0;
    Duration interval = degraded && !MdsHas(durable_seq_()) ? kDegradedInterval : kReportInterval;
    if (!ConfirmedBy(kMds)) interval = Duration::zero();
    if (failing || rollback_pending_) interval = kRetryInterval;
    const SteadyTime now = Now();
    if (!report_now_ && now < last + interval) {
      // Nothing signals that the log has advanced, so the thread polls while degraded.
      (void)changed_.WaitUntil(mu_,
                               std::min(last + interval, now + (degraded ? kDegradedInterval : interval)));
      continue;
    }
    report_now_ = false;
    last = now;
    const proto::LogPositionReport report = ReportFor(kMds);
    const bool is_progress = !MdsHas(report.current().seq());
    lock.Unlock();
    const auto recorded = options_.mds->Report(report);
    lock.Lock();
    if (stop_reporter_) return;
    LogFirstFailure("failed to report the log position to the MDS", StatusOnly(recorded), &failing);
    mds_is_fast_ = !failing && Now() - now <= options_.mds_wait;
    if (recorded) CheckRecord(kMds, *recorded, /*run_is_durable=*/true);
    if (recorded && is_progress) progress_reported_ = now;
    changed_.NotifyAll();
  }
}

}  // namespace curvefs::metaserver
