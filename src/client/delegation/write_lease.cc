#include "client/delegation/write_lease.h"

#include <algorithm>

#include "base/blocking.h"
#include "base/log.h"
#include "client/request_context.h"
#include "client/rpc/pause.h"
#include "meta/keys.h"

namespace curvefs::client {
namespace {

using proto::MetaCall;

constexpr Duration kLook = std::chrono::milliseconds(50);     // How often a waiter checks whether to stop.
constexpr Duration kInARow = std::chrono::milliseconds(100);  // The longest gap between two mutations.
constexpr Duration kDrain = std::chrono::milliseconds(200);   // How long Take waits for requests in flight.
constexpr Duration kImpossible = std::chrono::seconds(30);
constexpr Duration kWantedSoon = std::chrono::seconds(10);  // An earlier recall doubles the pause.
constexpr Duration kLongestPause = std::chrono::seconds(30);
constexpr size_t kFullBatch = 256 << 10;  // A batch of this many bytes is sent at once.
constexpr size_t kMostBytes = 2 << 20;    // With more unsent bytes, mutations wait.

// The lease covers partition 0, which holds everything unless the file system has grown since the mount.
bool IsElsewhere(const meta::RecordCache::Range& range) {
  return meta::PartitionOfKey(range.begin) != PartitionId(0);
}

}  // namespace

WriteLease::WriteLease(CopysetClient& copyset, Options options)
    : copyset_(copyset), options_(std::move(options)), pause_(options_.pause) {
  copyset_.OnWriteLeaseWanted([this] {
    MutexLock lock(mu_);
    if (phase_ != Phase::kHeld) return;
    wanted_ = true;
    changed_.NotifyAll();
  });
  sender_ = std::thread([this] { Run(); });
}

void WriteLease::Stop() {
  MutexLock lock(mu_);
  stop_ = true;
  changed_.NotifyAll();
}

void WriteLease::Finish() {
  {
    MutexLock lock(mu_);
    finish_ = true;
    changed_.NotifyAll();
  }
  if (sender_.joinable()) sender_.join();
  store_.Stop();
  copyset_.OnWriteLeaseWanted(nullptr);
}

WriteLease::Counters WriteLease::counters() {
  MutexLock lock(mu_);
  Counters c = counters_;
  c.held = phase_ == Phase::kHeld ? 1 : 0;
  c.records = state_.size();
  return c;
}

// ---- Operations

bool WriteLease::Begin(bool changes, bool section) {
  RelockableMutexLock lock(mu_);
  for (bool told = false;;) {
    const SteadyTime now = Clock::System().Steady();
    // A running section finishes before the lease is released, and no new one begins.
    const bool joins = phase_ == Phase::kReturning && Unfinished() && !section;
    if (!lost_ && (phase_ == Phase::kHeld || joins)) {
      ++own_;
      used_ = now;
      return true;
    }
    if (phase_ == Phase::kNone && changes && ShouldTake(now)) {
      Take();
      continue;
    }
    // A caller that should stop waiting goes to the copyset, which fails the call.
    if (phase_ == Phase::kNone || stop_ || (told && CallerWasKilled())) {
      ++asking_;
      return false;
    }
    if (!std::exchange(told, true)) {
      lock.Unlock();
      AboutToBlock();
      lock.Lock();
      continue;
    }
    changed_.WaitUntil(mu_, now + kLook);
  }
}

void WriteLease::End(bool own) {
  MutexLock lock(mu_);
  const bool last = --(own ? own_ : asking_) == 0;
  if (own) used_ = Clock::System().Steady();
  if (last && phase_ != Phase::kNone && (phase_ != Phase::kHeld || lost_)) changed_.NotifyAll();
}

Duration WriteLease::Holds() {
  MutexLock lock(mu_);
  const SteadyTime now = Clock::System().Steady();
  return phase_ == Phase::kHeld && !lost_ && now < until_ ? until_ - now : Duration();
}

bool WriteLease::BeginSection() {
  const bool own = Begin(false, /*section=*/true);
  if (own) {
    MutexLock lock(mu_);
    if (sections_++ == 0) section_losses_ = losses_;
  }
  End(own);
  return own;
}

Status WriteLease::EndSection() {
  MutexLock lock(mu_);
  if (--sections_ == 0) changed_.NotifyAll();
  if (losses_ == section_losses_) return {};
  return {Code::kIo, "the write lease was lost during the operation; see the mount's log"};
}

Timestamp WriteLease::Now() {
  return now_ = std::max(now_, Clock::System().Wall());
}

Status WriteLease::AwaitRoom(bool changes, bool first) {
  const SteadyTime begin = Clock::System().Steady();
  for (SteadyTime now = begin;; now = Clock::System().Steady()) {
    if (lost_) return Code::kFenced;
    // One operation may need more records than are kept between operations.
    const bool full =
        state_.changed_bytes() > kMostBytes || (first && state_.size() > options_.most_records * 5 / 4);
    if (now < until_ && !(changes && full)) return {};
    if (stop_ || (options_.timeout > Duration() && now - begin > options_.timeout) || CallerWasKilled())
      return {Code::kUnavailable, "the metaservers are not responding"};
    hurry_ = true;
    changed_.NotifyAll();
    if (now == begin) {
      mu_.Unlock();
      AboutToBlock();
      mu_.Lock();
    }
    changed_.WaitUntil(mu_, now + kLook);
  }
}

Status WriteLease::Evaluate(bool changes, const Attempt& attempt) {
  for (bool first = true;; first = false) {
    std::vector<meta::RecordCache::Range> missing;
    uint64_t generation = 0;
    {
      MutexLock lock(mu_);
      RETURN_IF_ERROR(AwaitRoom(changes, first));
      const kv::WriteBatch batch = attempt(state_);
      if (!state_.missing()) {
        if (batch.empty()) return {};
        const bool none = !state_.changed(), full = state_.changed_bytes() > kFullBatch;
        if (none) first_change_ = Clock::System().Steady();
        state_.Change(batch);
        ++made_;
        ++counters_.changes;
        if (none || (!full && state_.changed_bytes() > kFullBatch)) changed_.NotifyAll();
        return {};
      }
      missing = state_.TakeMissing();
      generation = generation_;
    }
    RETURN_IF_ERROR(Fetch(missing, generation));
  }
}

Status WriteLease::Fetch(const std::vector<meta::RecordCache::Range>& ranges, uint64_t generation) {
  if (std::ranges::any_of(ranges, IsElsewhere)) {
    MutexLock lock(mu_);
    wanted_ = true;
    pause_ = kLongestPause;
    changed_.NotifyAll();
    return Code::kFenced;  // The caller retries through ClusterMeta, which can route the operation.
  }
  proto::ReadRecordsRequest request;
  for (const auto& range : ranges) {
    auto* wanted = request.add_range();
    wanted->set_begin(range.begin);
    wanted->set_end(range.end);
  }
  auto response =
      copyset_.CallInSession<proto::ReadRecordsResponse>(MetaCall::kReadRecords, std::move(request));
  MutexLock lock(mu_);
  if (!response && (response.error().code() == Code::kStale || response.error().code() == Code::kFenced)) {
    Lose(response.error());
    return Code::kFenced;
  }
  if (!response) return response.error();
  if (response->part_size() != static_cast<int>(ranges.size()))
    return {Code::kIo, "malformed reply from a metaserver: wrong number of record ranges"};
  ++counters_.reads;
  if (response->wanted() && !std::exchange(wanted_, true)) changed_.NotifyAll();
  if (generation != generation_) return {};  // The cache was cleared, so the reply may be stale.
  for (int i = 0; i < response->part_size(); ++i) {
    const auto& part = response->part(i);
    meta::RecordCache::Pairs pairs;
    for (const auto& pair : part.pair()) pairs.emplace_back(pair.key(), pair.value());
    state_.Learn({ranges[static_cast<size_t>(i)].begin, part.until()}, pairs);
  }
  for (const auto& inode : response->inode()) state_.Learn(inode.key(), inode.value());
  return {};
}

Status WriteLease::Commit() {
  MutexLock lock(mu_);
  const uint64_t last = made_, losses = losses_;
  // Do not send if everything is in flight already: the next fsync would have to wait for an empty batch.
  if (committed_ < last && state_.changed()) {
    hurry_ = true;
    changed_.NotifyAll();
  }
  for (bool told = false; committed_ < last;) {
    if (stop_ || CallerWasKilled())
      return {Code::kIo, "interrupted before the pending changes were committed; they may be lost"};
    if (!std::exchange(told, true)) {
      mu_.Unlock();
      AboutToBlock();
      mu_.Lock();
      continue;
    }
    changed_.WaitUntil(mu_, Clock::System().Steady() + kLook);
  }
  if (losses != losses_)
    return {Code::kIo, "the write lease was lost before the changes were committed; see the mount's log"};
  return {};
}

Status WriteLease::Sync() {
  Status s = Commit();
  MutexLock lock(mu_);
  if (counters_.lost == lost_told_) return s;
  lost_told_ = counters_.lost;
  return {Code::kIo, "acknowledged changes were lost with the write lease; see the mount's log"};
}

bool WriteLease::OpenElsewhere(InodeId inode) {
  MutexLock lock(mu_);
  return elsewhere_.contains(inode);
}

// ---- Data of closed files

bool WriteLease::TryDefer(InodeId inode, uint64_t version) {
  MutexLock lock(mu_);
  const SteadyTime now = Clock::System().Steady();
  // The files that were deferred under an earlier lease may still be being stored.
  if (phase_ != Phase::kHeld || wanted_ || now >= until_ || now < keeps_from_ ||
      content_ == Content::kStoring || PartitionOf(inode) != PartitionId(0) || elsewhere_.contains(inode))
    return false;
  content_ = Content::kKept;
  AddFile(inode, version);
  return true;
}

Status WriteLease::AwaitLease(InodeId inode) {
  Operation operation(*this, /*changes=*/false);
  MutexLock lock(mu_);
  Status s = operation.own() ? AwaitRoom(/*changes=*/true, /*first=*/true)
                             : Status(Code::kUnavailable, "the mount is shutting down");
  return IsKept(inode) ? s : Status();
}

void WriteLease::StoreContent() {
  const bool all = StoreKept(options_.store);
  MutexLock lock(mu_);
  if (!all) keeps_from_ = Clock::System().Steady() + kLongestPause;  // Stop deferring for a while.
  content_ = Content::kNone;
  changed_.NotifyAll();
}

// ---- Acquiring the lease

bool WriteLease::ShouldTake(SteadyTime now) {
  in_a_row_ = now - std::exchange(last_asked_, now) < kInARow ? in_a_row_ + 1 : 1;
  return in_a_row_ > options_.after_changes && now >= not_before_ && !stop_ && !finish_;
}

void WriteLease::Take() {
  phase_ = Phase::kTaking;
  for (const SteadyTime until = Clock::System().Steady() + kDrain;
       asking_ > 0 && Clock::System().Steady() < until;)
    changed_.WaitUntil(mu_, until);
  SteadyTime now = Clock::System().Steady();
  auto refused = [&](Duration pause) {
    mu_.AssertHeld();
    phase_ = Phase::kNone;
    not_before_ = now + pause;
    ++counters_.refused;
  };
  if (asking_ > 0) {
    refused(options_.retry);
    return changed_.NotifyAll();
  }
  mu_.Unlock();
  AboutToBlock();
  options_.before_taking();
  copyset_.leases().Clear();  // The leader drops this session's read leases before it decides.
  const SteadyTime sent = Clock::System().Steady();
  proto::TakeWriteLeaseRequest request;
  const auto taken = copyset_.Mutate<proto::TakeWriteLeaseResponse>(MetaCall::kTakeWriteLease, request);
  copyset_.leases().Clear();
  mu_.Lock();
  now = Clock::System().Steady();
  state_.Clear();
  ++generation_;
  if (taken) {
    ++counters_.taken;
    time_ = std::chrono::milliseconds(taken->lease_ms());
    until_ = sent + time_;
    now_ = std::max(now_, Timestamp{taken->now_ns()});
    options_.context.hash_seed = taken->hash_seed();
    elsewhere_.clear();
    for (const uint64_t inode : taken->open_inode_id()) elsewhere_.insert(InodeId(inode));
    state_.LearnUnused(options_.context.fs, PartitionId(0), taken->next_inode(), taken->next_object_id());
    taken_at_ = used_ = now;
    phase_ = Phase::kHeld;
  } else if (taken.error().code() == Code::kBusy) {
    refused(options_.retry);
  } else if (!IsRetryable(taken.error().code())) {
    refused(kImpossible);
  } else {
    // The lease may have been granted, so release it.
    phase_ = Phase::kReturning;
    until_ = {};
  }
  changed_.NotifyAll();
}

// ---- Sending mutations and releasing the lease

void WriteLease::Run() {
  MutexLock lock(mu_);
  while (!(finish_ && phase_ == Phase::kNone)) {
    SteadyTime wake = Clock::System().Steady() + std::chrono::hours(1);
    if (!Step(&wake)) changed_.WaitUntil(mu_, wake);
  }
}

bool WriteLease::Step(SteadyTime* wake) {
  const SteadyTime now = Clock::System().Steady();
  if (phase_ == Phase::kNone || phase_ == Phase::kTaking) return false;
  if (lost_) {
    if (own_ > 0) return false;
    if (!refused_) {
      Leave();
      return true;
    }
    // The lease is still held. Drop the cached records and release it.
    lost_ = false;
    state_.Clear();
    ++generation_;
    phase_ = Phase::kReturning;
  }
  const SteadyTime idle = used_ + options_.idle;
  if (phase_ == Phase::kHeld && (wanted_ || finish_ || now >= idle)) phase_ = Phase::kReturning;
  const bool leaves = phase_ == Phase::kReturning;
  if (leaves && content_ == Content::kKept) {
    content_ = Content::kStoring;
    store_.Schedule();
  }
  if (leaves && own_ == 0 && !Unfinished()) {
    Send(!state_.changed());
    return true;
  }
  const SteadyTime renew = until_ - time_ / 2, gathered = first_change_ + options_.gather;
  if (hurry_ || now >= renew ||
      (state_.changed() && (leaves || now >= gathered || state_.changed_bytes() > kFullBatch))) {
    Send(false);
    return true;
  }
  *wake = std::min(renew, leaves ? renew : idle);
  if (state_.changed()) *wake = std::min(*wake, gathered);
  return false;
}

// The records hold absolute values, so resending them is safe while no other mount writes.
void WriteLease::Send(bool release_lease) {
  const uint64_t last = made_;
  proto::WriteRecordsRequest request;
  request.set_records(std::string(state_.TakeChanges().encoded()));
  request.set_release_lease(release_lease);
  request.set_some_lost(std::exchange(refused_, false));
  hurry_ = false;
  for (;;) {
    mu_.Unlock();
    Status s = release_lease ? options_.before_giving_back() : Status();
    const SteadyTime sent = Clock::System().Steady();
    Result<proto::WriteRecordsResponse> written = Fail(s);
    if (s.ok() || !IsRetryable(s.code()))
      written = copyset_.Mutate<proto::WriteRecordsResponse>(MetaCall::kWriteRecords, request);
    mu_.Lock();
    if (written) {
      ++counters_.batches;
      committed_ = last;
      until_ = sent + time_;
      wanted_ |= written->wanted();
      if (release_lease) Leave();
      if (!release_lease) Trim();
      return changed_.NotifyAll();
    }
    const Code code = written.error().code();
    if (!IsRetryable(code) || stop_) {
      refused_ = !stop_ && code != Code::kStale && code != Code::kFenced && !request.records().empty();
      return Lose(written.error());
    }
    changed_.WaitUntil(mu_, Clock::System().Steady() + kLook);
  }
}

void WriteLease::Leave() {
  const SteadyTime now = Clock::System().Steady();
  if (wanted_) {
    ++counters_.wanted;
    pause_ = now - taken_at_ < kWantedSoon ? std::min(pause_ * 2, kLongestPause) : options_.pause;
    not_before_ = now + pause_;
  }
  ExposeKept();
  if (content_ == Content::kKept) content_ = Content::kNone;
  phase_ = Phase::kNone;
  wanted_ = hurry_ = lost_ = refused_ = false;
  in_a_row_ = 0;
  state_.Clear();
  ++generation_;
  copyset_.leases().Clear();
  changed_.NotifyAll();
}

void WriteLease::Lose(const Status& why) {
  if (lost_ || phase_ == Phase::kNone) return;
  lost_ = true;
  ++losses_;
  made_ > committed_ ? VoidKept() : ExposeKept();
  if (const uint64_t changes = made_ - committed_; changes > 0) {
    counters_.lost += changes;
    LogError("acknowledged changes were lost because they could not be committed under the write lease",
             {{"changes", changes}, {"error", why}});
  }
  committed_ = made_;
  until_ = {};
  changed_.NotifyAll();
}

// No batch is in flight, so dropped records can be read from the copyset again.
void WriteLease::Trim() {
  if (state_.size() <= options_.most_records || state_.changed()) return;
  const meta::Reader reader(state_, options_.context);
  const auto counters = reader.GetPartition(PartitionId(0));
  (void)state_.TakeMissing();
  state_.Clear();
  ++generation_;
  if (!counters || counters->next_inode == 0) return;
  state_.LearnUnused(options_.context.fs, PartitionId(0), counters->next_inode,
                     std::max<uint64_t>(counters->next_object_id, 1));
}

}  // namespace curvefs::client
