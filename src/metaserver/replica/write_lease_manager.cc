#include "metaserver/replica/write_lease_manager.h"

#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/log.h"
#include "meta/keys.h"
#include "meta/session.h"
#include "metaserver/space.h"

namespace curvefs::metaserver {
namespace {

Result<bool> HasTransactionLocks(const kv::View& state, FsId fs, PartitionId partition) {
  const std::string begin = meta::KindPrefix(fs, partition, meta::KeyKind::kLock);
  bool any = false;
  RETURN_IF_ERROR(state.Scan(begin, kv::PrefixEnd(begin), [&](std::string_view, std::string_view) {
    any = true;
    return false;
  }));
  return any;
}

bool IsWriteLeasePersisted(const kv::View& state, FsId fs, uint64_t session) {
  std::string value;
  if (!state.Get(meta::SessionKey(session), &value).ok()) return false;
  const auto record = meta::DecodeSession(value);
  return record && record->write_lease == fs;
}

}  // namespace

void WriteLeaseManager::BecomeLeader() {
  table_.Clear();
  for (const auto& [fs, session] : session_table_.WriteLeases()) table_.Put(fs, {.session = session});
}

Status WriteLeaseManager::Acquire(FsId fs, uint64_t session, const std::shared_ptr<ClientLink>& link,
                                  bool repairs, bool content) {
  if (!proposals_.leads()) return Code::kNotLeader;
  if (session == 0 || !link)
    return {Code::kInvalid, "a write lease requires a session on the native RPC transport, not gRPC"};
  if (table_.Find(fs) != nullptr) return table_.AdmitOrRecall(fs, session, Origin::kClient);
  // Only the leader can enforce quotas, and the holder must know all open files to purge orphans.
  if (!repairs && file_systems_.FindTracker(fs) != nullptr)
    return {Code::kBusy, "cannot grant a write lease: the file system has quotas or tracks directory usage"};
  if (sessions_.in_grace_period() && !content)
    return {Code::kBusy,
            "cannot grant a write lease: clients are replaying their open files after a failover"};
  if (read_leases_.InUseByOthers(session) || (!content && sessions_.locks().HeldByOthers(session, fs)))
    return {Code::kBusy, "cannot grant a write lease: other clients are using the file system"};
  Result<bool> locked = false;
  RETURN_IF_ERROR(ForEachPartition(proposals_.applied_state(), [&](FsId owner, PartitionId partition) {
    if (owner == fs) locked = HasTransactionLocks(proposals_.proposed_state(), fs, partition);
    return locked && !*locked;
  }));
  if (!locked) return locked.error();
  if (*locked)
    return {Code::kBusy, "cannot grant a write lease: a cross-partition transaction is in progress"};
  if (!content) read_leases_.DropLeases(session);  // The holder caches raw records instead.
  table_.Put(fs, {.session = session, .link = link, .acquiring = true, .content = content});
  return {};
}

void WriteLeaseManager::Refresh(uint64_t acquired_by) {
  if (!proposals_.leads()) return;
  std::vector<FsId> ended;
  for (const auto& [fs, lease] : table_.leases()) {
    if (lease.session == acquired_by) table_.Find(fs)->acquiring = false;
    if (!lease.acquiring && !IsWriteLeasePersisted(proposals_.applied_state(), fs, lease.session))
      ended.push_back(fs);
  }
  for (const FsId fs : ended) table_.Erase(fs);
  for (const FsId fs : ended) file_systems_.RecountAfterWriteLease(fs);
}

bool WriteLeaseManager::TouchHolder(FsId fs, uint64_t session, const std::shared_ptr<ClientLink>& link,
                                    bool content) {
  if (!table_.IsHolder(fs, session)) return false;
  WriteLeaseTable::Lease& lease = *table_.Find(fs);
  if (link) lease.link = link;
  lease.content = content;
  return lease.wanted;
}

// The session survives. Its deferred updates arrive later, like writes that are still in progress.
void WriteLeaseManager::RevokeContentLease(FsId fs, uint64_t session) {
  pipeline_.Mutate(
      fs, [session](meta::Txn& txn) { return meta::SetWriteLease(txn, session, FsId()); },
      [this, fs, session](const Status& s) {
        if (!s.ok()) return;
        LogInfo("revoked the content lease of an unresponsive client", {{"fs", fs}, {"session", session}});
        Refresh();
      },
      kControlRequest);
}

void WriteLeaseManager::RevokeExpired() {
  const SteadyTime now = clock_.Steady();
  // Iterate over a copy, because the callbacks erase leases.
  for (const auto& [fs, lease] : std::map(table_.leases())) {
    // The margin ensures that the client has stopped relying on the lease.
    if (!lease.wanted || now - session_table_.LastContact(lease.session) < lease_time(lease.content) * 3 / 2)
      continue;
    if (lease.content) {
      RevokeContentLease(fs, lease.session);
      continue;
    }
    sessions_.EndSession(lease.session, [leased = fs, session = lease.session](const Status& s) {
      if (!s.ok()) return;
      LogWarning("fenced a session that did not release its write lease; its unsent mutations are lost",
                 {{"fs", leased}, {"session", session}});
    });
  }
}

}  // namespace curvefs::metaserver
