#include "client/meta/cache/open_inodes.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "client/meta/request_context.h"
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

OpenState* OpenInodes::Find(InodeId inode) {
  CachedInode* entry = table_.Find(inode);
  return entry != nullptr && entry->open ? &*entry->open : nullptr;
}

OpenState& OpenInodes::FindOrAdd(InodeId inode) {
  std::optional<OpenState>& state = table_.FindOrAdd(inode).open;
  return state ? *state : state.emplace();
}

OpenState& OpenInodes::CountOpen(InodeId inode) {
  OpenState& state = FindOrAdd(inode);
  CURVEFS_CHECK(state.reported || !state.confirmed);
  if (state.count++ == 0) ++open_inodes_;
  return state;
}

// Returns whether a change by another mount would cause a recall first. The leader does not recall an expired
// lease, so the lease must outlast a delayed report.
bool OpenInodes::IsProtected(InodeId inode) {
  return copyset_.leases().Remaining(table_.Get(inode)) > kMinLeaseLeft || (must_wait_ && must_wait_(inode));
}

Result<std::optional<meta::Inode>> OpenInodes::Open(InodeId inode) {
  {
    MutexLock lock(mu_);
    if (CountOpen(inode).confirmed) return std::optional<meta::Inode>();
    if (auto cached = copyset_.leases().InodeLocked(table_.Get(inode));
        cached && cached->nlink > 0 && IsProtected(inode)) {
      unreported_.insert(inode);
      open_task_.Schedule();
      return cached;
    }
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
    if (OpenState* state = Find(inode)) {
      state->reported = true;
      // The request can reach a new leader before Replay() does, and the inode may be unlinked.
      request.set_replay(state->inherited);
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
  if (OpenState* state = Find(inode)) state->confirmed = state->reported;
  return found;
}

// Returns the open inodes among `inodes` (all if it is empty) that the leader has not confirmed. They stay
// unconfirmed, because the acknowledgment of the recall may be lost.
CopysetClient::OpenInodeList OpenInodes::CollectForRecall(std::span<const InodeId> inodes) {
  CopysetClient::OpenInodeList opened;
  mu_.AssertHeld();
  for (const InodeId inode :
       inodes.empty() ? table_.List(&CachedInode::open) : std::vector(inodes.begin(), inodes.end())) {
    OpenState* state = Find(inode);
    if (state == nullptr || !state->NeedsReport()) continue;
    state->reported = true;
    opened.inodes.push_back(inode);
    if (state->watched) opened.watched.push_back(inode);
    if (state->watched) copyset_.ReplayAfterDisconnect();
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
    proto::OpenInodeRequest request;
    RelockableMutexLock lock(mu_);
    std::erase_if(unreported_, [&](InodeId inode) CURVEFS_REQUIRES(mu_) {
      OpenState* state = Find(inode);
      if (state == nullptr || !state->NeedsReport()) return true;
      if (request.inode_id_size() == kMaxReportedInodes || (must_wait_ && must_wait_(inode))) return false;
      state->reported = true;
      request.add_inode_id(inode.value);
      if (state->watched) request.add_watched_inode_id(inode.value);
      return true;
    });
    if (!unreported_.empty()) open_task_.Schedule();
    if (request.inode_id().empty()) return;
    request.set_order(++order_);
    lock.Unlock();
    const Status sent = SendReport(request);
    lock.Lock();
    // The states still exist, because only ReportClosed removes them.
    for (const uint64_t id : request.inode_id()) {
      Find(InodeId(id))->confirmed |= sent.ok();
      if (!sent.ok()) unreported_.emplace(id);
    }
    for (const uint64_t id : request.watched_inode_id()) Find(InodeId(id))->watch_confirmed |= sent.ok();
    lock.Unlock();
    // Inodes that were opened in the meantime get their own delay.
    if (sent.ok() && request.inode_id_size() != kMaxReportedInodes) return;
    if (sent.ok()) continue;
    LogWarning("failed to report open inodes to the metaserver; will retry",
               {{"copyset", copyset_.copyset()}, {"inodes", request.inode_id_size()}, {"error", sent}});
    return open_task_.Schedule();
  }
}

void OpenInodes::Close(InodeId inode) {
  MutexLock lock(mu_);
  OpenState* state = Find(inode);
  if (state == nullptr || state->count == 0 || --state->count > 0) return;
  --open_inodes_;
  closed_.push_back(inode);
  // The file counts against its quotas until the report arrives, even if it is deleted.
  (state->reported && copyset_.has_quotas()) ? close_task_.FlushNow() : close_task_.Schedule();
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
        const OpenState* state = Find(inode);
        if (state == nullptr || state->count > 0) continue;
        if (state->reported) request.add_inode_id(inode.value);
        table_.Update(inode, [](CachedInode& entry) { entry.open.reset(); });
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
    OpenState& entry = CountOpen(inode);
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

void OpenInodes::OpenDelegated(InodeId inode) {
  MutexLock lock(mu_);
  CountOpen(inode);
  unreported_.insert(inode);
  open_task_.Schedule();
}

void OpenInodes::Watch(InodeId file) {
  MutexLock lock(mu_);
  OpenState* state = Find(file);
  if (state == nullptr) return;
  state->watched = true;
  if (!state->NeedsReport()) return;
  unreported_.insert(file);
  IsProtected(file) ? open_task_.Schedule() : open_task_.FlushNow();
}

void OpenInodes::ConfirmWatch(InodeId file) {
  {
    MutexLock lock(mu_);
    const OpenState* state = Find(file);
    if (state == nullptr || state->watched == state->watch_confirmed || IsProtected(file)) return;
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
  return table_.Get(inode).is_open();
}

void OpenInodes::ReportNow(InodeId inode) {
  if (!IsOpen(inode)) return ReportClosed();  // This also waits for a report that is in flight.
  {
    MutexLock lock(mu_);
    if (!table_.Get(inode).is_open() || Find(inode)->confirmed) return;
    CountOpen(inode);  // A concurrent close must be reported after this.
  }
  (void)SendOpen(inode);
  Close(inode);
}

Status OpenInodes::Inherit(std::span<const InodeId> inodes) {
  {
    MutexLock lock(mu_);
    for (const InodeId inode : inodes) FindOrAdd(inode).inherited = true;
  }
  return Replay();
}

Status OpenInodes::Replay() {
  std::vector<std::pair<InodeId, bool>> inodes;  // Each with whether it is watched.
  uint64_t order = 0;
  {
    MutexLock lock(mu_);
    for (const InodeId inode : table_.List(&CachedInode::open)) {
      inodes.emplace_back(inode, Find(inode)->watched);
      Find(inode)->reported = true;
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
    if (std::exchange(FindOrAdd(inode).reported, true)) continue;
    closed_.push_back(inode);
    close_task_.Schedule();
  }
  return failure;
}

}  // namespace curvefs::client
