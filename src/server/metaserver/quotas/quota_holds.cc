#include "server/metaserver/quotas/quota_holds.h"

#include <utility>

namespace curvefs::metaserver {

void QuotaHolds::Add(Hold hold) {
  if (hold.amount == meta::Allowance()) return;
  const InodeId subject = holds_.emplace_back(std::move(hold)).subject;
  tree_.Hold(subject, Held(subject));
}

bool QuotaHolds::Expire(const kv::View& state, SteadyTime now) {
  std::vector<InodeId> released;
  std::string value;
  std::erase_if(holds_, [&](const Hold& hold) {
    const bool ended = hold.intent_key.empty() ? now >= hold.until
                                               : state.Get(hold.intent_key, &value).code() == Code::kNotFound;
    if (ended) released.push_back(hold.subject);
    return ended;
  });
  for (const InodeId subject : released) tree_.Hold(subject, Held(subject));
  return !released.empty();
}

meta::Allowance QuotaHolds::Held(InodeId subject) const {
  meta::Allowance sum;
  for (const Hold& hold : holds_) {
    if (hold.subject == subject) sum += hold.amount;
  }
  return sum;
}

}  // namespace curvefs::metaserver
