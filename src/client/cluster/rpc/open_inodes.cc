#include "client/cluster/rpc/open_inodes.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "client/cluster/request_context.h"
#include "common/base/blocking.h"
#include "common/base/log.h"

namespace curvefs::client {
namespace {

constexpr size_t kMaxReportedInodes = 10'000;  // The server's limit per request.
constexpr Duration kMinLeaseLeft = std::chrono::milliseconds(100);

}  // namespace

using proto::MetaCall;

OpenInodes::OpenInodes(CopysetClient& copyset, Duration linger)
    : copyset_(copyset),
      close_task_(linger, [this] { ReportClosed(); }),
      open_task_(kReportDelay, [this] { ReportOpened(); }) {
  copyset_.OnRecall([this](std::span<const InodeId> inodes) { return CollectForRecall(inodes); });
}

OpenInodes::~OpenInodes() {
  copyset_.OnRecall(nullptr);
  Stop();
}

void OpenInodes::Stop() {
  open_task_.Stop();
  close_task_.Stop();
}

Result<std::optional<meta::Inode>> OpenInodes::Open(InodeId inode) {
  {
    MutexLock lock(mu_);
    Entry& entry = open_[inode];
    ++entry.count;
    if (entry.confirmed) return std::optional<meta::Inode>();
  }
  // The count was raised first, so any recall from now on reports the inode. The lease must not be about to
  // expire, because the leader does not recall an expired lease.
  if (auto cached = copyset_.leases().Inode(inode);
      cached && cached->nlink > 0 && copyset_.leases().RemainingTtl(*cached) > kMinLeaseLeft) {
    {
      MutexLock lock(mu_);
      unreported_.insert(inode);
    }
    open_task_.Schedule();
    return std::optional(*std::move(cached));
  }
  Result<meta::Inode> opened = SendOpen(inode);
  if (opened) return std::optional(*std::move(opened));
  Close(inode);
  return Fail(opened.error());
}

Result<meta::Inode> OpenInodes::SendOpen(InodeId inode) {
  proto::OpenInodeRequest request;
  request.add_inode_id(inode.value);
  request.set_with_inodes(true);
  {
    MutexLock lock(mu_);
    request.set_order(++order_);
    if (auto it = open_.find(inode); it != open_.end()) {
      it->second.reported = true;
      // The request can reach a new leader before Replay() does, and the inode may be unlinked.
      request.set_replay(it->second.inherited);
    }
  }
  ASSIGN_OR_RETURN(const auto response, copyset_.ReadAndCache<proto::OpenInodeResponse>(
                                            MetaCall::kOpenInode, request,
                                            [](const proto::OpenInodeResponse& r, LeaseCache::Facts* facts) {
                                              for (const proto::Inode& i : r.inode())
                                                facts->inodes.push_back(FromWire(i));
                                            },
                                            true));
  if (response.status_size() != 1)
    return Fail(Code::kIo, "malformed OpenInode reply from a metaserver: wrong number of results");
  if (response.status(0) != proto::OK) return Fail(Code::kStale);
  if (response.inode_size() != 1)
    return Fail(Code::kIo, "malformed OpenInode reply from a metaserver: the attributes are missing");
  meta::Inode found = FromWire(response.inode(0));
  MutexLock lock(mu_);
  if (auto it = open_.find(inode); it != open_.end()) it->second.confirmed = true;
  return found;
}

// Returns the open inodes among `inodes` (all if it is empty) that the leader has not confirmed. They stay
// unconfirmed, because the acknowledgment of the recall may be lost.
CopysetClient::OpenInodeList OpenInodes::CollectForRecall(std::span<const InodeId> inodes) {
  CopysetClient::OpenInodeList opened;
  MutexLock lock(mu_);
  auto add = [&](InodeId inode, Entry* entry) {
    if (!entry->NeedsReport()) return;
    entry->reported = true;
    opened.inodes.push_back(inode);
    if (entry->watched) opened.watched.push_back(inode);
    if (entry->watched) copyset_.ReplayAfterDisconnect();
  };
  if (inodes.empty()) {
    for (auto& [inode, entry] : open_) add(inode, &entry);
  }
  for (const InodeId inode : inodes) {
    if (auto it = open_.find(inode); it != open_.end()) add(inode, &it->second);
  }
  if (!opened.inodes.empty()) opened.order = ++order_;
  return opened;
}

Status OpenInodes::SendReport(const proto::OpenInodeRequest& request) {
  ASSIGN_OR_RETURN(const auto response,
                   copyset_.CallInSession<proto::OpenInodeResponse>(MetaCall::kOpenInode, request));
  if (!response.watched().empty()) copyset_.ReplayAfterDisconnect();
  // The files may have changed while the leader did not know that they were watched.
  for (const proto::FileVersion& file : response.watched())
    copyset_.leases().NotifyDataChanged(file, nullptr);
  return {};
}

void OpenInodes::ReportOpened() {
  MutexLock report_lock(report_mu_);
  for (;;) {
    std::vector<InodeId> candidates;
    {
      MutexLock lock(mu_);
      std::erase_if(unreported_, [&](InodeId inode) CURVEFS_REQUIRES(mu_) {
        const auto it = open_.find(inode);
        return it == open_.end() || !it->second.NeedsReport();
      });
      candidates.assign(unreported_.begin(), unreported_.end());
    }
    if (must_wait_ && std::erase_if(candidates, must_wait_) > 0) open_task_.Schedule();
    if (candidates.empty()) return;
    candidates.resize(std::min(candidates.size(), kMaxReportedInodes));

    proto::OpenInodeRequest request;
    {
      MutexLock lock(mu_);
      for (const InodeId inode : candidates) {
        unreported_.erase(inode);
        const auto it = open_.find(inode);
        if (it == open_.end() || it->second.count == 0) continue;
        it->second.reported = true;
        request.add_inode_id(inode.value);
        if (it->second.watched) request.add_watched_inode_id(inode.value);
      }
      if (request.inode_id_size() == 0) continue;
      request.set_order(++order_);
    }
    const Status sent = SendReport(request);
    {
      MutexLock lock(mu_);
      for (const uint64_t id : request.inode_id()) {
        auto it = open_.find(InodeId(id));
        if (it == open_.end()) continue;
        it->second.confirmed = it->second.confirmed || sent.ok();
        if (!sent.ok()) unreported_.insert(it->first);
      }
      for (const uint64_t id : request.watched_inode_id()) {
        if (const auto it = open_.find(InodeId(id)); it != open_.end() && sent.ok())
          it->second.watch_confirmed = true;
      }
    }
    // Inodes that were opened in the meantime get their own delay.
    if (sent.ok() && candidates.size() < kMaxReportedInodes) return;
    if (sent.ok()) continue;
    LogWarning("failed to report open inodes to the metaserver; will retry",
               {{"copyset", copyset_.copyset()}, {"inodes", request.inode_id_size()}, {"error", sent}});
    return open_task_.Schedule();
  }
}

void OpenInodes::Close(InodeId inode) {
  MutexLock lock(mu_);
  auto it = open_.find(inode);
  if (it == open_.end() || it->second.count == 0 || --it->second.count > 0) return;
  closed_.push_back(inode);
  // The file counts against its quotas until the report arrives, even if it is deleted.
  it->second.reported&& copyset_.has_quotas() ? close_task_.FlushNow() : close_task_.Schedule();
}

void OpenInodes::ReportClosed() {
  MutexLock report_lock(report_mu_);
  for (;;) {
    proto::CloseInodeRequest request;
    {
      MutexLock lock(mu_);
      if (closed_.empty()) return;
      const auto batch_end =
          closed_.begin() + static_cast<ptrdiff_t>(std::min(closed_.size(), kMaxReportedInodes));
      for (const InodeId inode : std::span(closed_.begin(), batch_end)) {
        const auto it = open_.find(inode);
        if (it == open_.end() || it->second.count > 0) continue;
        if (it->second.reported) request.add_inode_id(inode.value);
        open_.erase(it);
      }
      closed_.erase(closed_.begin(), batch_end);
      request.set_order(++order_);
    }
    if (request.inode_id_size() == 0) continue;
    auto response = copyset_.CallInSession<proto::CloseInodeResponse>(MetaCall::kCloseInode, request);
    if (!response)
      LogWarning("failed to report closed inodes to the metaserver", {{"copyset", copyset_.copyset()},
                                                                      {"inodes", request.inode_id_size()},
                                                                      {"error", response.error()}});
  }
}

OpenInodes::Creating OpenInodes::BeginCreate() {
  MutexLock lock(mu_);
  return {++order_, replays_};
}

Status OpenInodes::Created(const Creating& creating, InodeId inode) {
  {
    MutexLock lock(mu_);
    Entry& entry = open_[inode];
    ++entry.count;
    // Later replays include the inode. If one ran during the create, it missed the inode.
    entry.reported = true;
    entry.confirmed = entry.confirmed || replays_ == creating.round;
    if (entry.confirmed) return {};
    entry.inherited = true;
  }
  auto opened = SendOpen(inode);
  if (!opened) Close(inode);
  return StatusOnly(opened);
}

bool OpenInodes::IsEmpty() {
  MutexLock lock(mu_);
  return open_.empty();
}

size_t OpenInodes::size() {
  MutexLock lock(mu_);
  return static_cast<size_t>(std::ranges::count_if(open_, [](const auto& e) { return e.second.count > 0; }));
}

void OpenInodes::OpenDelegated(InodeId inode) {
  MutexLock lock(mu_);
  ++open_[inode].count;
  unreported_.insert(inode);
  open_task_.Schedule();
}

void OpenInodes::Watch(InodeId file, Duration protected_for) {
  MutexLock lock(mu_);
  const auto it = open_.find(file);
  if (it == open_.end()) return;
  it->second.watched = true;
  if (!it->second.NeedsReport()) return;
  unreported_.insert(file);
  protected_for > kMinLeaseLeft ? open_task_.Schedule() : open_task_.FlushNow();
}

void OpenInodes::ConfirmWatch(InodeId file) {
  // The recall of this lease will report the watch.
  if (const auto cached = copyset_.leases().Peek(file);
      cached && copyset_.leases().RemainingTtl(*cached) > kMinLeaseLeft)
    return;
  {
    MutexLock lock(mu_);
    const auto it = open_.find(file);
    if (it == open_.end() || it->second.watched == it->second.watch_confirmed) return;
  }
  AboutToBlock();
  ReportOpened();
}

void OpenInodes::NoteNotices() {
  notices_until_ = Clock::System().Steady() + std::chrono::seconds(1);  // The leader gives up earlier.
}

void OpenInodes::AwaitNotices() {
  SteadyTime until = notices_until_;
  const Duration left = until == SteadyTime() ? Duration() : until - Clock::System().Steady();
  if (left <= Duration()) return;
  AboutToBlock();
  std::optional<MetadataTimeLimit> limit;
  if (!MetadataTimeLimit::Remaining()) limit.emplace(left);
  proto::DropLeasesRequest request;
  request.set_await_notices(true);
  (void)copyset_.CallInSession<proto::DropLeasesResponse>(MetaCall::kDropLeases, request);
  notices_until_.compare_exchange_strong(until, SteadyTime());
}

void OpenInodes::ReportSoon() {
  MutexLock lock(mu_);
  if (!unreported_.empty()) open_task_.FlushNow();
}

bool OpenInodes::IsOpen(InodeId inode) {
  MutexLock lock(mu_);
  const auto it = open_.find(inode);
  return it != open_.end() && it->second.count > 0;
}

void OpenInodes::ReportNow(InodeId inode) {
  if (!IsOpen(inode)) return ReportClosed();  // This also waits for a report that is in flight.
  {
    MutexLock lock(mu_);
    const auto it = open_.find(inode);
    if (it == open_.end() || it->second.count == 0 || it->second.confirmed) return;
    ++it->second.count;  // A concurrent close must be reported after this.
  }
  (void)SendOpen(inode);
  Close(inode);
}

Status OpenInodes::Inherit(std::span<const InodeId> inodes) {
  {
    MutexLock lock(mu_);
    for (const InodeId inode : inodes) open_[inode].inherited = true;
  }
  return Replay();
}

Status OpenInodes::Replay() {
  std::vector<std::pair<InodeId, bool>> inodes;  // Each with whether it is watched.
  uint64_t order = 0;
  {
    MutexLock lock(mu_);
    for (auto& [inode, entry] : open_) {
      inodes.emplace_back(inode, entry.watched);
      entry.reported = true;
    }
    order = ++order_;
    ++replays_;
  }
  Status failure;
  for (size_t at = 0; at < inodes.size(); at += kMaxReportedInodes) {
    proto::OpenInodeRequest request;
    request.set_order(order);
    request.set_replay(true);
    for (size_t i = at; i < std::min(at + kMaxReportedInodes, inodes.size()); ++i) {
      request.add_inode_id(inodes[i].first.value);
      if (inodes[i].second) request.add_watched_inode_id(inodes[i].first.value);
    }
    const Status sent = SendReport(request);
    if (sent.ok()) continue;
    failure = sent;
    LogWarning("failed to replay open inodes to the new leader",
               {{"copyset", copyset_.copyset()}, {"error", failure}});
  }
  // While the replay pauses between two attempts, a close can reach the new leader, which ignores it. The
  // replay then opens the inode, and only a second close lets the leader purge it.
  MutexLock lock(mu_);
  for (const auto& [inode, watched] : inodes) {
    if (std::exchange(open_[inode].reported, true)) continue;
    closed_.push_back(inode);
    close_task_.Schedule();
  }
  return failure;
}

}  // namespace curvefs::client
