// Tests the Coordinator contract on the in-memory store and on real etcd servers.
#include "server/mds/etcd/coordinator.h"

#include <gtest/gtest.h>

#include <csignal>
#include <filesystem>
#include <optional>

#include "server/mds/etcd/etcd_coordinator.h"
#include "test/support/certificates.h"
#include "test/support/etcd/etcd_cluster.h"
#include "test/support/etcd/memory_store.h"
#include "test/support/pumped_loop.h"

namespace curvefs::mds {
namespace {

using namespace std::chrono_literals;

// The store under test, with its loop.
class Subject {
 public:
  virtual ~Subject() = default;
  virtual std::unique_ptr<Coordinator> Connect() = 0;
  virtual bool RunUntil(const std::function<bool()>& condition, Duration timeout) = 0;
  virtual void Compact(Revision revision) = 0;
  virtual Loop& loop() = 0;
};

class InMemory final : public Subject {
 public:
  std::unique_ptr<Coordinator> Connect() override { return store_.Connect("client"); }
  bool RunUntil(const std::function<bool()>& condition, Duration timeout) override {
    for (const SteadyTime end = loop_.Steady() + timeout; !condition();) {
      if (loop_.Steady() >= end) return false;
      loop_.Advance(1ms);
    }
    return true;
  }
  void Compact(Revision revision) override { store_.Compact(revision); }
  Loop& loop() override { return loop_; }

 private:
  ManualLoop loop_;
  MemoryStore store_{loop_};
};

class OnEtcd final : public Subject {
 public:
  explicit OnEtcd(size_t members) : etcd_({.members = members}) { EXPECT_TRUE(etcd_.StartAll().ok()); }
  std::unique_ptr<Coordinator> Connect() override {
    return *ConnectEtcd(loop_, {.endpoints = etcd_.endpoints(), .attempt = 1s});
  }
  bool RunUntil(const std::function<bool()>& condition, Duration timeout) override {
    return loop_.RunUntil(condition, timeout);
  }
  void Compact(Revision revision) override { EXPECT_TRUE(etcd_.Compact(revision).ok()); }
  Loop& loop() override { return loop_; }
  test::EtcdCluster& etcd() { return etcd_; }

 private:
  test::PumpedLoop loop_;
  test::EtcdCluster etcd_;
};

constexpr Duration kCallTimeout = 10s;

// Makes an asynchronous call and waits for its result.
template <typename T>
Result<T> Wait(Subject& subject, const std::function<void(Coordinator::Done<T>)>& call,
               Duration timeout = kCallTimeout + 5s) {
  auto result = std::make_shared<std::optional<Result<T>>>();
  call([result](Result<T> r) {
    EXPECT_FALSE(result->has_value()) << "called back twice";
    *result = std::move(r);
  });
  EXPECT_FALSE(result->has_value()) << "called back from within the call";
  if (!subject.RunUntil([&] { return result->has_value(); }, timeout))
    return Fail(Code::kInterrupted, "the callback never ran");
  return std::move(**result);
}

class Client {
 public:
  explicit Client(Subject& subject) : subject_(subject), coordinator_(subject.Connect()) {}
  Coordinator& operator*() { return *coordinator_; }

  Result<CommitResult> Commit(Transaction t, Duration timeout = kCallTimeout) {
    return Wait<CommitResult>(subject_, [&](auto done) { coordinator_->Commit(t, timeout, done); });
  }
  Revision Put(const std::string& key, const std::string& value, LeaseId lease = {}) {
    auto succeeded = Commit({.changes = {{key, value, lease}}});
    EXPECT_TRUE(succeeded && succeeded->succeeded);
    return succeeded ? succeeded->revision : 0;
  }
  Revision Delete(const std::string& key) { return Commit({.changes = {{key, std::nullopt, {}}}})->revision; }
  Result<std::optional<Entry>> Get(const std::string& key) {
    return Wait<std::optional<Entry>>(subject_,
                                      [&](auto done) { coordinator_->Get(key, kCallTimeout, done); });
  }
  std::string Value(const std::string& key) {
    auto entry = Get(key);
    return !entry ? "(" + entry.error().ToString() + ")" : !*entry ? "(none)" : (*entry)->value;
  }
  Result<Listing> List(const std::string& prefix, size_t count = 0, Revision at = 0) {
    return Wait<Listing>(subject_, [&](auto done) {
      coordinator_->List(KeyRange::Prefix(prefix), count, at, kCallTimeout, done);
    });
  }
  LeaseId Grant(Duration time) {
    auto lease = Wait<LeaseId>(subject_, [&](auto done) { coordinator_->Grant(time, kCallTimeout, done); });
    EXPECT_TRUE(lease.has_value());
    return lease.value_or(LeaseId());
  }
  Result<Duration> KeepAlive(LeaseId lease) {
    return Wait<Duration>(subject_, [&](auto done) { coordinator_->KeepAlive(lease, kCallTimeout, done); });
  }
  Status Revoke(LeaseId lease) {
    auto done =
        Wait<std::monostate>(subject_, [&](auto cb) { coordinator_->Revoke(lease, kCallTimeout, cb); });
    return StatusOnly(done);
  }
  void Close() { coordinator_.reset(); }

 private:
  Subject& subject_;
  std::unique_ptr<Coordinator> coordinator_;
};

class CoordinatorContract : public testing::TestWithParam<const char*> {
 protected:
  void SetUp() override {
    if (GetParam() == std::string("memory")) {
      subject_ = std::make_unique<InMemory>();
    } else {
      CURVEFS_NEEDS_ETCD();
      subject_ = std::make_unique<OnEtcd>(1);
    }
  }
  std::unique_ptr<Subject> subject_;
};

TEST_P(CoordinatorContract, KeysAndRevisions) {
  Client client(*subject_);
  EXPECT_EQ(client.Value("a/1"), "(none)");
  const Revision first = client.Put("a/1", "x");
  const Revision second = client.Put("a/1", std::string("y\0z", 3));
  EXPECT_EQ(second, first + 1);
  auto entry = client.Get("a/1");
  ASSERT_TRUE(entry && *entry);
  EXPECT_EQ((*entry)->value, std::string("y\0z", 3));
  EXPECT_EQ((*entry)->created, first);
  EXPECT_EQ((*entry)->changed, second);
  EXPECT_FALSE((*entry)->lease);
  client.Delete("a/1");
  EXPECT_EQ(client.Value("a/1"), "(none)");
  const Revision again = client.Put("a/1", "z");
  EXPECT_EQ((*client.Get("a/1"))->created, again) << "a new creation revision";
}

TEST_P(CoordinatorContract, ListsByPages) {
  Client client(*subject_);
  for (const char* key : {"p/3", "p/1", "p/2", "o/9", "q"}) client.Put(key, key);
  auto all = client.List("p/");
  ASSERT_TRUE(all.has_value());
  ASSERT_EQ(all->entries.size(), 3u);
  EXPECT_FALSE(all->more);
  EXPECT_EQ(all->entries[0].key, "p/1");
  EXPECT_EQ(all->entries[2].value, "p/3");
  auto page = client.List("p/", 2);
  EXPECT_EQ(page->entries.size(), 2u);
  EXPECT_TRUE(page->more);
  // The next page is read at the revision of the first.
  client.Put("p/3", "changed");
  client.Put("p/4", "new");
  auto rest = Wait<Listing>(
      *subject_, [&](auto done) { (*client).List({"p/2\0x", "p0"}, 0, page->revision, kCallTimeout, done); });
  ASSERT_TRUE(rest.has_value());
  ASSERT_EQ(rest->entries.size(), 2u) << "the range starts at p/2, because the literal ends at its NUL";
  EXPECT_EQ(rest->entries[1].value, "p/3");
}

TEST_P(CoordinatorContract, TransactionsHoldTheirConditions) {
  Client client(*subject_);
  const Revision created = client.Put("k", "1");
  const Revision changed = client.Put("k", "2");
  using Of = Condition::Of;
  auto attempt = [&](Condition condition, const char* value) {
    auto succeeded = client.Commit({{condition}, {{"k", value, {}}, {"other", value, {}}}});
    return succeeded && succeeded->succeeded;
  };
  EXPECT_FALSE(attempt({"k", Of::kCreated, 0}, "bad"));
  EXPECT_FALSE(attempt({"k", Of::kChanged, created}, "bad"));
  EXPECT_FALSE(attempt({"none", Of::kCreated, created}, "bad"));
  EXPECT_EQ(client.Value("k"), "2");
  EXPECT_EQ(client.Value("other"), "(none)");
  EXPECT_TRUE(attempt({"k", Of::kChanged, changed}, "3"));
  EXPECT_TRUE(attempt({"k", Of::kCreated, created}, "4"));
  EXPECT_TRUE(attempt({"none", Of::kCreated, 0}, "5"));
  EXPECT_EQ(client.Value("k"), "5");
  EXPECT_EQ((*client.Get("other"))->changed, (*client.Get("k"))->changed) << "a transaction has one revision";
  // All conditions must hold.
  EXPECT_FALSE(
      client.Commit({{{"none", Of::kCreated, 0}, {"k", Of::kCreated, 0}}, {{"k", "6", {}}}})->succeeded);
}

TEST_P(CoordinatorContract, LeasesEndWithTheirKeys) {
  Client client(*subject_);
  const LeaseId short_lease = client.Grant(2s), long_lease = client.Grant(600s);
  client.Put("a", "1", short_lease);
  client.Put("b", "2", long_lease);
  EXPECT_EQ((*client.Get("a"))->lease, short_lease);
  EXPECT_TRUE(subject_->RunUntil([] { return false; }, 1ms) == false);
  ASSERT_TRUE(client.KeepAlive(short_lease).has_value());
  EXPECT_EQ(client.Value("a"), "1");
  const SteadyTime renewed_at = subject_->loop().clock().Steady();
  while (client.Value("a") == "1" && subject_->loop().clock().Steady() < renewed_at + 20s) {
    subject_->RunUntil([] { return false; }, 50ms);
  }
  EXPECT_GE(subject_->loop().clock().Steady() - renewed_at, 1500ms);
  EXPECT_EQ(client.Value("a"), "(none)");
  auto renewed = client.KeepAlive(short_lease);
  ASSERT_FALSE(renewed.has_value());
  EXPECT_EQ(renewed.error().code(), Code::kNotFound);
  EXPECT_EQ(client.Value("b"), "2");
  EXPECT_TRUE(client.Revoke(long_lease).ok());
  EXPECT_EQ(client.Value("b"), "(none)");
  EXPECT_EQ(client.Revoke(long_lease).code(), Code::kNotFound);
  auto put = client.Commit({.changes = {{"c", "3", long_lease}}});
  ASSERT_FALSE(put.has_value());
  EXPECT_EQ(put.error().code(), Code::kNotFound);
  EXPECT_EQ(client.Value("c"), "(none)");
}

TEST_P(CoordinatorContract, PutReplacesTheLeaseOfAKey) {
  Client client(*subject_);
  const LeaseId one = client.Grant(600s), two = client.Grant(600s);
  client.Put("a", "1", one);
  client.Put("a", "2", two);
  client.Put("b", "1", one);
  client.Put("b", "2");
  EXPECT_TRUE(client.Revoke(one).ok());
  EXPECT_EQ(client.Value("a"), "2");
  EXPECT_EQ(client.Value("b"), "2");
  EXPECT_TRUE(client.Revoke(two).ok());
  EXPECT_EQ(client.Value("a"), "(none)");
}

TEST_P(CoordinatorContract, WatchDeliversAllEventsInOrder) {
  Client client(*subject_), other(*subject_);
  client.Put("w/0", "before");
  const Revision from = client.Put("w/1", "a");
  std::vector<Event> seen;
  auto watch = (*client).StartWatch(KeyRange::Prefix("w/"), from, [&](Result<std::vector<Event>> events) {
    ASSERT_TRUE(events.has_value());
    seen.insert(seen.end(), events->begin(), events->end());
  });
  other.Put("v", "not this");
  ASSERT_TRUE(other.Commit({.changes = {{"w/2", "b", {}}, {"w/1", std::nullopt, {}}}}).has_value());
  const LeaseId lease = other.Grant(600s);
  other.Put("w/3", "c", lease);
  EXPECT_TRUE(other.Revoke(lease).ok());
  ASSERT_TRUE(subject_->RunUntil([&] { return seen.size() >= 5; }, kCallTimeout)) << seen.size();
  EXPECT_EQ(seen[0].entry.value, "a");
  EXPECT_EQ(seen[0].entry.changed, from);
  const bool put_first = !seen[1].deleted;  // Events of one transaction have no defined order.
  EXPECT_EQ(seen[put_first ? 1 : 2].entry.value, "b");
  EXPECT_TRUE(seen[put_first ? 2 : 1].deleted);
  EXPECT_EQ(seen[put_first ? 2 : 1].entry.key, "w/1");
  EXPECT_EQ(seen[3].entry.key, "w/3");
  EXPECT_TRUE(seen[4].deleted) << "the key is deleted with its lease";
  watch.reset();
  other.Put("w/4", "d");
  subject_->RunUntil([] { return false; }, 100ms);
  EXPECT_EQ(seen.size(), 5u);
}

TEST_P(CoordinatorContract, WatchCanBeDestroyedInItsCallback) {
  Client client(*subject_);
  std::unique_ptr<Watch> watch;
  int calls = 0;
  watch = (*client).StartWatch(KeyRange::Key("k"), client.Put("x", "1") + 1, [&](auto) {
    ++calls;
    watch.reset();
  });
  client.Put("k", "1");
  ASSERT_TRUE(subject_->RunUntil([&] { return calls == 1; }, kCallTimeout));
  client.Put("k", "2");
  subject_->RunUntil([] { return false; }, 50ms);
  EXPECT_EQ(calls, 1);
}

TEST_P(CoordinatorContract, CompactedRevisionIsStale) {
  Client client(*subject_);
  const Revision first = client.Put("k", "1");
  client.Put("k", "2");
  const Revision last = client.Put("k", "3");
  subject_->Compact(last);
  auto old = client.List("k", 0, first);
  ASSERT_FALSE(old.has_value());
  EXPECT_EQ(old.error().code(), Code::kStale);
  std::optional<Code> end;
  auto watch = (*client).StartWatch(KeyRange::Key("k"), first, [&](Result<std::vector<Event>> events) {
    ASSERT_FALSE(events.has_value());
    end = events.error().code();
  });
  ASSERT_TRUE(subject_->RunUntil([&] { return end.has_value(); }, kCallTimeout));
  EXPECT_EQ(*end, Code::kStale);
}

TEST_P(CoordinatorContract, NoCallbacksAfterDestruction) {
  Client client(*subject_);
  const Revision now = client.Put("k", "1");
  auto gone = subject_->Connect();
  bool called = false;
  gone->Get("k", kCallTimeout, [&](auto) { called = true; });
  gone->Commit({.changes = {{"k", "2", {}}}}, kCallTimeout, [&](auto) { called = true; });
  gone->Grant(5s, kCallTimeout, [&](auto) { called = true; });
  auto watch = gone->StartWatch(KeyRange::Key("k"), now, [&](auto) { called = true; });
  watch.reset();
  gone.reset();
  subject_->RunUntil([] { return false; }, 100ms);
  EXPECT_FALSE(called);
}

TEST_P(CoordinatorContract, RejectsOversizedTransactions) {
  Client client(*subject_);
  Transaction large{.changes = {}};
  for (size_t i = 0; i < 2 * kMaxTransactionChanges; ++i)
    large.changes.push_back({std::to_string(i), "x", {}});
  auto succeeded = client.Commit(large);
  EXPECT_FALSE(succeeded.has_value());
  large.changes.resize(kMaxTransactionChanges);
  large.changes[0].value = std::string(kMaxTransactionBytes - 1000, 'x');
  succeeded = client.Commit(large);
  EXPECT_TRUE(succeeded && succeeded->succeeded);
  EXPECT_FALSE(client.Commit({.changes = {{"k", "1", {}}, {"k", "2", {}}}}).has_value()) << "duplicate key";
}

INSTANTIATE_TEST_SUITE_P(All, CoordinatorContract, testing::Values("memory", "etcd"),
                         [](const auto& info) { return std::string(info.param); });

// ---- Only on etcd: member failures and TLS

TEST(EtcdCoordinator, FailsOverToAnotherMember) {
  CURVEFS_NEEDS_ETCD();
  OnEtcd subject(3);
  Client client(subject), writer(subject);
  const Revision from = client.Put("w/0", "0");
  std::vector<std::string> seen;
  auto watch = (*client).StartWatch(KeyRange::Prefix("w/"), from, [&](Result<std::vector<Event>> events) {
    for (const Event& event : *events) seen.push_back(event.entry.value);
  });
  int number = 0;
  for (size_t member = 0; member < 3; ++member) {
    subject.etcd().Kill(member);
    // Commits may time out during the failover, so retry each write until it is acknowledged.
    const std::string value = std::to_string(++number);
    bool written = false;
    for (int i = 0; i < 40 && !written; ++i) {
      auto succeeded = writer.Commit({.changes = {{"w/" + value, value, {}}}}, 1s);
      written = succeeded && succeeded->succeeded;
      EXPECT_TRUE(succeeded || succeeded.error().code() == Code::kTimedOut) << succeeded.error().ToString();
    }
    EXPECT_TRUE(written);
    EXPECT_EQ(client.Value("w/" + value), value);
    ASSERT_TRUE(subject.RunUntil([&] { return !seen.empty() && seen.back() == value; }, 20s));
    subject.etcd().Start(member);
    ASSERT_TRUE(subject.etcd().AwaitLeader().ok());
  }
}

TEST(EtcdCoordinator, DistinguishesFailedReadsFromUnknownWrites) {
  CURVEFS_NEEDS_ETCD();
  OnEtcd subject(1);
  Client client(subject);
  client.Put("k", "1");
  subject.etcd().Kill(0);
  auto get = Wait<std::optional<Entry>>(subject, [&](auto done) { (*client).Get("k", 1s, done); });
  ASSERT_FALSE(get.has_value());
  EXPECT_EQ(get.error().code(), Code::kUnavailable);
  auto put = Wait<CommitResult>(
      subject, [&](auto done) { (*client).Commit({.changes = {{"k", "2", {}}}}, 1s, done); });
  ASSERT_FALSE(put.has_value());
  EXPECT_EQ(put.error().code(), Code::kTimedOut);
  subject.etcd().Start(0);
  ASSERT_TRUE(subject.etcd().AwaitLeader().ok());
  EXPECT_EQ(client.Value("k"), "1");
}

// A member stopped by SIGSTOP keeps its connections open but does not reply.
TEST(EtcdCoordinator, ReadFailsOverFromUnresponsiveMember) {
  CURVEFS_NEEDS_ETCD();
  OnEtcd subject(3);
  Client client(subject);
  client.Put("k", "1");
  subject.etcd().Signal(0, SIGSTOP);
  EXPECT_EQ(client.Value("k"), "1");
  subject.etcd().Signal(0, SIGCONT);
}

TEST(EtcdCoordinator, SupportsMutualTls) {
  CURVEFS_NEEDS_ETCD();
  std::string dir = testing::TempDir() + "/etcd-tls-XXXXXX";
  ASSERT_NE(::mkdtemp(dir.data()), nullptr);
  test::Authority authority(dir, "ours"), strangers(dir, "strangers");
  const net::TlsFiles files = authority.Issue("127.0.0.1");
  test::EtcdCluster etcd({.members = 1, .tls = files});
  ASSERT_TRUE(etcd.StartAll().ok());
  test::PumpedLoop loop;
  auto read_with = [&](net::TlsFiles tls) {
    auto coordinator = *ConnectEtcd(loop, {.endpoints = etcd.endpoints(), .tls = std::move(tls)});
    std::optional<Status> status;
    coordinator->Get("k", 2s, [&](Result<std::optional<Entry>> r) { status = StatusOnly(r); });
    EXPECT_TRUE(loop.RunUntil([&] { return status.has_value(); }, 10s));
    return status.value_or(Status(Code::kInterrupted));
  };
  EXPECT_TRUE(read_with(authority.Issue("client")).ok());
  EXPECT_FALSE(read_with({}).ok()) << "the client does not use TLS";
  EXPECT_FALSE(read_with({.ca = files.ca}).ok()) << "the client has no certificate";
  net::TlsFiles stranger = strangers.Issue("client");
  EXPECT_FALSE(read_with(stranger).ok()) << "the client does not trust the server";
  stranger.ca = files.ca;
  EXPECT_FALSE(read_with(stranger).ok()) << "the server does not trust the client";
  EXPECT_EQ(ConnectEtcd(loop, {.endpoints = {"x:1"}, .tls = {.ca = "/nowhere"}}).error().code(),
            Code::kInvalid);
  EXPECT_EQ(ConnectEtcd(loop, {}).error().code(), Code::kInvalid);
  std::filesystem::remove_all(dir);
}

}  // namespace
}  // namespace curvefs::mds
