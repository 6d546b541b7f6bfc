// Tests CopysetClient against servers with scripted replies.
#include "client/meta/net/copyset_client.h"

#include <gtest/gtest.h>

#include <atomic>
#include <functional>
#include <map>
#include <thread>

#include "client/meta/net/fake_metaserver_test.h"
#include "client/meta/request_context.h"
#include "common/base/blocking.h"

namespace curvefs::client {
namespace {

using namespace std::chrono_literals;
using proto::MetaCall;

std::unique_ptr<CopysetClient> OpenClient(std::vector<net::Address> servers, Duration timeout = {}) {
  CopysetClientOptions options;
  options.servers = std::move(servers);
  options.copyset = 7;
  options.fs = FsId(1);
  options.owner = "test";
  options.attempt_limit = 300ms;
  options.timeout = timeout;
  auto client = CopysetClient::Open(std::move(options));
  EXPECT_TRUE(client) << client.error().ToString();
  return *std::move(client);
}

Result<proto::CreateResponse> Create(CopysetClient& client) {
  return client.Mutate<proto::CreateResponse>(MetaCall::kCreate, proto::CreateRequest());
}

TEST(CopysetClient, NumbersAndAcknowledgesMutations) {
  FakeServer server;
  auto client = OpenClient({server.address()});
  for (int i = 0; i < 3; ++i) ASSERT_TRUE(Create(*client));
  const auto seen = server.Requests();
  ASSERT_EQ(seen.size(), 3u);
  for (uint64_t i = 0; i < 3; ++i) {
    EXPECT_EQ(seen[i].header.copyset_id(), 7u);
    EXPECT_EQ(seen[i].header.session_id(), 1u);
    EXPECT_EQ(seen[i].header.sequence(), i + 1);
    EXPECT_EQ(seen[i].header.acknowledged(), i + 1);  // Acknowledges all lower numbers.
  }
}

// Otherwise the FUSE reader would read no other request during the call.
TEST(CopysetClient, CallsBlockingHookBeforeWaiting) {
  FakeServer server;
  auto client = OpenClient({server.address()});
  int hook_calls = 0;
  BlockingHook hook([&] { ++hook_calls; });
  ASSERT_TRUE(Create(*client));
  EXPECT_GE(hook_calls, 1);
}

TEST(CopysetClient, RetriesWithSameSequenceNumber) {
  FakeServer server;
  auto client = OpenClient({server.address()});
  // No reply, a lost leadership and an overloaded server, then success.
  server.Script({"", FakeServer::Failure(Code::kTimedOut), FakeServer::Failure(Code::kUnavailable)});
  ASSERT_TRUE(Create(*client));
  const auto seen = server.Requests();
  ASSERT_EQ(seen.size(), 4u);
  for (const RecordedCall& s : seen) EXPECT_EQ(s.header.sequence(), 1u);
}

TEST(CopysetClient, AbandonedCallEndsAfterOneUnansweredAttempt) {
  FakeServer server;
  auto client = OpenClient({server.address()});
  server.Script(std::deque<std::string>(100, ""));
  const std::atomic<bool> gone = true;
  const RequestContext caller(0, &gone);
  EXPECT_FALSE(Create(*client));
  EXPECT_LE(server.Requests().size(), 1u);
}

TEST(CopysetClient, RequestDoesNotWaitForASecondTimeout) {
  FakeServer server;
  auto client = OpenClient({server.address()}, 2s);
  server.Script(std::deque<std::string>(100, ""));
  const RequestContext caller(0);
  EXPECT_FALSE(Create(*client));
  const size_t attempts = server.Requests().size();
  EXPECT_FALSE(Create(*client));
  EXPECT_LE(server.Requests().size(), attempts + 3);
}

TEST(CopysetClient, FollowsHintToUnknownServer) {
  FakeServer leader, follower;
  auto client = OpenClient({follower.address()});
  follower.Script({FakeServer::Failure(Code::kNotLeader, leader.address().ToString())});
  ASSERT_TRUE(Create(*client));
  EXPECT_EQ(follower.Requests().size(), 1u);
  ASSERT_EQ(leader.Requests().size(), 1u);
  ASSERT_TRUE(Create(*client));  // The client remembers the leader.
  EXPECT_EQ(leader.Requests().size(), 2u);
}

TEST(CopysetClient, ClosesSessionOnNewLeader) {
  FakeServer former, leader;
  auto client = OpenClient({former.address()});
  former.RedirectCloses(leader);
  client.reset();
  EXPECT_EQ(leader.closed_sessions(), 1u);
}

TEST(CopysetClient, CloseOutlastsSilentFormerLeader) {
  FakeServer former, leader;
  const auto client = OpenClient({former.address(), leader.address()});
  former.Hang();
  client->Close(1min, /*abandoned=*/false);
  EXPECT_GE(leader.closed_sessions(), 1u);
}

TEST(CopysetClient, DoesNotRetryOperationError) {
  FakeServer server;
  auto client = OpenClient({server.address()});
  server.Script({FakeServer::Failure(Code::kExists)});
  auto made = Create(*client);
  ASSERT_FALSE(made);
  EXPECT_EQ(made.error().code(), Code::kExists);
  EXPECT_EQ(server.Requests().size(), 1u);
}

TEST(CopysetClient, ReplacesExpiredSession) {
  FakeServer server;
  auto client = OpenClient({server.address()});
  server.Script({FakeServer::Failure(Code::kFenced)});
  ASSERT_TRUE(Create(*client));
  const auto seen = server.Requests();
  ASSERT_EQ(seen.size(), 2u);
  EXPECT_EQ(seen[1].header.session_id(), 2u);
  EXPECT_EQ(seen[1].header.sequence(), 1u);
}

// The unanswered attempt may have been applied before the session expired, so a retry could apply it twice.
TEST(CopysetClient, DoesNotRetryUnknownOutcomeInNewSession) {
  FakeServer server;
  auto client = OpenClient({server.address()});
  server.Script({FakeServer::Failure(Code::kTimedOut), FakeServer::Failure(Code::kFenced)});
  auto made = Create(*client);
  ASSERT_FALSE(made);
  EXPECT_EQ(made.error().code(), Code::kIo);
  EXPECT_EQ(server.Requests().size(), 2u);
  ASSERT_TRUE(Create(*client));  // The client remains usable.
  EXPECT_EQ(server.sessions(), 2u);
}

TEST(CopysetClient, WithdrawsUnansweredAttemptBeforeRerouting) {
  FakeServer server;
  auto client = OpenClient({server.address()});
  const auto withdrawn = [&](Code answer) {
    server.Script({FakeServer::Failure(Code::kTimedOut), FakeServer::Failure(Code::kWrongPartition),
                   FakeServer::Failure(answer)});
    const auto made = Create(*client);
    const auto seen = server.Requests();
    EXPECT_TRUE(seen.back().header.withdraw());
    EXPECT_EQ(seen.back().header.sequence(), seen[seen.size() - 2].header.sequence());
    return made ? Code::kOk : made.error().code();
  };
  EXPECT_EQ(withdrawn(Code::kWouldBlock), Code::kWrongPartition);
  EXPECT_EQ(withdrawn(Code::kExists), Code::kExists) << "that was the outcome of the first attempt";
  EXPECT_EQ(withdrawn(Code::kWrongPartition), Code::kIo);
  EXPECT_EQ(withdrawn(Code::kFenced), Code::kIo);
}

TEST(CopysetClient, FailsAfterTimeout) {
  FakeServer server;
  auto client = OpenClient({server.address()}, 200ms);
  server.Script(std::deque<std::string>(1000, FakeServer::Failure(Code::kNotLeader)));
  auto made = Create(*client);
  ASSERT_FALSE(made);
  EXPECT_EQ(made.error().code(), Code::kUnavailable);  // The mutation was not applied.
}

TEST(CopysetClient, OnlyCallsWithTheDefaultTimeoutGiveUpOnARecall) {
  FakeServer server;
  auto client = OpenClient({server.address()});
  proto::CreateResponse blocked;
  blocked.mutable_header()->set_status(proto::UNAVAILABLE);
  blocked.mutable_header()->set_recall_wait_us(10'000'000);
  server.Script(std::deque<std::string>(10, blocked.SerializeAsString()));
  const RequestContext caller(0);
  EXPECT_EQ(StatusOnly(Create(*client)).code(), Code::kUnavailable);
  EXPECT_EQ(server.Requests().size(), 3u);
  EXPECT_FALSE(Create(*client));
  EXPECT_EQ(server.Requests().size(), 4u) << "one request waits only once";
  EXPECT_TRUE(client->Mutate<proto::CreateResponse>(MetaCall::kCreate, proto::CreateRequest(), 1h));
}

TEST(CopysetClient, StopFailsWaitingCalls) {
  FakeServer server;
  auto client = OpenClient({server.address()});
  server.Script(std::deque<std::string>(100'000, FakeServer::Failure(Code::kNotLeader)));
  Result<proto::CreateResponse> made = Fail(Code::kOk);
  std::thread waiting([&] { made = Create(*client); });
  while (server.Requests().size() < 3) std::this_thread::yield();
  client->Stop();
  waiting.join();
  ASSERT_FALSE(made);
  EXPECT_EQ(made.error().code(), Code::kUnavailable);
}

TEST(CopysetClient, OpenFailsWhenNoServerListens) {
  CopysetClientOptions options;
  options.servers = {{"127.0.0.1", 1}};
  options.copyset = 7;
  options.open_timeout = 200ms;
  auto client = CopysetClient::Open(options);
  ASSERT_FALSE(client);
  EXPECT_EQ(client.error().code(), Code::kUnavailable);
}

// All replicas have moved. A waiting call looks up the new addresses and continues there.
TEST(CopysetClient, RefreshesAddressesWhenNoServerReplies) {
  auto old = std::make_unique<FakeServer>();
  FakeServer now;
  std::atomic<int> asked = 0;
  CopysetClientOptions options;
  options.servers = {old->address()};
  options.copyset = 7;
  options.fs = FsId(1);
  options.attempt_limit = 300ms;
  options.find_servers = [&] {
    ++asked;
    return std::vector{now.address()};
  };
  auto client = CopysetClient::Open(std::move(options));
  ASSERT_TRUE(client) << client.error().ToString();
  EXPECT_EQ(asked, 0) << "addresses are not refreshed while a server replies";
  old.reset();
  auto made = (*client)->Mutate<proto::CreateResponse>(MetaCall::kCreate, proto::CreateRequest());
  ASSERT_TRUE(made) << made.error().ToString();
  EXPECT_GE(asked, 1);
  EXPECT_EQ(now.Requests().size(), 1u);
}

// The server replies but no longer hosts the copyset. It gives no hint, or keeps naming itself.
TEST(CopysetClient, RefreshesAddressesWhenCopysetHasMoved) {
  FakeServer left, now;
  for (const std::string& hint : {std::string(), left.address().ToString()}) {
    left.Script(std::deque<std::string>(100, FakeServer::Failure(Code::kNotLeader, hint)));
    CopysetClientOptions options;
    options.servers = {left.address()};
    options.copyset = 7;
    options.fs = FsId(1);
    options.attempt_limit = 300ms;
    options.find_servers = [&] { return std::vector{now.address()}; };
    auto client = CopysetClient::Open(std::move(options));
    ASSERT_TRUE(client) << client.error().ToString();
    auto made = (*client)->Mutate<proto::CreateResponse>(MetaCall::kCreate, proto::CreateRequest());
    ASSERT_TRUE(made) << made.error().ToString();
  }
  EXPECT_EQ(now.Requests().size(), 2u);
}

// The file system was deleted while this mount was disconnected.
TEST(CopysetClient, FailsWhenCopysetNoLongerExists) {
  FakeServer left;
  CopysetClientOptions options;
  options.servers = {left.address()};
  options.copyset = 7;
  options.fs = FsId(1);
  options.find_servers = []() -> Result<std::vector<net::Address>> { return Fail(Code::kStale, "gone"); };
  auto client = CopysetClient::Open(std::move(options));
  ASSERT_TRUE(client) << client.error().ToString();
  left.Script(std::deque<std::string>(100, FakeServer::Failure(Code::kNotLeader, "")));
  auto made = (*client)->Mutate<proto::CreateResponse>(MetaCall::kCreate, proto::CreateRequest());
  ASSERT_FALSE(made);
  EXPECT_EQ(made.error().code(), Code::kStale);
}

}  // namespace
}  // namespace curvefs::client
