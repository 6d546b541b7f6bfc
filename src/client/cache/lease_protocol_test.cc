// A simulation of both sides of the read lease protocol (LeaseTable and LeaseCache). It has ordered links
// with delays, drifting client clocks, slow threads, broken connections and leader changes. It checks that
// every cache hit, in a client or in its kernel (see fuse/kernel_attributes.h), matches the leader's state at
// that moment. A second test omits one protocol rule at a time, and expects the check to fail.
#include <gtest/gtest.h>

#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <random>
#include <string>

#include "base/format.h"
#include "client/cache/lease_cache.h"
#include "metaserver/lease/lease_table.h"

namespace curvefs::client {
namespace {

using metaserver::LeaseTable;

enum class Broken {
  kNothing,
  kNoRecall,              // A mutation recalls no leases.
  kNoWait,                // A mutation recalls leases, but does not wait for the acknowledgments.
  kGrantDuringMutation,   // The leader grants a lease on state that is being mutated.
  kLongLease,             // Clients use a lease for longer than the leader assumes.
  kStaleReplies,          // A reply is cached despite invalidations since its request.
  kSilentBreak,           // A client does not notice a lost connection.
  kOwnNotMarked,          // A client serves cached state that it is mutating.
  kKernelNotInvalidated,  // A client does not invalidate its kernel's attributes.
  kDentryNotAwaited,      // A mutation does not wait for dentries that a kernel has cached.
};

constexpr FsId kFs{1};
constexpr int kInodes = 6, kDirs = 2, kNames = 3, kClients = 3;
constexpr uint64_t kDentry = 1'000;  // A pseudo name that stands for the inode's own dentry.
constexpr double kDrift = 0.05;
constexpr Duration kLease = std::chrono::milliseconds(500);

class World {
 public:
  World(uint64_t seed, Broken broken) : random_(seed), broken_(broken) {
    for (int i = 1; i <= kClients; ++i) {
      clients_.push_back(std::make_unique<Client>(*this, i));
      if (broken_ == Broken::kKernelNotInvalidated) continue;
      clients_.back()->cache->Watch(
          {.changed = [&c = *clients_.back()](std::span<const InodeId> gone) { c.Forget(gone); },
           .dentries_recalled = [&c = *clients_.back()](
                                    std::span<const InodeId> dirs) { return c.RemainingDentryTtl(dirs); }});
    }
    StartTerm();
  }

  // Returns a description of the first stale read, or an empty string.
  std::string Run(int steps) {
    for (int i = 0; i < steps && wrong_.empty(); ++i) Step();
    return wrong_;
  }
  uint64_t hits() const { return hits_; }
  uint64_t recalls() const { return recalls_; }

 private:
  using Time = int64_t;  // True time in nanoseconds.

  // An inode's attributes (name 0), or a dentry in a directory.
  struct Key {
    uint64_t inode = 0, name = 0;
    friend auto operator<=>(const Key&, const Key&) = default;
    uint8_t part() const { return name != 0 ? LeaseTable::kNames : LeaseTable::kAttributes; }
    uint8_t held() const { return name != 0 ? uint8_t{LeaseTable::kNames} : kItself; }
    static constexpr uint8_t kItself = LeaseTable::kAttributes | LeaseTable::kDentry;
  };

  class DriftingClock final : public Clock {
   public:
    DriftingClock(const World& world, double rate) : world_(world), rate_(rate) {}
    Timestamp Wall() const override { return {}; }
    SteadyTime Steady() const override {
      return SteadyTime(Duration(static_cast<int64_t>(static_cast<double>(world_.now_) * rate_)));
    }

   private:
    const World& world_;
    const double rate_;
  };

  struct Client {
    Client(World& world, int n)
        : session(static_cast<uint64_t>(n)),
          clock(world, 1 + kDrift * (n - 2)),
          cache(std::make_unique<LeaseCache>(clock)) {}
    const uint64_t session;
    const DriftingClock clock;
    std::unique_ptr<LeaseCache> cache;
    uint64_t connection = 1, last_connection = 0;
    Time last_up = 0, last_down = 0;  // The last delivery time in each direction, which preserves order.

    // A value that the client's kernel has cached.
    struct Cached {
      uint64_t value = 0;
      SteadyTime until{};
    };
    std::map<uint64_t, Cached> kernel;
    // Cached dentries of directories. They cannot be invalidated, and only expire.
    std::map<uint64_t, Cached> places;
    std::map<uint64_t, uint64_t> invalidated_at;
    uint64_t invalidations = 0, all_invalidated_at = 0;

    void Forget(std::span<const InodeId> inodes) {
      ++invalidations;
      if (inodes.empty()) {
        all_invalidated_at = invalidations;
        kernel.clear();
      }
      for (const InodeId inode : inodes) {
        invalidated_at[inode.value] = invalidations;
        kernel.erase(inode.value);
      }
    }
    // Replies to a kernel request that began after `begun` invalidations.
    void Reply(uint64_t begun, const meta::Inode& inode) {
      if (all_invalidated_at > begun || invalidated_at[inode.id.value] > begun) return;
      if (const Duration hold = cache->RemainingTtl(inode); hold > Duration()) {
        kernel[inode.id.value] = {inode.length, clock.Steady() + hold};
        places[inode.id.value] = {inode.uid, clock.Steady() + hold};
      }
    }
    Duration RemainingDentryTtl(std::span<const InodeId> dirs) const {
      SteadyTime last{};
      for (const auto& [dir, cached] : places) {
        if (dirs.empty() || std::ranges::find(dirs, InodeId(dir)) != dirs.end())
          last = std::max(last, cached.until);
      }
      return std::max(last - clock.Steady(), Duration());
    }
  };

  int Pick(int n) { return static_cast<int>(random_() % static_cast<uint64_t>(n)); }
  void At(Time time, std::function<void()> f) { events_.emplace(time, std::move(f)); }
  SteadyTime LeaderClock() const { return SteadyTime(Duration(now_)); }

  void StartTerm() {
    ++term_;
    changing_ = 0;
    table_ = std::make_unique<LeaseTable>(
        [this](uint64_t session, uint64_t number, const LeaseTable::Parts& gone, bool all) {
          if (broken_ == Broken::kNoRecall) return;
          proto::LeaseRecall message = RecallFor(session);
          message.set_number(number);
          message.set_all(all);
          for (const auto& [item, parts] : gone) {
            if ((parts & (LeaseTable::kAttributes | LeaseTable::kDentry)) != 0)
              message.add_inode_id(item.inode.value);
            if ((parts & LeaseTable::kNames) != 0) message.add_dir_inode_id(item.inode.value);
            if ((parts & LeaseTable::kDentry) == 0) message.add_unmoved_inode_id(item.inode.value);
          }
          Push(session, message);
        },
        LeaseTable::Bounds{.items_per_session = 10, .items = 100});
    table_->Start((term_ << 24) + 1);
  }

  proto::LeaseRecall RecallFor(uint64_t session) {
    proto::LeaseRecall message;
    message.set_session_id(session);
    message.set_lease_epoch(table_->EpochOf(session));
    return message;
  }

  // Delivers a message in order, after a delay. It is lost if the connection breaks first.
  void Deliver(Client& client, Time* last, std::function<void()> f) {
    *last = std::max(*last, now_ + 20'000 + Pick(Pick(20) == 0 ? 40'000'000 : 300'000));
    At(*last, [&client, connection = client.connection, f = std::move(f)] {
      if (client.connection == connection) f();
    });
  }

  void Push(uint64_t session, const proto::LeaseRecall& message) {
    Client& client = *clients_[session - 1];
    if (client.last_connection != client.connection)
      return;  // The leader pushes on the connection of the last request.
    Deliver(client, &client.last_down, [this, &client, message, term = term_] {
      client.cache->ApplyRecall(message);
      if (message.number() == 0) return;
      // The kernel's timeout runs on the client's clock, which may be slow.
      const Duration places =
          broken_ == Broken::kDentryNotAwaited ? Duration() : client.cache->RemainingDentryTtl(message);
      const Duration at_most(static_cast<int64_t>(static_cast<double>(places.count()) / (1 - kDrift)));
      Deliver(client, &client.last_up, [this, &client, number = message.number(), at_most, term] {
        const SteadyTime until = at_most > Duration() ? LeaderClock() + at_most : SteadyTime();
        if (term == term_) table_->AcknowledgeRecall(client.session, number, until);
      });
    });
  }

  uint64_t& Value(const Key& key) { return state_[key]; }

  void Check(Client& client, const Key& key, uint64_t answered) {
    ++hits_;
    if (answered == Value(key) || !wrong_.empty()) return;
    wrong_ = fmt::format("client {} returned {} for {}/{}, but the value is {} at time {}", client.session,
                         answered, key.inode, key.name, Value(key), now_);
  }

  void Read(Client& client, const Key& key) {
    const std::string name = std::to_string(key.name);
    const uint64_t begun = client.invalidations;
    if (key.name == 0) {
      if (auto cached = client.places.find(key.inode);
          cached != client.places.end() && client.clock.Steady() < cached->second.until)
        Check(client, {key.inode, kDentry}, cached->second.value);
      if (auto cached = client.kernel.find(key.inode);
          cached != client.kernel.end() && client.clock.Steady() < cached->second.until)
        Check(client, key, cached->second.value);
      if (const auto content = client.cache->FindExtents(InodeId(key.inode), 1, 2))
        Check(client, key, content->records.front().len);
      if (auto kept = client.cache->Inode(InodeId(key.inode))) {
        client.Reply(begun, *kept);
        return Check(client, key, kept->length);
      }
    } else if (auto kept = client.cache->Lookup(InodeId(key.inode), name)) {
      return Check(client, key, kept->inode.value);
    }
    LeaseCache::Ticket ticket = client.cache->Begin();
    if (broken_ == Broken::kStaleReplies) ticket.sequence = ~uint64_t{0};
    const LeaseCache::Attempt attempt = client.cache->BeginAttempt(term_ % 2);
    Deliver(client, &client.last_up, [this, &client, key, name, begun, ticket, attempt, term = term_] {
      if (term != term_) return;
      LeaseCache::Facts answer;
      if (key.name == 0) {
        answer.inodes.push_back({.id = InodeId(key.inode),
                                 .uid = static_cast<uint32_t>(Value({key.inode, kDentry})),
                                 .length = Value(key)});
        answer.extents = std::make_shared<LeaseCache::Extents>(
            LeaseCache::Extents{.begin = 0, .end = 4, .records = {{.len = Value(key)}}});
        answer.extents_of = InodeId(key.inode);
      } else {
        answer.names.push_back({InodeId(key.inode), name, InodeId(Value(key))});
      }
      proto::ResponseHeader header;
      const uint64_t epoch = table_->Touch(client.session, client.connection);
      client.last_connection = client.connection;
      if (epoch != 0) {
        const Duration left = kLease / 2 + Duration(Pick(static_cast<int>(kLease.count() / 2)));
        if (!table_->Grant(client.session, {kFs, InodeId(key.inode)}, key.held()) &&
            broken_ != Broken::kGrantDuringMutation)
          header.add_busy_inode_id(key.inode);
        table_->Extend(client.session, LeaderClock() + left);
        promised_ = std::max(promised_, now_ + left.count());
        const double share = broken_ == Broken::kLongLease ? 3 : (1 - kDrift) / (1 + kDrift);
        header.set_lease_epoch(epoch);
        header.set_lease_us(static_cast<uint32_t>(static_cast<double>(left.count()) * share / 1'000));
      }
      Deliver(client, &client.last_down, [this, &client, begun, ticket, attempt, header, answer] {
        // The calling thread wakes up after a delay.
        At(now_ + Pick(Pick(10) == 0 ? 50'000'000 : 50'000),
           [&client, begun, ticket, attempt, header, answer] {
             client.cache->Insert(ticket, attempt, header, answer);
             for (const meta::Inode& inode : answer.inodes) client.Reply(begun, inode);
           });
      });
    });
  }

  void Mutate(Client& client, const Key& key) {
    auto changing = std::make_shared<std::optional<LeaseCache::MutationGuard>>();
    if (broken_ != Broken::kOwnNotMarked)
      changing->emplace(*client.cache, std::initializer_list<InodeId>{InodeId(key.inode)});
    Deliver(client, &client.last_up, [this, &client, key, changing, term = term_] {
      if (term == term_) Evaluate(client, key, changing);
    });
  }

  void Evaluate(Client& client, const Key& key,
                std::shared_ptr<std::optional<LeaseCache::MutationGuard>> changing) {
    // A third of the attribute mutations also move the inode.
    const bool moves = key.name == 0 && (last_value_ + key.inode) % 3 == 0;
    const auto part = static_cast<uint8_t>(key.part() | (moves ? LeaseTable::kDentry : 0));
    const LeaseTable::Parts parts{{{kFs, InodeId(key.inode)}, part}};
    const uint64_t recall = table_->Recall(client.session, parts, LeaderClock());
    const bool wait = broken_ != Broken::kNoRecall && broken_ != Broken::kNoWait;
    if (recall != 0 && !wait) {
      table_->OnRecallDone(recall, [] {});
    } else if (recall != 0) {
      ++recalls_;
      return table_->OnRecallDone(recall, [this, &client, key, changing, term = term_] {
        if (term == term_) Evaluate(client, key, changing);
      });
    }
    if (broken_ != Broken::kGrantDuringMutation) table_->BeginMutation(parts);
    ++changing_;
    applied_ = std::max(applied_ + 1, now_ + 100'000 + Pick(2'000'000));
    At(applied_, [this, &client, key, parts, moves, changing, term = term_] {
      if (term != term_) return;
      --changing_;
      Value(key) = key.name != 0 && Pick(3) == 0 ? 0 : ++last_value_;
      if (moves) {
        Value({key.inode, kDentry}) = last_value_;
        client.places.erase(key.inode);  // The client's kernel updates its own dentry.
      }
      if (broken_ != Broken::kGrantDuringMutation) table_->EndMutation(parts);
      const LeaseTable::Item item{kFs, InodeId(key.inode)};
      if (table_->HasSession(client.session)) {
        proto::LeaseRecall message = RecallFor(client.session);
        if (key.name == 0) {
          if (table_->Grant(client.session, item, Key::kItself)) {
            message.add_inode()->set_inode_id(key.inode);
            message.mutable_inode(0)->set_length(Value(key));
            message.mutable_inode(0)->set_uid(static_cast<uint32_t>(Value({key.inode, kDentry})));
          } else {
            message.add_inode_id(key.inode);
          }
        } else if ((table_->HeldParts(client.session, item) & LeaseTable::kNames) != 0) {
          proto::LeaseName* name = message.add_name();
          name->set_dir_inode_id(key.inode);
          name->set_name(std::to_string(key.name));
          name->set_inode_id(Value(key));
        }
        Push(client.session, message);
      }
      Deliver(client, &client.last_down,
              [this, changing] { At(now_ + Pick(1'000'000), [changing] { changing->reset(); }); });
    });
  }

  void Break(Client& client) {
    ++client.connection;
    client.last_up = client.last_down = now_;
    if (broken_ != Broken::kSilentBreak) client.cache->OnDisconnect(term_ % 2);
  }

  Key RandomKey() {
    if (Pick(2) == 0) return {.inode = static_cast<uint64_t>(1 + Pick(kInodes)), .name = 0};
    return {.inode = static_cast<uint64_t>(1 + Pick(kDirs)), .name = static_cast<uint64_t>(1 + Pick(kNames))};
  }

  void Step() {
    now_ += Pick(Pick(50) == 0 ? 700'000'000 : 400'000);
    while (!events_.empty() && events_.begin()->first <= now_) {
      const Time now = std::exchange(now_, events_.begin()->first);
      const auto f = std::move(events_.begin()->second);
      events_.erase(events_.begin());
      f();
      now_ = now;
    }
    if (Pick(5) == 0) table_->Tick(LeaderClock());
    Client& client = *clients_[static_cast<size_t>(Pick(kClients))];
    const int what = Pick(1'000);
    if (what < 850) {
      Read(client, RandomKey());
    } else if (what < 990) {
      Mutate(client, RandomKey());
    } else if (what < 997) {
      Break(client);
    } else if (now_ > promised_ && changing_ == 0) {
      table_->Clear();
      StartTerm();
    }
  }

  std::mt19937_64 random_;
  const Broken broken_;
  Time now_ = 1'000'000'000, promised_ = 0, applied_ = 0;
  uint64_t term_ = 0, last_value_ = 100, hits_ = 0, recalls_ = 0;
  int changing_ = 0;
  std::vector<std::unique_ptr<Client>> clients_;  // Destroyed last, because pending events refer to them.
  std::map<Key, uint64_t> state_;
  std::unique_ptr<LeaseTable> table_;
  std::multimap<Time, std::function<void()>> events_;
  std::string wrong_;
};

TEST(LeaseProtocol, CachedReadsAreNeverStale) {
  uint64_t hits = 0, recalls = 0;
  for (uint64_t seed = 1; seed <= 300; ++seed) {
    World world(seed, Broken::kNothing);
    ASSERT_EQ(world.Run(3'000), "") << "seed " << seed;
    hits += world.hits();
    recalls += world.recalls();
  }
  EXPECT_GT(hits, 100'000u);
  EXPECT_GT(recalls, 1'000u);
}

class LeaseProtocolSabotage : public testing::TestWithParam<Broken> {};
TEST_P(LeaseProtocolSabotage, DetectsOmittedRule) {
  for (uint64_t seed = 1; seed <= 300; ++seed) {
    if (World world(seed, GetParam()); !world.Run(3'000).empty()) return;
  }
  FAIL() << "no stale read was detected although a rule was omitted";
}
INSTANTIATE_TEST_SUITE_P(EachRule, LeaseProtocolSabotage,
                         testing::Values(Broken::kNoRecall, Broken::kNoWait, Broken::kGrantDuringMutation,
                                         Broken::kLongLease, Broken::kStaleReplies, Broken::kSilentBreak,
                                         Broken::kOwnNotMarked, Broken::kKernelNotInvalidated,
                                         Broken::kDentryNotAwaited));

}  // namespace
}  // namespace curvefs::client
