#include "server/metaserver/replica/repair_lock_manager.h"

#include <algorithm>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/log.h"
#include "meta/copyset/space.h"
#include "meta/model/keys.h"
#include "meta/model/session.h"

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

bool IsRepairLockPersisted(const kv::View& state, FsId fs, uint64_t session) {
  std::string value;
  if (!state.Get(meta::SessionKey(session), &value).ok()) return false;
  const auto record = meta::DecodeSession(value);
  return record && record->repair_lock == fs;
}

}  // namespace

void RepairLockManager::BecomeLeader() {
  table_.locks().clear();
  for (const auto& [fs, session] : session_table_.RepairLocks()) table_.locks()[fs] = {.session = session};
}

Status RepairLockManager::Acquire(FsId fs, uint64_t session) {
  if (!proposals_.leads()) return Code::kNotLeader;
  if (session == 0) return {Code::kInvalid, "the repair lock requires a session"};
  if (table_.IsLocked(fs)) return table_.Admit(fs, session);
  if (sessions_.in_grace_period())
    return {Code::kWouldBlock,
            "cannot lock the file system: clients are replaying their open files after a failover"};
  const bool leased = std::ranges::any_of(read_leases_.SessionsWithUnexpiredLeases(), [&](uint64_t other) {
    const FsId used = session_table_.FsOf(other);
    return other != session && (!used || used == fs);
  });
  const bool delegated = !delegations_.RecallAll(fs).ok();
  if (delegated) RecallWait::NoteHolder(delegations_.OldestRecallIn(fs).session);
  if (delegated || leased || sessions_.locks().HeldByOthers(session, fs))
    return {Code::kBusy, "cannot lock the file system: other clients are using it"};
  Result<bool> locked = false;
  RETURN_IF_ERROR(ForEachPartition(proposals_.applied_state(), [&](FsId owner, PartitionId partition) {
    if (owner == fs) locked = HasTransactionLocks(proposals_.proposed_state(), fs, partition);
    return locked && !*locked;
  }));
  if (!locked) return locked.error();
  if (*locked)
    return {Code::kBusy, "cannot lock the file system: a cross-partition transaction is in progress"};
  table_.locks()[fs] = {.session = session, .acquiring = true};
  return {};
}

void RepairLockManager::Refresh(uint64_t acquired_by) {
  if (!proposals_.leads()) return;
  std::vector<FsId> ended;
  for (auto& [fs, lock] : table_.locks()) {
    if (lock.session == acquired_by) lock.acquiring = false;
    if (!lock.acquiring && !IsRepairLockPersisted(proposals_.applied_state(), fs, lock.session))
      ended.push_back(fs);
  }
  for (const FsId fs : ended) table_.locks().erase(fs);
  for (const FsId fs : ended) file_systems_.RecountAfterRepair(fs);
}

void RepairLockManager::RunMaintenance() {
  Refresh();  // The session of a holder may have ended.
  const SteadyTime silent_since = clock_.Steady() - sessions_.timeout() / 4;
  // Iterate over a copy, because the callbacks erase locks.
  for (const auto& [fs, lock] : std::map(table_.locks())) {
    if (!lock.wanted || session_table_.LastContact(lock.session) >= silent_since) continue;
    sessions_.EndSession(lock.session, [this, locked = fs, session = lock.session](const Status& s) {
      if (!s.ok()) return;
      LogWarning("fenced a session that did not release its repair lock",
                 {{"fs", locked}, {"session", session}});
      Refresh();
    });
  }
}

}  // namespace curvefs::metaserver
