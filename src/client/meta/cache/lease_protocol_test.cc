// A simulation of both sides of the read lease protocol (LeaseTable and LeaseCache). It has ordered links
// with delays, drifting client clocks, slow threads, broken connections and leader changes. It checks that
// every cache hit, in a client or in its kernel (see client/fuse/kernel_attributes.h and
// client/fuse/kernel_names.h), matches the leader's state at that moment. A second test omits one protocol
// rule at a time, and expects the check to fail.
#include <gtest/gtest.h>

#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <random>
#include <set>
#include <string>

#include "client/meta/cache/lease_cache.h"
#include "common/base/format.h"
#include "server/metaserver/lease/lease_table.h"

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
  kDentryNotAwaited,  // A client acknowledges the recall of a name before its kernel has dropped the dentry.
  kDirectoryNotAwaited,       // A client acknowledges the recall of a directory before its dentries expire.
  kFullRecallNotAwaited,      // A client acknowledges the recall of all leases before its dentries expire.
  kCumulativeAcknowledgment,  // An acknowledgment also counts for the earlier recalls.
  kNotAdopted,                // The leader records no lease on a name that the session has modified.
  kReconnectNotAwaited,       // The leader ignores the dentries from a session's earlier connection.
};

constexpr FsId kFs{1};
constexpr int kInodes = 6, kDirs = 2, kNames = 3, kClients = 3;
constexpr double kDrift = 0.05;
constexpr Duration kLease = std::chrono::milliseconds(500);

class World {
 public:
  World(uint64_t seed, Broken broken) : random_(seed), broken_(broken) {
    for (int i = 1; i <= kClients; ++i) {
      clients_.push_back(std::make_unique<Client>(*this, i));
      Client& client = *clients_.back();
      AttributeWatcher watcher{.names_recalled =
                                   std::bind_front(&World::RecallDentries, this, std::ref(client))};
      if (broken_ != Broken::kKernelNotInvalidated)
        watcher.changed = std::bind_front(&Client::Forget, &client);
      client.cache->Watch(std::move(watcher));
    }
    StartTerm();
  }

  // Returns a description of the first stale read, or an empty string.
  std::string Run(int steps) {
    for (int i = 0; i < steps && wrong_.empty(); ++i) Step();
    return wrong_;
  }
  uint64_t hits() const { return hits_; }
  uint64_t dentry_hits() const { return dentry_hits_; }
  uint64_t recalls() const { return recalls_; }

 private:
  using Time = int64_t;  // True time in nanoseconds.

  // An inode's attributes (name 0), or a dentry in a directory.
  struct Key {
    uint64_t inode = 0, name = 0;
    friend auto operator<=>(const Key&, const Key&) = default;
    LeaseTable::Item item() const { return {kFs, InodeId(inode), name}; }
    uint8_t part() const { return name != 0 ? LeaseTable::kNames : LeaseTable::kAttributes; }
    std::string text() const { return std::to_string(name); }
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
    std::map<Key, Cached> kernel;
    // When each dentry expires at the latest. Like fuse::KernelNames, this outlasts an invalidation.
    std::map<Key, SteadyTime> dentry_expiry;
    // The names that this client is mutating. Its kernel holds the locks of their directories.
    std::set<Key> mutating;
    // Work for the thread that invalidates dentries.
    struct Invalidation {
      Time due = 0;
      std::vector<Key> names;
      std::function<void()> done;
    };
    std::deque<Invalidation> invalidation_queue;
    std::map<uint64_t, uint64_t> invalidated_at;
    uint64_t invalidations = 0, all_invalidated_at = 0;

    void Forget(std::span<const InodeId> inodes) {
      ++invalidations;
      if (inodes.empty()) {
        all_invalidated_at = invalidations;
        std::erase_if(kernel, [](const auto& cached) { return cached.first.name == 0; });
      }
      for (const InodeId inode : inodes) {
        invalidated_at[inode.value] = invalidations;
        kernel.erase({inode.value});
      }
    }
    // Replies to a kernel request that began after `begun` invalidations.
    void Reply(uint64_t begun, const meta::Inode& inode) {
      if (all_invalidated_at > begun || invalidated_at[inode.id.value] > begun) return;
      if (const Duration hold = cache->RemainingTtl(inode); hold > Duration())
        kernel[{inode.id.value}] = {inode.length, clock.Steady() + hold};
    }
    // Replies to a lookup by the kernel, which caches only positive dentries.
    void ReplyName(const Key& key, InodeId inode) {
      const Duration hold = cache->RemainingNameTtl(InodeId(key.inode), key.text(), inode);
      if (!inode || hold <= Duration()) return;
      kernel[key] = {inode.value, clock.Steady() + hold};
      dentry_expiry[key] = std::max(dentry_expiry[key], kernel[key].until);
    }
    bool HoldsDirectoryLock(const Key& key) const {
      return key.name != 0 && std::ranges::find(mutating, key.inode, &Key::inode) != mutating.end();
    }
  };

  // A system call that modifies `key`. With a `source`, it renames that name to `key`. The call returns when
  // the last message or event that refers to it is gone.
  struct Mutation {
    Mutation(Client& caller, Key modified, std::optional<Key> renamed)
        : client(caller), key(modified), source(renamed), keys{modified} {
      if (key.name == 0) return;
      if (source) {
        keys.push_back(*source);
        client.dentry_expiry[key] = std::max(client.dentry_expiry[key], client.dentry_expiry[*source]);
      }
      client.mutating.insert(keys.begin(), keys.end());
    }
    ~Mutation() {
      if (key.name == 0) return;
      for (const Key& name : keys) client.mutating.erase(name);
      if (!applied) return;
      client.kernel.erase(key);
      // The kernel moves a dentry together with its timeout.
      if (auto moved = source ? client.kernel.extract(*source) : decltype(client.kernel)::node_type())
        client.kernel[key] = moved.mapped();
    }

    Client& client;
    const Key key;
    const std::optional<Key> source;
    std::vector<Key> keys;
    std::optional<LeaseCache::MutationGuard> guard;
    bool applied = false;
  };

  int Pick(int n) { return static_cast<int>(random_() % static_cast<uint64_t>(n)); }
  void At(Time time, std::function<void()> f) { events_.emplace(time, std::move(f)); }
  SteadyTime LeaderClock() const { return SteadyTime(Duration(now_)); }

  // The bounds are low, so that entire listings and all leases of a session are recalled too.
  void StartTerm() {
    ++term_;
    changing_ = 0;
    delegated_.clear();
    table_ = std::make_unique<LeaseTable>(
        std::bind_front(&World::SendRecall, this),
        LeaseTable::Bounds{.items_per_session = static_cast<size_t>(6 + Pick(8)),
                           .items = 100,
                           .names_per_listing = static_cast<size_t>(2 + Pick(kNames))});
    table_->Start((term_ << 24) + 1);
  }

  void SendRecall(uint64_t session, uint64_t number, const LeaseTable::Recalled& recalled) {
    if (broken_ == Broken::kNoRecall) return;
    proto::LeaseRecall message = RecallFor(session);
    message.set_number(number);
    message.set_all(recalled.all);
    for (const InodeId inode : recalled.attributes) message.add_inode_id(inode.value);
    for (const InodeId dir : recalled.directories) message.add_dir_inode_id(dir.value);
    for (const auto& [dir, name] : recalled.names) {
      proto::LeaseName* changing = message.add_changing_name();
      changing->set_dir_inode_id(dir.value);
      changing->set_name(name);
    }
    Push(session, message);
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
      const auto acknowledge = [this, &client, number = message.number(), term] {
        if (number != 0) Acknowledge(client, number, term);
      };
      if (client.cache->RecallNames(message, acknowledge)) acknowledge();
    });
  }

  void Acknowledge(Client& client, uint64_t number, uint64_t term) {
    Deliver(client, &client.last_up, [this, &client, number, term] {
      if (term != term_) return;
      const uint64_t earlier =
          broken_ == Broken::kCumulativeAcknowledgment ? std::min<uint64_t>(number, 20) : 0;
      for (uint64_t n = number - earlier; n <= number; ++n) table_->AcknowledgeRecall(client.session, n);
    });
  }

  // Follows fuse::KernelNames::Recall. Single names are invalidated later. Any other recall of cached
  // dentries is never acknowledged.
  bool RecallDentries(Client& client, const NameRecall& recall, std::function<void()> done) {
    std::vector<Key> names;
    for (const auto& [key, expiry] : client.dentry_expiry) {
      if (expiry <= client.clock.Steady()) continue;
      const InodeId dir(key.inode);
      if (recall.all && broken_ != Broken::kFullRecallNotAwaited) return false;
      if (std::ranges::count(recall.directories, dir) > 0 && broken_ != Broken::kDirectoryNotAwaited)
        return false;
      if (std::ranges::count(recall.names, std::pair(dir, key.text())) > 0) names.push_back(key);
    }
    if (names.empty()) return true;
    const Time due = now_ + Pick(Pick(10) == 0 ? 800'000'000 : 1'000'000);
    client.invalidation_queue.push_back({due, std::move(names), std::move(done)});
    return broken_ == Broken::kDentryNotAwaited;
  }

  // An invalidation needs the lock of the directory.
  void InvalidateDentries(Client& client) {
    for (auto& queue = client.invalidation_queue; !queue.empty() && queue.front().due <= now_;
         queue.pop_front()) {
      for (auto& names = queue.front().names; !names.empty(); names.pop_back()) {
        if (client.HoldsDirectoryLock(names.back())) return;
        client.kernel.erase(names.back());
      }
      queue.front().done();
    }
  }

  uint64_t& Value(const Key& key) { return state_[key]; }

  void Check(Client& client, const Key& key, uint64_t answered) {
    ++hits_;
    if (answered == Value(key) || !wrong_.empty()) return;
    wrong_ = fmt::format("client {} returned {} for {}/{}, but the value is {} at time {}", client.session,
                         answered, key.inode, key.name, Value(key), now_);
  }

  // ---- Reads

  void CheckKernel(Client& client, const Key& key) {
    const auto cached = client.kernel.find(key);
    if (cached == client.kernel.end() || cached->second.until <= client.clock.Steady()) return;
    if (client.mutating.contains(key)) return;  // The kernel updates the dentry when the call returns.
    dentry_hits_ += key.name != 0;
    Check(client, key, cached->second.value);
  }

  void Read(Client& client, const Key& key) {
    CheckKernel(client, key);
    if (key.name == 0) {
      if (const auto content = client.cache->FindExtents(InodeId(key.inode), 1, 2))
        Check(client, key, content->records.front().len);
      if (const auto cached = client.cache->Inode(InodeId(key.inode))) {
        client.Reply(client.invalidations, *cached);
        return Check(client, key, cached->length);
      }
    } else if (const auto cached = client.cache->Lookup(InodeId(key.inode), key.text())) {
      client.ReplyName(key, cached->inode);
      return Check(client, key, cached->inode.value);
    }
    Fetch(client, key, key.part());
  }

  void List(Client& client, uint64_t dir) {
    const auto page = client.cache->PageAfter(InodeId(dir), 0);
    if (!page) return Fetch(client, {dir}, LeaseTable::kNames);
    for (Key key{dir, 1}; key.name <= kNames; ++key.name) {
      const auto entry = std::ranges::find(page->entries, key.text(), &meta::DirEntry::name);
      const InodeId inode = entry == page->entries.end() ? InodeId() : entry->dentry.inode;
      client.ReplyName(key, inode);
      Check(client, key, inode.value);
    }
  }

  LeaseCache::Facts FactsOf(const Key& key, uint8_t part) {
    const InodeId inode(key.inode);
    if (key.name != 0) return {.names = {{inode, key.text(), InodeId(Value(key))}}};
    if (part == LeaseTable::kAttributes) {
      const LeaseCache::Extents extents{.begin = 0, .end = 4, .records = {{.len = Value(key)}}};
      return {.inodes = {{.id = inode, .length = Value(key)}},
              .extents = {{inode, std::make_shared<LeaseCache::Extents>(extents)}}};
    }
    const auto page = std::make_shared<LeaseCache::Page>(LeaseCache::Page{.last = true});
    for (Key name{key.inode, 1}; name.name <= kNames; ++name.name) {
      if (Value(name) == 0) continue;
      page->entries.emplace_back().name = name.text();
      page->entries.back().dentry.inode = InodeId(Value(name));
    }
    return {.pages = {{inode, page}}};
  }

  // Follows metaserver::ReadLeaseManager::Grant.
  proto::ResponseHeader Grant(Client& client, const Key& key, uint8_t part) {
    if (broken_ == Broken::kReconnectNotAwaited && client.last_connection != client.connection)
      table_->RemoveSession(client.session);
    const uint64_t epoch = table_->Touch(client.session, client.connection);
    if (epoch == 0) return {};
    client.last_connection = client.connection;
    proto::ResponseHeader header;
    if (!table_->Grant(client.session, key.item(), part) && broken_ != Broken::kGrantDuringMutation)
      header.add_busy_inode_id(key.inode);
    const Duration left = kLease / 2 + Duration(Pick(static_cast<int>(kLease.count() / 2)));
    if (!table_->Extend(client.session, LeaderClock() + left)) return {};
    promised_ = std::max(promised_, now_ + left.count());
    const double share = broken_ == Broken::kLongLease ? 3 : (1 - kDrift) / (1 + kDrift);
    header.set_lease_epoch(epoch);
    header.set_lease_us(static_cast<uint32_t>(static_cast<double>(left.count()) * share / 1'000));
    return header;
  }

  void Fetch(Client& client, const Key& key, uint8_t part) {
    const uint64_t begun = client.invalidations;
    LeaseCache::Ticket ticket = client.cache->Begin();
    if (broken_ == Broken::kStaleReplies) ticket.sequence = ~uint64_t{0};
    const LeaseCache::Attempt attempt = client.cache->BeginAttempt(term_ % 2);
    Deliver(client, &client.last_up, [this, &client, key, part, begun, ticket, attempt, term = term_] {
      if (term != term_ || delegated_.contains(key.inode)) return;
      const auto finish = [&client, key, begun, ticket, attempt, facts = FactsOf(key, part),
                           header = Grant(client, key, part)] {
        client.cache->Insert(ticket, attempt, header, facts);
        for (const meta::Inode& inode : facts.inodes) client.Reply(begun, inode);
        for (const LeaseCache::Name& name : facts.names) client.ReplyName(key, name.inode);
      };
      // The calling thread wakes up after a delay.
      Deliver(client, &client.last_down,
              [this, finish] { At(now_ + Pick(Pick(10) == 0 ? 50'000'000 : 50'000), finish); });
    });
  }

  // ---- Mutations

  void Mutate(Client& client, const Key& key) {
    std::optional<Key> source;
    if (key.name != 0 && Pick(2) == 0) source = RandomName();
    if (client.HoldsDirectoryLock(key) || (source && (source == key || client.HoldsDirectoryLock(*source))))
      return;
    const auto mutation = std::make_shared<Mutation>(client, key, source);
    if (broken_ != Broken::kOwnNotMarked)
      mutation->guard.emplace(*client.cache,
                              std::vector{InodeId(key.inode), InodeId(source.value_or(key).inode)});
    Deliver(client, &client.last_up, [this, mutation, term = term_] {
      if (term == term_) Evaluate(mutation);
    });
  }

  // Returns true if the mutation must wait for a recall. In that case `retry` runs afterwards.
  bool AwaitRecall(uint64_t session, const LeaseTable::Changes& changes, std::function<void()> retry) {
    const uint64_t recall = table_->Recall(session, changes, LeaderClock());
    if (recall == 0) return false;
    const bool wait = broken_ != Broken::kNoRecall && broken_ != Broken::kNoWait;
    recalls_ += wait;
    table_->OnRecallDone(recall, [this, wait, retry = std::move(retry), term = term_] {
      if (wait && term == term_) retry();
    });
    return wait;
  }

  // Runs `apply` after a delay, in the order of the proposals.
  void Propose(const LeaseTable::Parts& parts, std::function<void()> apply) {
    if (broken_ != Broken::kGrantDuringMutation) table_->BeginMutation(parts);
    ++changing_;
    applied_ = std::max(applied_ + 1, now_ + 100'000 + Pick(2'000'000));
    At(applied_, [this, parts, apply = std::move(apply), term = term_] {
      if (term != term_) return;
      --changing_;
      if (broken_ != Broken::kGrantDuringMutation) table_->EndMutation(parts);
      apply();
    });
  }

  void Evaluate(const std::shared_ptr<Mutation>& mutation) {
    const uint64_t session = mutation->client.session;
    LeaseTable::Changes changes;
    for (const Key& key : mutation->keys) {
      if (delegated_.contains(key.inode)) return;
      changes.parts[key.item()] = key.part();
      if (key.name != 0) changes.names[key.item()] = key.text();
    }
    if (AwaitRecall(session, changes, [this, mutation] { Evaluate(mutation); })) return;
    Propose(changes.parts, [this, mutation] { Apply(mutation); });
    if (broken_ == Broken::kNotAdopted) return;
    for (const auto& [item, name] : changes.names) table_->Adopt(session, item);
  }

  void Apply(const std::shared_ptr<Mutation>& mutation) {
    const Key& key = mutation->key;
    if (mutation->source) {
      Value(key) = std::exchange(Value(*mutation->source), 0);
    } else {
      Value(key) = key.name != 0 && Pick(5) == 0 ? 0 : ++last_value_;
    }
    mutation->applied = true;
    Client& client = mutation->client;
    if (table_->HasSession(client.session)) SendUpdate(client.session, mutation->keys);
    Deliver(client, &client.last_down, [this, mutation] { At(now_ + Pick(1'000'000), [mutation] {}); });
  }

  // Follows metaserver::ReadLeaseManager::SendUpdate.
  void SendUpdate(uint64_t session, const std::vector<Key>& keys) {
    proto::LeaseRecall message = RecallFor(session);
    for (const Key& key : keys) {
      if (key.name == 0 && table_->Grant(session, key.item(), LeaseTable::kAttributes)) {
        message.add_inode()->set_inode_id(key.inode);
        message.mutable_inode(0)->set_length(Value(key));
      } else if (key.name == 0) {
        message.add_inode_id(key.inode);
      } else if (table_->HeldParts(session, key.item()) != 0) {
        proto::LeaseName* name = message.add_name();
        name->set_dir_inode_id(key.inode);
        name->set_name(key.text());
        name->set_inode_id(Value(key));
      } else if (broken_ == Broken::kNotAdopted) {
        message.add_dir_inode_id(key.inode);  // Only the moved dentry can then be stale.
      }
    }
    Push(session, message);
  }

  // Another mount acquires a delegation, modifies everything in the directory, and returns the delegation.
  // The leader serves no request for the directory in the meantime.
  void Delegate(uint64_t dir) {
    const LeaseTable::Changes changes{
        .parts = {{Key{dir}.item(), LeaseTable::kAttributes | LeaseTable::kNames | LeaseTable::kCovered}}};
    if (delegated_.contains(dir) || AwaitRecall(0, changes, [this, dir] { Delegate(dir); })) return;
    delegated_.insert(dir);
    Propose(changes.parts, [this, dir] {
      for (Key key{dir}; key.name <= kNames; ++key.name) Value(key) = ++last_value_;
      delegated_.erase(dir);
    });
  }

  // ---- Random steps

  void Break(Client& client) {
    ++client.connection;
    client.last_up = client.last_down = now_;
    if (broken_ != Broken::kSilentBreak) client.cache->OnDisconnect(term_ % 2);
  }

  uint64_t RandomDirectory() { return static_cast<uint64_t>(1 + Pick(kDirs)); }
  Key RandomName() { return {.inode = RandomDirectory(), .name = static_cast<uint64_t>(1 + Pick(kNames))}; }
  Key RandomKey() {
    return Pick(2) == 0 ? Key{.inode = static_cast<uint64_t>(1 + Pick(kInodes))} : RandomName();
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
    InvalidateDentries(client);
    const int what = Pick(1'000);
    if (what < 800) {
      Read(client, RandomKey());
    } else if (what < 880) {
      List(client, RandomDirectory());
    } else if (what < 988) {
      Mutate(client, RandomKey());
    } else if (what < 990) {
      Delegate(RandomDirectory());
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
  uint64_t term_ = 0, last_value_ = 100, hits_ = 0, dentry_hits_ = 0, recalls_ = 0;
  int changing_ = 0;
  std::vector<std::unique_ptr<Client>> clients_;  // Destroyed last, because pending events refer to them.
  std::map<Key, uint64_t> state_;
  std::set<uint64_t> delegated_;
  std::unique_ptr<LeaseTable> table_;
  std::multimap<Time, std::function<void()>> events_;
  std::string wrong_;
};

TEST(LeaseProtocol, CachedReadsAreNeverStale) {
  uint64_t hits = 0, dentry_hits = 0, recalls = 0;
  for (uint64_t seed = 1; seed <= 300; ++seed) {
    World world(seed, Broken::kNothing);
    ASSERT_EQ(world.Run(3'000), "") << "seed " << seed;
    hits += world.hits();
    dentry_hits += world.dentry_hits();
    recalls += world.recalls();
  }
  EXPECT_GT(hits, 100'000u);
  EXPECT_GT(dentry_hits, 10'000u);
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
                                         Broken::kDentryNotAwaited, Broken::kDirectoryNotAwaited,
                                         Broken::kFullRecallNotAwaited, Broken::kCumulativeAcknowledgment,
                                         Broken::kNotAdopted, Broken::kReconnectNotAwaited));

}  // namespace
}  // namespace curvefs::client
