// Handlers for sessions and their open inodes. metaserver.proto documents each method.

#include <algorithm>

#include "meta/model/ops/file_data.h"
#include "meta/proto/client_id.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

constexpr int kMaxOpenInodes = 10'000;        // Per OpenInode or CloseInode request.
constexpr uint32_t kMaxPurgeRecords = 2'000;  // Per DeleteInode request.

uint32_t SessionLeaseMs(const MetaTarget& target) {
  return static_cast<uint32_t>(
      std::chrono::duration_cast<std::chrono::milliseconds>(target.copyset->options().session_timeout)
          .count());
}

Status ServeRenewSession(const MetaTarget& target, const meta::Reader&, const proto::RenewSessionRequest& in,
                         proto::RenewSessionResponse* out) {
  RETURN_IF_ERROR(TouchSession(target, in.header()));
  target.copyset->delegations().table().SetLink(in.header().session_id(), target.link, /*create=*/false);
  if (!target.copyset->delegations().MayRenew(in.header().session_id()))
    return {Code::kUnavailable, "the session must first return the delegations that have been recalled"};
  const raft::Term term = target.group->status().term;
  // ReplayLocks would not prove a complete replay: the replay of the open inodes may have gone to an earlier
  // leader.
  if (in.replayed_term() == term) target.copyset->sessions().OnReplayed(in.header().session_id());
  out->set_lease_ms(SessionLeaseMs(target));
  out->set_term(term);
  out->set_time_ns(target.copyset->now().ns);
  return {};
}

// Returns the inode if the session may open it. This looks at committed state only, so a file whose unlink is
// still in flight can be opened and then survives until it is closed.
Result<meta::Inode> MayOpen(const MetaTarget& target, const meta::Reader& reader, InodeId id, bool replay) {
  ASSIGN_OR_RETURN(meta::Inode inode, reader.GetInode(id));
  if ((inode.flags & meta::kRetired) != 0) return Fail(Code::kNotFound);
  ASSIGN_OR_RETURN(const bool orphan, reader.IsOrphan(id));
  // The purge of an orphan that is not open may have started, but never during the grace period.
  if (!orphan || target.copyset->session_table().IsOpen({target.fs, id}) ||
      target.copyset->orphans().IsIntact({target.fs, id}))
    return inode;
  if (replay && target.copyset->sessions().in_grace_period()) return inode;
  return Fail(Code::kNotFound);
}

// Watches a file that the session has open. Returns its state, or nullopt if it cannot be watched. A token
// covers an open file wherever it moves, and the watch ends with the close, so notices need no check.
std::optional<meta::Inode> WatchFile(const MetaTarget& target, uint64_t session, InodeId id) {
  if (!target.link || !target.copyset->session_table().HasOpen(session, {target.fs, id})) return std::nullopt;
  const Result<meta::Inode> file = target.copyset->AppliedState(target.fs).GetInode(id);
  if (!file || !file->is_file()) return std::nullopt;
  target.copyset->read_leases().Watch(target.fs, session, *file, target.link);
  return *file;
}

Status OpenInode(const MetaTarget& target, const meta::Reader& reader, const proto::OpenInodeRequest& in,
                 proto::OpenInodeResponse* out) {
  if (std::max(in.inode_id_size(), in.watched_inode_id_size()) > kMaxOpenInodes)
    return TooManyItems("inodes", kMaxOpenInodes);
  const uint64_t session = in.header().session_id();
  RETURN_IF_ERROR(TouchSession(target, in.header()));
  // Only the attributes can be outdated. A report must not wait, because the leader could purge the inode.
  std::optional<DelegationTable::Unguarded> unguarded;
  if (!in.with_inodes()) unguarded.emplace(target.copyset->delegations().table());
  for (const uint64_t id : in.inode_id()) {
    const Result<meta::Inode> inode = MayOpen(target, reader, InodeId(id), in.replay());
    Status s = StatusOnly(inode);
    // A replay must not wait for a transaction whose coordinator may be unreachable for a long time.
    if (in.replay() && !in.with_inodes() && s.code() == Code::kLocked) s = {};
    if (s.ok()) s = target.copyset->session_table().RecordOpen(session, {target.fs, InodeId(id)}, in.order());
    if (!s.ok() && s.code() != Code::kNotFound) return s;
    target.copyset->orphans().UpdateCharge({target.fs, InodeId(id)});
    out->add_status(ToWire(s.code()));
    if (s.ok() && inode && in.with_inodes()) ToWire(target.fs, *inode, out->add_inode());
  }
  for (const uint64_t id : in.watched_inode_id()) {
    const std::optional<meta::Inode> file = WatchFile(target, session, InodeId(id));
    if (!file) continue;
    proto::FileVersion* watched = out->add_watched();
    watched->set_inode_id(id);
    watched->set_version(file->version);
    watched->set_length(file->length);
  }
  out->set_term(target.group->status().term);
  return {};
}

Status CloseInode(const MetaTarget& target, const meta::Reader&, const proto::CloseInodeRequest& in,
                  proto::CloseInodeResponse*) {
  if (in.inode_id_size() > kMaxOpenInodes) return TooManyItems("inodes", kMaxOpenInodes);
  for (const uint64_t id : in.inode_id()) {
    const InodeRef file{target.fs, InodeId(id)};
    RETURN_IF_ERROR(target.copyset->session_table().RecordClose(in.header().session_id(), file, in.order()));
    target.copyset->orphans().UpdateCharge(file);
    if (!target.copyset->session_table().HasOpen(in.header().session_id(), file))
      target.copyset->read_leases().watches().Unwatch(in.header().session_id(), file);
  }
  return {};
}

void OpenSession(const MetaTarget& target, std::shared_ptr<proto::OpenSessionRequest> request,
                 ReplyCallback reply) {
  if (target.copyset->options().is_evicted(request->owner()))
    return reply(FailureOf(target, {Code::kNotPermitted, proto::kEvictedError}));
  // Tenants can share a machine, so one must not reach the limit of the machine.
  constexpr size_t kMaxTenantSessions = 1'250;
  if (target.subdir && target.copyset->session_table().CountOfPrincipal(target.principal) +
                               target.copyset->sessions().opening() >=
                           kMaxTenantSessions) {
    return reply(FailureOf(
        target, {Code::kUnavailable,
                 "the token has too many sessions; unmount unused clients, or use several tokens"}));
  }
  target.copyset->sessions().OpenSession(request->owner(), target.link ? target.link->machine() : "",
                                         target.principal,
                                         [target, reply = std::move(reply)](Result<uint64_t> session) {
                                           if (!session) return reply(FailureOf(target, session.error()));
                                           proto::OpenSessionResponse response;
                                           response.set_session_id(*session);
                                           response.set_lease_ms(SessionLeaseMs(target));
                                           response.set_term(target.group->status().term);
                                           response.set_time_ns(target.copyset->now().ns);
                                           reply(WithQuotaHint(target, response.SerializeAsString()));
                                         });
}

void CloseSession(const MetaTarget& target, std::shared_ptr<proto::CloseSessionRequest> request,
                  ReplyCallback reply) {
  target.copyset->sessions().EndSession(
      request->header().session_id(), [target, request, reply = std::move(reply)](const Status& s) {
        if (s.ok()) target.copyset->read_leases().RemoveSession(request->header().session_id());
        target.copyset->repair_locks().Refresh();
        reply(s.ok() ? proto::CloseSessionResponse().SerializeAsString() : FailureOf(target, s));
      });
}

void RenewSession(const MetaTarget& target, std::shared_ptr<proto::RenewSessionRequest> request,
                  ReplyCallback reply) {
  RunRead(&ServeRenewSession, target, std::move(request), std::move(reply), kControlRequest);
}

// Returns kBusy if the inode has a name or is open, and kUnavailable during a new leader's grace period.
Status DeleteInode(const MetaTarget& target, meta::Txn& txn, const proto::DeleteInodeRequest& in,
                   proto::DeleteInodeResponse* out) {
  const InodeId id(in.inode_id());
  if (auto found = txn.GetInode(id); !found) return found.error();
  ASSIGN_OR_RETURN(const bool orphan, txn.IsOrphan(id));
  if (!orphan) return {Code::kBusy, "cannot delete the inode: it still has a name"};
  if (target.copyset->session_table().IsOpen({txn.fs().fs, id}))
    return {Code::kBusy, "cannot delete the inode: a session has it open"};
  if (target.copyset->sessions().in_grace_period())
    return {Code::kUnavailable, "the new leader is waiting for clients to replay their open files; retry"};
  target.copyset->orphans().MarkPurgeStarted({txn.fs().fs, id});
  const uint32_t limit =
      in.max_records() == 0 ? kMaxPurgeRecords : std::min(in.max_records(), kMaxPurgeRecords);
  ASSIGN_OR_RETURN(const bool gone, meta::PurgeOrphan(txn, id, limit));
  out->set_gone(gone);
  return {};
}

// The check of a tenant can need another copyset. A report of open files then waits, up to `waits` times. So
// does the acknowledgment that follows it, or the recalling mutation would miss the files and their watches.
void ApplyDropLeases(const MetaTarget& target, std::shared_ptr<proto::DropLeasesRequest> request,
                     ReplyCallback reply, int waits) {
  if (!target.group->leads()) return reply(FailureOf(target, Code::kNotLeader));
  // A client opens an inode without a request only if it has a lease on it, so the lease limit bounds this
  // list.
  constexpr int kLimit = LeaseTable::Bounds().items_per_session;
  if (request->open_inode_id_size() > kLimit) request->mutable_open_inode_id()->Truncate(kLimit);
  if (!CheckInSubtree(target, target.copyset->ProposedState(target.fs), request.get()).ok()) {
    UsageExchange& exchange = target.copyset->exchange();
    if (exchange.MustWait(nullptr) && waits > 0 &&
        (request->number() != 0 || request->open_inode_id_size() > 0)) {
      return exchange.Wait([=, reply = std::move(reply)](const Status& s) {
        ApplyDropLeases(target, request, reply, s.ok() ? waits - 1 : 0);
      });
    }
    request->clear_open_inode_id();
  }
  const uint64_t session = request->header().session_id();
  for (const uint64_t id : request->open_inode_id()) {
    if (id == 0) continue;
    // This fails if the session has expired, and then it has nothing open.
    if (!target.copyset->session_table()
             .RecordOpen(session, {target.fs, InodeId(id)}, request->open_order())
             .ok())
      break;
  }
  for (int i = 0; i < std::min(request->watched_inode_id_size(), request->open_inode_id_size()); ++i)
    WatchFile(target, session, InodeId(request->watched_inode_id(i)));
  if (request->notice() != 0) target.copyset->read_leases().watches().Acknowledge(session, request->notice());
  target.copyset->read_leases().AcknowledgeRecall(session, request->number());
  if (request->await_notices()) reply = ReplyAfterNotices(target, session, std::move(reply));
  reply(proto::DropLeasesResponse().SerializeAsString());
}

void DropLeases(const MetaTarget& target, std::shared_ptr<proto::DropLeasesRequest> request,
                ReplyCallback reply) {
  constexpr int kMaxWaits = 16;  // Each name of the token's path can take one, and so can other wake-ups.
  ApplyDropLeases(target, std::move(request), std::move(reply), kMaxWaits);
}

}  // namespace

std::vector<MetaMethod> SessionMethods() {
  return {
      CustomMethod(MetaCall::kOpenSession, &OpenSession, /*mutates=*/true),
      CustomMethod(MetaCall::kRenewSession, &RenewSession, /*mutates=*/true),
      CustomMethod(MetaCall::kCloseSession, &CloseSession, /*mutates=*/true),
      Method(MetaCall::kOpenInode, &OpenInode),
      Method(MetaCall::kCloseInode, &CloseInode, kControlRequest),
      Method(MetaCall::kDeleteInode, &DeleteInode),
      CustomMethod(MetaCall::kDropLeases, &DropLeases, /*mutates=*/false),
  };
}

}  // namespace curvefs::metaserver::calls
