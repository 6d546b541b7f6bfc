#include "server/mds/process/server.h"

#include <algorithm>
#include <future>
#include <random>
#include <utility>

#include "common/base/metrics.h"
#include "common/base/wording.h"
#include "common/net/hello.h"

namespace curvefs::mds {

MdsServer::MdsServer(MdsServerOptions options)
    : options_(std::move(options)), started_(Clock::System().Steady()) {}

Result<std::unique_ptr<MdsServer>> MdsServer::Start(MdsServerOptions options) {
  std::unique_ptr<MdsServer> server(new MdsServer(std::move(options)));
  RETURN_IF_ERROR(server->Open());
  return server;
}

int64_t MdsServer::CertificateExpiry() const {
  const int64_t own = net::CertificateExpiry(options_.tls), etcd = net::CertificateExpiry(options_.etcd.tls);
  return own == 0 || etcd == 0 ? own + etcd : std::min(own, etcd);
}

Status MdsServer::Open() {
  ASSIGN_OR_RETURN(const net::Address listen, net::ParseAddress(options_.listen));
  ASSIGN_OR_RETURN(grpc_,
                   GrpcService::Listen(loop_, listen.ToString(), options_.tls,
                                       std::bind_front(&MdsServer::Report, this), options_.invitations));
  address_ = options_.advertise;
  if (address_.empty()) address_ = net::Address{listen.host, static_cast<uint16_t>(grpc_->port())}.ToString();
  if (options_.metrics_port >= 0) {
    const net::Address metrics{options_.metrics_host, static_cast<uint16_t>(options_.metrics_port)};
    const auto render = [this] {
      std::string text;
      OnLoop([&] { text = MetricsText(); });
      return text;
    };
    ASSIGN_OR_RETURN(http_, net::HttpService::StartMetrics({metrics, options_.metrics_tls}, render));
  }
  MdsOptions mds = options_.mds;
  mds.election.name = address_;
  // Called only on the loop.
  mds.random = [random = std::make_shared<std::mt19937_64>(std::random_device()())] { return (*random)(); };
  mds.serves = [this](bool serves) { grpc_->SetServing(serves); };
  mds.record_event = std::bind_front(&MdsServer::RecordEvent, this);
  RETURN_IF_ERROR(mds.election.Check());
  // The lease is renewed after a third of its time, which leaves time to try every etcd member.
  EtcdOptions etcd = options_.etcd;
  etcd.attempt = std::min(etcd.attempt, mds.election.lease_time / 6);
  ASSIGN_OR_RETURN(coordinator_, ConnectEtcd(loop_, std::move(etcd)));
  for (const std::string& endpoint : options_.etcd.endpoints) {
    ASSIGN_OR_RETURN(etcd_members_.emplace_back(),
                     ConnectEtcd(loop_, {.endpoints = {endpoint}, .tls = options_.etcd.tls}));
  }
  ASSIGN_OR_RETURN(metaservers_, ConnectMetaservers(loop_, options_.metaserver_timeout, options_.tls));
  OnLoop([&] {
    mds_ = std::make_unique<Mds>(loop_, *coordinator_, metaservers_.get(), std::move(mds));
    grpc_->Attach(mds_.get());
    mds_->Start();
  });
  return {};
}

void MdsServer::Report(proto::GetMdsReportResponse* response, std::function<void()> done) {
  constexpr Duration kEtcdProbeTimeout = std::chrono::milliseconds(1500);
  response->mutable_server()->mutable_settings()->insert(options_.settings.begin(), options_.settings.end());
  response->mutable_server()->set_certificate_expires_s(CertificateExpiry());
  response->mutable_server()->set_wall_time_ns(Clock::System().Wall().ns);
  const auto left = std::make_shared<size_t>(etcd_members_.size());
  for (size_t i = 0; i < etcd_members_.size(); ++i) {
    proto::GetMdsReportResponse::EtcdMember* member = response->add_etcd();
    member->set_address(options_.invitations ? address_ : options_.etcd.endpoints[i]);
    etcd_members_[i]->Get(options_.mds.prefix, kEtcdProbeTimeout,
                          [member, left, done](const Result<std::optional<Entry>>& read) {
                            if (!read) member->set_error(ErrorText(read.error()));
                            if (--*left == 0) done();
                          });
  }
}

// An event is lost if this MDS stops being the leader before it is committed.
void MdsServer::RecordEvent(std::string_view kind, std::string text, bool warning) {
  proto::Event event;
  event.set_time_ns(Clock::System().Wall().ns);
  event.set_kind(std::string(kind));
  event.set_text(std::move(text));
  event.set_warning(warning);
  loop_.Post([this, event = std::move(event)] {
    if (mds_ && mds_->serves())
      mds_->Mutate([&](StateTxn& txn, OpContext&) { return AppendEvent(txn, event), Status(); },
                   [](const Status&) {});
  });
}

void MdsServer::OnLoop(const std::function<void()>& f) {
  std::promise<void> done;
  loop_.Post([&] {
    f();
    done.set_value();
  });
  done.get_future().wait();
}

void MdsServer::Shutdown() {
  grpc_->SetShuttingDown();
  auto resigned = std::make_shared<std::promise<void>>();
  auto future = resigned->get_future();
  OnLoop([&] { mds_->Resign(options_.shutdown_timeout, [resigned] { resigned->set_value(); }); });
  // Resign waits for up to shutdown_timeout for commits, and then for etcd.
  future.wait_for(2 * options_.shutdown_timeout);
}

MdsServer::~MdsServer() {
  http_.reset();
  // Destroying the MDS completes its pending requests. The loop must run until gRPC has sent those replies.
  OnLoop([&] {
    if (grpc_) grpc_->Attach(nullptr);
    mds_.reset();
  });
  grpc_.reset();
  OnLoop([&] {
    metaservers_.reset();
    coordinator_.reset();
    etcd_members_.clear();
  });
  loop_.Stop();
}

// Runs on the loop.
std::string MdsServer::MetricsText() {
  const State empty;
  const bool serves = mds_ && mds_->serves();
  const State& state = serves ? mds_->state() : empty;
  const MdsCounters counters = mds_ ? mds_->counters() : MdsCounters();
  proto::ListMountReportsResponse reports;
  if (serves) mds_->ListMountReports(&reports);

  MetricsPage out;
  const auto uptime = std::chrono::duration_cast<std::chrono::seconds>(Clock::System().Steady() - started_);
  out.Add("curvefs_uptime_seconds", "gauge", "Time since the process started.",
          static_cast<uint64_t>(uptime.count()));
  out.Add("curvefs_mds_leads", "gauge", "1 if this MDS is the leader and serves requests.", serves);
  out.Add("curvefs_mds_term", "gauge", "The leadership epoch, or 0 on a standby.",
          static_cast<uint64_t>(mds_ ? mds_->epoch() : 0));
  out.Add("curvefs_mds_elections_won_total", "counter", "Times this MDS became the leader.",
          counters.elections_won);
  out.Begin("curvefs_mds_load_seconds", "gauge", "Time to load the state from etcd after the last election.");
  out.Sample({}, std::chrono::duration<double>(counters.load_time).count());
  out.Add("curvefs_mds_requests_total", "counter", "gRPC requests received.", grpc_->requests());
  out.Add("curvefs_mds_changes_total", "counter", "Requests that modify the state.", counters.changes);
  out.Add("curvefs_mds_reads_total", "counter", "Requests that read the state.", counters.reads);
  out.Add("curvefs_mds_refused_total", "counter", "Requests rejected while not the leader.",
          counters.refused);
  out.Add("curvefs_mds_commits", "gauge", "etcd transactions committed in this epoch.", counters.commits);
  out.Add("curvefs_mds_unknown_outcomes", "gauge", "etcd commit attempts in this epoch that got no reply.",
          counters.unknown_outcomes);
  out.Add("curvefs_mds_sessions_expired_total", "counter", "Mount sessions that expired.",
          counters.sessions_expired);
  out.Add("curvefs_mds_file_systems", "gauge", "Number of file systems; 0 on a standby.",
          state.All<proto::FsInfo>().size());
  out.Add("curvefs_mds_mounts", "gauge", "Number of mounts; 0 on a standby.",
          state.All<proto::Mountpoint>().size());
  out.Add("curvefs_mds_metaservers", "gauge", "Number of metaservers; 0 on a standby.",
          state.All<proto::Metaserver>().size());
  out.Add("curvefs_mds_copysets", "gauge", "Number of copysets; 0 on a standby.",
          state.All<proto::Copyset>().size());
  out.Add("curvefs_mds_partitions", "gauge", "Number of partitions; 0 on a standby.",
          state.All<proto::Partition>().size());
  out.Add("curvefs_mds_mounts_with_store_errors", "gauge", "Mounts that report an error of their data store.",
          static_cast<uint64_t>(std::ranges::count_if(
              reports.mount(), [](const auto& m) { return !m.report().store_error().empty(); })));
  out.Add("curvefs_certificate_expiry_timestamp_seconds", "gauge",
          "When the first TLS certificate expires; 0 without TLS.",
          static_cast<uint64_t>(CertificateExpiry()));
  out.Begin("curvefs_fs_capacity_bytes", "gauge", "The capacity of a file system; 0 means no limit.");
  for (const auto& [key, fs] : state.All<proto::FsInfo>())
    out.Sample({{"fs_id", std::to_string(fs.fs_id())}, {"fs", fs.fs_name()}}, fs.capacity());
  return out.text();
}

}  // namespace curvefs::mds
