// QuotaHolds sets aside quota for growth that has been admitted but is not in the usage counters yet. That is
// the prepared part of a cross-partition transaction, and the usage that other copysets have below a
// directory that has just moved. See docs/design/metadata.md.
//
// Not thread-safe.
#pragma once

#include <string>
#include <vector>

#include "common/base/clock.h"
#include "meta/copyset/usage.h"
#include "meta/kv/view.h"

namespace curvefs::metaserver {

class QuotaHolds {
 public:
  struct Hold {
    InodeId subject;
    meta::Allowance amount;
    // The hold lasts while this record exists, or until `until` if the key is empty.
    std::string intent_key{};
    SteadyTime until{};
  };

  explicit QuotaHolds(UsageTree& tree) : tree_(tree) {}  // `tree` must outlive this object.

  void Add(Hold hold);  // Ignores an amount of zero.
  // Releases the holds that have ended. Returns true if there were any.
  bool Expire(const kv::View& state, SteadyTime now);
  meta::Allowance Held(InodeId subject) const;
  bool IsHeld(InodeId subject) const { return Held(subject) != meta::Allowance(); }

 private:
  UsageTree& tree_;
  std::vector<Hold> holds_;
};

}  // namespace curvefs::metaserver
