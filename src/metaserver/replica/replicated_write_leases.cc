// Write leases: a session that is alone on a file system evaluates its operations itself, and sends what they
// change (docs/adr/0017-write-leases.md).
#include <chrono>

#include "base/log.h"
#include "meta/keys.h"
#include "metaserver/replica/replicated_copyset.h"
#include "metaserver/space.h"
#include "proto/meta_methods.h"
#include "proto/metaserver.pb.h"

namespace curvefs::metaserver {
namespace {

constexpr Duration kTellAgain = std::chrono::milliseconds(100);

// Whether a transaction between partitions holds locks there.
Result<bool> AnyLocks(const kv::View& state, FsId fs, PartitionId partition) {
  const std::string begin = meta::KindPrefix(fs, partition, meta::KeyKind::kLock);
  bool any = false;
  RETURN_IF_ERROR(state.Scan(begin, kv::PrefixEnd(begin), [&](std::string_view, std::string_view) {
    any = true;
    return false;
  }));
  return any;
}

}  // namespace

Status ReplicatedCopyset::HoldWriteLease(FsId fs, uint64_t session, const std::shared_ptr<ClientLink>& link,
                                         bool repairs, bool content) {
  if (!group_->leads()) return Code::kNotLeader;
  if (!Settled()) return Unsettled();
  if (session == 0 || !link) return {Code::kInvalid, "only a session on the hot wire can have a write lease"};
  if (auto held = write_leases_.find(fs); held != write_leases_.end()) {
    if (held->second.session == session) return {};
    return PassWriteLease(fs, session, Locks::kKept);
  }
  // Limits are kept by who commits, and what is open by others decides what may be reclaimed.
  if (auto known = file_systems_.find(fs); !repairs && known != file_systems_.end() && known->second.usage)
    return {Code::kBusy, "the file system has limits"};
  if (settling() && !content) return {Code::kBusy, "sessions have time yet to say what they have open"};
  if (leases_.ReliedOnBesides(session, clock_.Steady()) || (!content && locks_.HeldBesides(session, fs)))
    return {Code::kBusy, "others use the file system"};
  Result<bool> locked = false;
  RETURN_IF_ERROR(ForEachPartition(*store_, [&](FsId of, PartitionId partition) {
    if (of == fs) locked = AnyLocks(*overlay_, fs, partition);
    return locked && !*locked;
  }));
  if (!locked) return locked.error();
  if (*locked) return {Code::kBusy, "a transaction between partitions is under way"};
  if (!content) leases_.Ended(session);  // it keeps records instead
  write_leases_[fs] = {.session = session, .link = link, .taking = true, .content = content};
  return {};
}

void ReplicatedCopyset::RefreshWriteLeases(uint64_t taken_by) {
  if (!group_->leads()) return;
  for (auto& [fs, lease] : write_leases_) lease.taking = lease.taking && lease.session != taken_by;
  std::vector<FsId> ended;
  std::erase_if(write_leases_, [&](const auto& lease) {
    if (lease.second.taking) return false;
    std::string value;
    if (store_->Get(meta::SessionKey(lease.second.session), &value).ok()) {
      const auto session = meta::DecodeSession(value);
      if (session && session->write_lease == lease.first) return false;
    }
    ended.push_back(lease.first);
    return true;
  });
  for (const FsId fs : ended) CountAfterWriteLease(fs);
}

// Whoever had it has not counted. Where there are limits that was a repair.
void ReplicatedCopyset::CountAfterWriteLease(FsId fs) {
  auto known = file_systems_.find(fs);
  if (known == file_systems_.end()) return;
  const auto limited = HasQuotas(*store_, known->second.super);
  if (!known->second.usage && limited && !*limited) return;
  if (Status s = TrackUsage(&known->second); !s.ok())
    Log(LogLevel::kWarning, "usage cannot be counted: " + s.ToString());
}

bool ReplicatedCopyset::HasWriteLease(FsId fs, uint64_t session) const {
  auto held = write_leases_.find(fs);
  return session != 0 && held != write_leases_.end() && held->second.session == session;
}

bool ReplicatedCopyset::HearOfHolder(FsId fs, uint64_t session, const std::shared_ptr<ClientLink>& link,
                                     bool content) {
  if (!HasWriteLease(fs, session)) return false;
  WriteLease& lease = write_leases_[fs];
  if (link) lease.link = link;
  lease.content = content;
  return lease.wanted;
}

Status ReplicatedCopyset::PassWriteLease(FsId fs, uint64_t session, Locks locks) {
  if (write_leases_.empty() || locks == Locks::kNone || locks == Locks::kLeased) return {};
  auto held = write_leases_.find(fs);
  if (held == write_leases_.end() || HasWriteLease(fs, session)) return {};
  if (locks == Locks::kInner && held->second.content) return {};
  Recall(&held->second);
  return {Code::kUnavailable, "another client has the write lease of the file system, and is giving it back"};
}

void ReplicatedCopyset::Recall(WriteLease* lease) {
  const SteadyTime now = clock_.Steady();
  lease->wanted = true;
  if (!lease->link || (lease->told != SteadyTime() && now - lease->told < kTellAgain)) return;
  lease->told = now;
  proto::LeaseRecall news;
  news.set_copyset_id(group_->id().value);
  news.set_session_id(lease->session);
  news.set_write_lease_wanted(true);
  lease->link->Send(proto::kLeaseNews, news.SerializeAsString());
}

// What it keeps back comes later, as if it were being written yet. Nothing that it was told is lost.
void ReplicatedCopyset::TakeAway(FsId fs, uint64_t session) {
  Change(
      fs, [session](meta::Txn& txn) { return meta::SetWriteLease(txn, session, FsId()); },
      [this, session](const Status& s) {
        if (!s.ok()) return;
        Log(LogLevel::kInfo, "session " + std::to_string(session) + " is silent; others do not wait for it");
        RefreshWriteLeases();
      },
      Locks::kNone);
}

// What such a client may rely on has ended before: see write_lease_time.
void ReplicatedCopyset::FenceSilentHolders() {
  const SteadyTime now = clock_.Steady();
  for (const auto& [fs, lease] : std::map(write_leases_)) {
    if (!lease.wanted || now - sessions_.HeardAt(lease.session) < write_lease_time(lease.content) * 3 / 2)
      continue;
    if (lease.content) {
      TakeAway(fs, lease.session);
      continue;
    }
    EndSession(lease.session, [session = lease.session](const Status& s) {
      if (s.ok())
        Log(LogLevel::kWarning,
            "session " + std::to_string(session) +
                " did not give back its write lease: fenced. What it had not sent is lost");
    });
  }
}

}  // namespace curvefs::metaserver
