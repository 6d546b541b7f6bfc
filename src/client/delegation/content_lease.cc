#include "client/delegation/content_lease.h"

#include <algorithm>
#include <utility>

#include "base/cancellation.h"
#include "client/rpc/pause.h"

namespace curvefs::client {
namespace {

using proto::MetaCall;

constexpr Duration kFilesInARow = std::chrono::milliseconds(100);  // The longest gap between two files.
constexpr Duration kContentWantedSoon = std::chrono::seconds(10);  // An earlier recall doubles the pause.
constexpr Duration kLongestContentPause = std::chrono::seconds(30);
constexpr Duration kLongestRetry = std::chrono::seconds(8);
constexpr Duration kAgain = std::chrono::milliseconds(200);  // The delay before a retry.

}  // namespace

ContentLease::ContentLease(CopysetClient& copyset, Options options)
    : copyset_(copyset),
      options_(std::move(options)),
      pause_(options_.pause),
      retry_(options_.retry),
      store_(Duration(), [this] { Store(); }) {
  copyset_.OnWriteLeaseWanted([this] {
    MutexLock lock(mu_);
    if (phase_ != Phase::kHeld) return;
    wanted_ = true;
    changed_.NotifyAll();
  });
  thread_ = std::thread([this] { Run(); });
}

ContentLease::~ContentLease() {
  Stop();
  Finish();
}

void ContentLease::Stop() {
  MutexLock lock(mu_);
  stop_ = true;
  changed_.NotifyAll();
}

void ContentLease::Finish() {
  {
    MutexLock lock(mu_);
    finish_ = true;
    changed_.NotifyAll();
  }
  if (thread_.joinable()) thread_.join();
  store_.Stop();
  copyset_.OnWriteLeaseWanted(nullptr);
}

std::string ContentLease::StatsText() {
  MutexLock lock(mu_);
  std::string text;
  for (auto [name, value] : std::initializer_list<std::pair<const char*, uint64_t>>{
           {"held", phase_ == Phase::kHeld ? 1 : 0},
           {"taken", counters_.taken},
           {"refused", counters_.refused},
           {"wanted", counters_.wanted},
           {"files", files_kept()},
           {"lost", files_lost()},
       }) {
    text += std::string("content_lease_") + name + " " + std::to_string(value) + "\n";
  }
  return text;
}

// ---- Files

bool ContentLease::Holds(SteadyTime now) const {
  return phase_ != Phase::kNone && phase_ != Phase::kTaking && now < until_;
}

bool ContentLease::TryDefer(InodeId inode, uint64_t version) {
  if (PartitionOf(inode) != PartitionId(0)) return false;  // It may be in another copyset.
  MutexLock lock(mu_);
  const SteadyTime now = Clock::System().Steady();
  in_a_row_ = now - std::exchange(used_, now) < kFilesInARow ? in_a_row_ + 1 : 1;
  if (phase_ == Phase::kHeld) {
    if (wanted_ || finish_ || !Holds(now) || elsewhere_.contains(inode.value)) return false;
    AddFile(inode, version);
    return true;
  }
  if (phase_ == Phase::kNone && in_a_row_ > options_.after_files && now >= not_before_ && !finish_) {
    phase_ = Phase::kTaking;
    changed_.NotifyAll();
  }
  return false;
}

Status ContentLease::AwaitLease(InodeId inode) {
  MutexLock lock(mu_);
  while (!stop_ && IsKept(inode) && !Holds(Clock::System().Steady())) {
    changed_.NotifyAll();
    if (!WaitUnlessCancelled(changed_, mu_, Clock::System().Steady() + kAgain)) return CancelledError();
  }
  return {};
}

// ---- The lease

void ContentLease::Store() {
  uint64_t number = 0;
  {
    MutexLock lock(mu_);
    number = stores_;
  }
  const bool all = StoreKept(options_.store);
  MutexLock lock(mu_);
  // After a failure, files are stored as they are closed for a while.
  if (!all) not_before_ = Clock::System().Steady() + kLongestContentPause;
  if (phase_ != Phase::kStoring || number != stores_) return;  // This flush belonged to an earlier lease.
  phase_ = Phase::kReturning;
  changed_.NotifyAll();
}

void ContentLease::Run() {
  MutexLock lock(mu_);
  while (!stop_ && !(finish_ && phase_ == Phase::kNone)) {
    const SteadyTime now = Clock::System().Steady(), idle = used_ + options_.idle, renew = until_ - time_ / 2;
    if (phase_ == Phase::kNone) {
      changed_.Wait(mu_);
    } else if (phase_ == Phase::kTaking) {
      Take();
    } else if (phase_ == Phase::kReturning || finish_) {
      Say(/*release_lease=*/true);
    } else if (phase_ == Phase::kHeld && (wanted_ || now >= idle)) {
      phase_ = Phase::kStoring;
      ++stores_;
      store_.Schedule();
    } else if (now >= renew) {
      Say(/*release_lease=*/false);
    } else {
      changed_.WaitUntil(mu_, phase_ == Phase::kHeld ? std::min(idle, renew) : renew);
    }
  }
}

void ContentLease::Take() {
  mu_.Unlock();
  proto::TakeWriteLeaseRequest request;
  request.set_content(true);
  const SteadyTime sent = Clock::System().Steady();
  const auto taken = copyset_.Mutate<proto::TakeWriteLeaseResponse>(MetaCall::kTakeWriteLease, request);
  mu_.Lock();
  const SteadyTime now = Clock::System().Steady();
  if (taken) {
    ++counters_.taken;
    elsewhere_ = {taken->open_inode_id().begin(), taken->open_inode_id().end()};
    time_ = std::chrono::milliseconds(taken->lease_ms());
    until_ = sent + time_;
    used_ = taken_ = now;
    retry_ = options_.retry;
    phase_ = Phase::kHeld;
    return;
  }
  ++counters_.refused;
  not_before_ = now + retry_;
  retry_ = std::min(retry_ * 2, kLongestRetry);
  const Code code = taken.error().code();
  phase_ = IsRetryable(code) ? Phase::kReturning : Phase::kNone;  // The lease may have been granted.
}

void ContentLease::Say(bool release_lease) {
  mu_.Unlock();
  proto::WriteRecordsRequest request;
  request.set_content(true);
  request.set_release_lease(release_lease);
  const SteadyTime sent = Clock::System().Steady();
  const auto said = copyset_.Mutate<proto::WriteRecordsResponse>(MetaCall::kWriteRecords, std::move(request));
  mu_.Lock();
  if (said && !release_lease) {
    until_ = sent + time_;
    wanted_ |= said->wanted();
  } else if (!said && !finish_ && IsRetryable(said.error().code())) {
    changed_.WaitUntil(mu_, Clock::System().Steady() + kAgain);  // Retry: other mounts may be waiting.
  } else {
    Leave();
  }
  changed_.NotifyAll();  // Wakes AwaitLease.
}

void ContentLease::Leave() {
  const SteadyTime now = Clock::System().Steady();
  if (wanted_) {
    ++counters_.wanted;
    pause_ = now - taken_ < kContentWantedSoon ? std::min(pause_ * 2, kLongestContentPause) : options_.pause;
    not_before_ = std::max(not_before_, now + pause_);
  }
  phase_ = Phase::kNone;
  ExposeKept();
  wanted_ = false;
  in_a_row_ = 0;
}

}  // namespace curvefs::client
