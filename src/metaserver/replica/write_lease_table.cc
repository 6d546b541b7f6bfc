#include "metaserver/replica/write_lease_table.h"

#include <chrono>

#include "proto/meta_methods.h"
#include "proto/metaserver.pb.h"

namespace curvefs::metaserver {

Status WriteLeaseTable::AdmitOrRecall(FsId fs, uint64_t session, Origin origin) {
  if (origin == Origin::kControl || origin == Origin::kWriteLeaseHolder) return {};
  Lease* lease = Find(fs);
  if (lease == nullptr || IsHolder(fs, session)) return {};
  if (origin == Origin::kLeader && lease->content) return {};
  Recall(lease);
  return {Code::kUnavailable,
          "another client holds the write lease of the file system; retry after it has been recalled"};
}

void WriteLeaseTable::Recall(Lease* lease) {
  constexpr Duration kResendInterval = std::chrono::milliseconds(100);
  const SteadyTime now = clock_.Steady();
  lease->wanted = true;
  if (!lease->link || (lease->recalled_at != SteadyTime() && now - lease->recalled_at < kResendInterval))
    return;
  lease->recalled_at = now;
  proto::LeaseRecall recall;
  recall.set_copyset_id(copyset_.value);
  recall.set_session_id(lease->session);
  recall.set_write_lease_wanted(true);
  lease->link->Send(proto::kLeaseRecallFrame, recall.SerializeAsString());
}

const WriteLeaseTable::Lease* WriteLeaseTable::Find(FsId fs) const {
  const auto found = leases_.find(fs);
  return found == leases_.end() ? nullptr : &found->second;
}

WriteLeaseTable::Lease* WriteLeaseTable::Find(FsId fs) {
  const auto found = leases_.find(fs);
  return found == leases_.end() ? nullptr : &found->second;
}

bool WriteLeaseTable::IsHolder(FsId fs, uint64_t session) const {
  const Lease* lease = Find(fs);
  return session != 0 && lease != nullptr && lease->session == session;
}

bool WriteLeaseTable::IsEvaluatedByClient(FsId fs) const {
  const Lease* lease = Find(fs);
  return lease != nullptr && !lease->content;
}

std::optional<FsId> WriteLeaseTable::HeldBy(uint64_t session) const {
  for (const auto& [fs, lease] : leases_) {
    if (lease.session == session) return fs;
  }
  return std::nullopt;
}

}  // namespace curvefs::metaserver
