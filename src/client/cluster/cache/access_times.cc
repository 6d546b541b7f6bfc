#include "client/cluster/cache/access_times.h"

#include <algorithm>
#include <utility>

#include "common/base/cancellation.h"
#include "common/base/log.h"

namespace curvefs::client {
namespace {

constexpr size_t kMaxUpdatesPerRequest = 2'000;  // The server's limit per request.
constexpr Duration kFinishTimeout = std::chrono::seconds(2);

}  // namespace

AccessTimes::AccessTimes(CopysetClient& copyset, Duration delay)
    : copyset_(copyset), send_task_(delay, [this] { Send(Duration()); }) {}

void AccessTimes::Note(InodeId inode, Timestamp time) {
  MutexLock lock(mu_);
  Timestamp& noted = pending_[inode];
  noted = std::max(noted, time);
  any_ = true;
  if (pending_.size() >= kMaxUpdatesPerRequest) {
    send_task_.FlushNow();
  } else {
    send_task_.Schedule();
  }
}

void AccessTimes::Apply(meta::Inode* inode) {
  if (!any_.load(std::memory_order_relaxed)) return;
  MutexLock lock(mu_);
  for (const Times* times : {&pending_, &in_flight_})
    if (auto it = times->find(inode->id); it != times->end())
      inode->atime = std::max(inode->atime, it->second);
}

void AccessTimes::Forget(InodeId inode) {
  if (!any_.load(std::memory_order_relaxed)) return;
  MutexLock lock(mu_);
  pending_.erase(inode);
  while (in_flight_.contains(inode) && WaitUnlessCancelled(sent_, mu_)) {
  }
}

void AccessTimes::Finish() {
  send_task_.Stop();
  Send(kFinishTimeout);
}

// A zero `timeout` selects the CopysetClient's.
void AccessTimes::Send(Duration timeout) {
  const MutexLock one(send_mu_);
  for (;;) {
    proto::TouchInodesRequest request;
    {
      MutexLock lock(mu_);
      while (!pending_.empty() && in_flight_.size() < kMaxUpdatesPerRequest)
        in_flight_.insert(pending_.extract(pending_.begin()));
      any_ = !in_flight_.empty();
      if (in_flight_.empty()) return;
      for (const auto& [inode, time] : in_flight_) {
        auto* touched = request.add_touched();
        touched->set_inode_id(inode.value);
        touched->set_atime_ns(time.ns);
      }
    }
    const auto response = copyset_.Mutate<proto::TouchInodesResponse>(proto::MetaCall::kTouchInodes,
                                                                      std::move(request), timeout);
    if (!response) {
      LogWarning("failed to update access times; the updates are lost",
                 {{"copyset", copyset_.copyset()}, {"error", response.error()}});
    }
    MutexLock lock(mu_);
    in_flight_.clear();
    sent_.NotifyAll();
  }
}

}  // namespace curvefs::client
