#include "server/mds/election/election.h"

#include <utility>

#include "common/base/log.h"

namespace curvefs::mds {
namespace {

constexpr Duration kObserveRetryDelay = std::chrono::seconds(1);

}  // namespace

Election::Election(Loop& loop, Coordinator& coordinator, ElectionOptions options, Events events)
    : loop_(loop),
      coordinator_(coordinator),
      options_(std::move(options)),
      events_(std::move(events)),
      rules_(options_) {
  CURVEFS_CHECK(options_.Check().ok());
}

Election::~Election() = default;

void Election::Start() {
  if (!observing_) Observe();
  Run(rules_.Start(now()));
}

void Election::Resign(Duration timeout, std::function<void()> done) {
  const LeaseId lease = rules_.lease();
  Effects effects = rules_.Resign(now());
  std::erase_if(effects, [](const Effect& e) { return e.kind == Effect::Kind::kRevoke; });
  Run(std::move(effects));
  if (!lease) return loop_.Post(std::move(done));
  coordinator_.Revoke(lease, timeout, [done = std::move(done)](const auto&) { done(); });
}

std::string Election::leader() const {
  if (leads()) return options_.name;
  const Entry* oldest = nullptr;
  for (const auto& [key, entry] : candidates_) {
    if (oldest == nullptr || entry.created < oldest->created) oldest = &entry;
  }
  return oldest == nullptr ? "" : oldest->value;
}

// Logs why this MDS cannot become a candidate, unless the reason is the same as last time.
void Election::LogCampaignError(const Status& s) {
  const std::string text = s.ok() ? "" : s.ToString();
  if (std::exchange(last_error_, text) == text || s.ok()) return;
  LogWarning("failed to join the MDS election; retrying", {{"mds", options_.name}, {"error", s}});
}

void Election::Run(Effects effects) {
  for (const Effect& effect : effects) RunOne(effect);
  AwaitTick();
}

void Election::RunOne(const Effect& e) {
  using Kind = Effect::Kind;
  const uint64_t round = e.round;
  switch (e.kind) {
    case Kind::kGrant:
      coordinator_.Grant(options_.lease_time, e.timeout, alive_.Guard([=, this](const Result<LeaseId>& r) {
        LogCampaignError(StatusOnly(r));
        Run(rules_.OnLeaseGranted(now(), round, r));
      }));
      break;
    case Kind::kPutKey:
      PutKey(e);
      break;
    case Kind::kList:
      coordinator_.List(KeyRange::Prefix(options_.prefix), 0, 0, e.timeout,
                        alive_.Guard([=, this](const Result<Listing>& r) {
                          Run(rules_.OnCandidatesListed(now(), round, r));
                        }));
      break;
    case Kind::kWatchPredecessor:
      predecessor_watch_ = coordinator_.StartWatch(
          KeyRange::Key(e.key), e.revision, alive_.Guard([=, this](const Result<std::vector<Event>>& events) {
            bool ended = !events;  // The watch failed, so list the keys again.
            for (size_t i = 0; events && i < events->size(); ++i) ended |= (*events)[i].deleted;
            if (!ended) return;
            predecessor_watch_.reset();
            Run(rules_.OnPredecessorGone(now(), round));
          }));
      break;
    case Kind::kReadOwnKey:
      coordinator_.Get(rules_.own_key(), e.timeout,
                       alive_.Guard([=, this](const Result<std::optional<Entry>>& r) {
                         Run(rules_.OnOwnKeyRead(now(), round, r));
                       }));
      break;
    case Kind::kKeepAlive:
      coordinator_.KeepAlive(e.lease, e.timeout,
                             alive_.Guard([=, this, sent_at = now()](const Result<Duration>& r) {
                               Run(rules_.OnLeaseRenewed(now(), round, sent_at, r));
                             }));
      break;
    case Kind::kRevoke:
      predecessor_watch_.reset();
      coordinator_.Revoke(e.lease, e.timeout, [](const auto&) {});
      break;
    case Kind::kLead:
      LogInfo("became the MDS leader", {{"mds", options_.name}, {"epoch", rules_.epoch()}});
      events_.lead(rules_.epoch());
      break;
    case Kind::kStop:
      LogWarning("lost MDS leadership", {{"mds", options_.name}, {"reason", e.reason}});
      events_.stop(e.reason);
      break;
  }
}

void Election::PutKey(const Effect& e) {
  Transaction put{{{rules_.own_key(), Condition::Of::kCreated, 0}},
                  {{rules_.own_key(), options_.name, e.lease}}};
  coordinator_.Commit(std::move(put), e.timeout, alive_.Guard([=, this](const Result<CommitResult>& outcome) {
    Result<Revision> created = 0;
    if (!outcome) {
      created = Fail(outcome.error());
    } else if (!outcome->succeeded) {
      created = Fail(Code::kExists, "the election key for this lease already exists");
    } else {
      created = outcome->revision;
    }
    Run(rules_.OnKeyCreated(now(), e.round, created));
  }));
}

void Election::AwaitTick() {
  const auto next_tick = rules_.next_tick();
  if (!next_tick || (ticks_at_ && *ticks_at_ <= *next_tick && *ticks_at_ > now())) return;
  ticks_at_ = *next_tick;
  loop_.After(std::max(*next_tick - now(), Duration::zero()), alive_.Guard([this, at = *next_tick] {
    if (ticks_at_ == at) ticks_at_.reset();
    Run(rules_.Tick(now()));
  }));
}

// Lists the candidates and then watches them.
void Election::Observe() {
  observing_ = true;
  observer_.reset();
  coordinator_.List(KeyRange::Prefix(options_.prefix), 0, 0, options_.get_timeout,
                    alive_.Guard([this](const Result<Listing>& listing) {
                      if (!listing)
                        return loop_.After(kObserveRetryDelay, alive_.Guard([this] { Observe(); }));
                      candidates_.clear();
                      for (const Entry& entry : listing->entries) candidates_[entry.key] = entry;
                      observer_ = coordinator_.StartWatch(
                          KeyRange::Prefix(options_.prefix), listing->revision + 1,
                          alive_.Guard([this](const Result<std::vector<Event>>& events) {
                            if (!events) return loop_.Post(alive_.Guard([this] { Observe(); }));
                            for (const Event& event : *events) {
                              if (!event.deleted) {
                                candidates_[event.entry.key] = event.entry;
                                continue;
                              }
                              candidates_.erase(event.entry.key);
                              if (event.entry.key == rules_.own_key())
                                Run(rules_.OnOwnKeyDeleted(now(), event.entry.changed));
                            }
                          }));
                    }));
}

}  // namespace curvefs::mds
