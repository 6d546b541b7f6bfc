#include "client/cluster/content_lease.h"

#include <algorithm>
#include <utility>

#include "base/log.h"
#include "client/cluster/pause.h"

namespace curvefs::client {
namespace {

using proto::MetaCall;

constexpr Duration kInARow = std::chrono::milliseconds(100);  // between two files, at most
constexpr Duration kWantedSoon = std::chrono::seconds(10);    // after it was taken: the pause grows
constexpr Duration kLongestPause = std::chrono::seconds(30);
constexpr Duration kLongestRetry = std::chrono::seconds(8);
constexpr Duration kAgain = std::chrono::milliseconds(200);  // after a request that had no answer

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
           {"files", counters_.files},
           {"lost", counters_.lost},
       }) {
    text += std::string("content_lease_") + name + " " + std::to_string(value) + "\n";
  }
  return text;
}

// ---- Files

bool ContentLease::Holds(SteadyTime now) const {
  return phase_ != Phase::kNone && phase_ != Phase::kTaking && now < until_;
}

bool ContentLease::Keep(InodeId inode, uint64_t version) {
  if (PartitionOf(inode) != PartitionId(0)) return false;  // another copyset may serve it
  MutexLock lock(mu_);
  const SteadyTime now = Clock::System().Steady();
  in_a_row_ = now - std::exchange(used_, now) < kInARow ? in_a_row_ + 1 : 1;
  if (phase_ == Phase::kHeld) {
    if (wanted_ || finish_ || !Holds(now)) return false;
    kept_[inode] = version;
    any_ = true;
    ++counters_.files;
    return true;
  }
  if (phase_ == Phase::kNone && in_a_row_ > options_.after_files && now >= not_before_ && !finish_) {
    phase_ = Phase::kTaking;
    changed_.NotifyAll();
  }
  return false;
}

Status ContentLease::MayStore(InodeId inode, const std::function<Result<uint64_t>()>& version) {
  if (!any_) return {};
  uint64_t known = 0;
  {
    MutexLock lock(mu_);
    // A mount that has slept asks first whether it has the lease yet.
    while (!stop_ && kept_.contains(inode) && !Holds(Clock::System().Steady())) {
      changed_.NotifyAll();
      changed_.WaitUntil(mu_, Clock::System().Steady() + kAgain);
    }
    const auto it = lost_.find(inode);
    if (it == lost_.end()) return {};
    known = it->second;
  }
  CURVEFS_TRY(const uint64_t now, version());
  MutexLock lock(mu_);
  lost_.erase(inode);
  if (now == known) return {};
  ++counters_.lost;
  Log(LogLevel::kError, "what was written to inode " + std::to_string(inode.value) +
                            " is lost: this mount was silent for too long, and others have changed the file");
  return Code::kStale;
}

void ContentLease::Stored(InodeId inode) {
  if (!any_) return;
  MutexLock lock(mu_);
  kept_.erase(inode);
  lost_.erase(inode);
  any_ = !kept_.empty() || !lost_.empty();
}

// What was kept back was based on the version before, unless others have changed the file too.
void ContentLease::Cut(InodeId inode, uint64_t length, uint64_t changes, uint64_t version) {
  if (!any_) return;
  MutexLock lock(mu_);
  for (auto* files : {&kept_, &lost_}) {
    const auto it = files->find(inode);
    if (it == files->end()) continue;
    if (length == 0) {
      files->erase(it);  // nothing is left of it
    } else if (it->second + changes == version) {
      it->second = version;
    }
  }
}

// ---- The lease

void ContentLease::Store() {
  std::vector<InodeId> inodes;
  uint64_t number = 0;
  {
    MutexLock lock(mu_);
    number = stores_;
    for (const auto& [inode, version] : kept_) inodes.push_back(inode);
  }
  const bool all = options_.store(inodes);
  MutexLock lock(mu_);
  if (all) {
    for (const InodeId inode : inodes) kept_.erase(inode);  // also those that have been deleted
  } else {
    not_before_ = Clock::System().Steady() + kLongestPause;  // files are stored as they are closed
  }
  if (phase_ != Phase::kStoring || number != stores_) return;  // that was of a lease before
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
      Say(/*give_back=*/true);
    } else if (phase_ == Phase::kHeld && (wanted_ || now >= idle)) {
      phase_ = Phase::kStoring;
      ++stores_;
      store_.Ask();
    } else if (now >= renew) {
      Say(/*give_back=*/false);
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
  const auto taken = copyset_.Change<proto::TakeWriteLeaseResponse>(MetaCall::kTakeWriteLease, request);
  mu_.Lock();
  const SteadyTime now = Clock::System().Steady();
  if (taken) {
    ++counters_.taken;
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
  phase_ = IsPassing(code) ? Phase::kReturning : Phase::kNone;  // perhaps it was taken
}

void ContentLease::Say(bool give_back) {
  mu_.Unlock();
  proto::WriteRecordsRequest request;
  request.set_content(true);
  request.set_give_back(give_back);
  const SteadyTime sent = Clock::System().Steady();
  const auto said = copyset_.Change<proto::WriteRecordsResponse>(MetaCall::kWriteRecords, std::move(request));
  mu_.Lock();
  if (said && !give_back) {
    until_ = sent + time_;
    wanted_ |= said->wanted();
  } else if (!said && !finish_ && IsPassing(said.error().code())) {
    changed_.WaitUntil(mu_, Clock::System().Steady() + kAgain);  // others wait for it
  } else {
    Leave();
  }
  changed_.NotifyAll();  // who asks whether it is held yet
}

void ContentLease::Leave() {
  const SteadyTime now = Clock::System().Steady();
  if (wanted_) {
    ++counters_.wanted;
    pause_ = now - taken_ < kWantedSoon ? std::min(pause_ * 2, kLongestPause) : options_.pause;
    not_before_ = std::max(not_before_, now + pause_);
  }
  phase_ = Phase::kNone;
  lost_.merge(kept_);  // what could not be stored: others may come first now
  kept_.clear();
  any_ = !lost_.empty();
  wanted_ = false;
  in_a_row_ = 0;
}

}  // namespace curvefs::client
