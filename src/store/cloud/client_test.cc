// Tests the client against the test server: requests, retries and error messages.
#include "store/cloud/client.h"

#include <dlfcn.h>
#include <gtest/gtest.h>
#include <netdb.h>
#include <unistd.h>

#include <array>
#include <atomic>
#include <filesystem>
#include <fstream>
#include <thread>
#include <vector>

#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "store/cloud/encoding.h"
#include "store/cloud/errors.h"
#include "store/cloud/s3_fixture_test.h"
#include "store/cloud/signer.h"

static std::atomic<const char*> address_of_moving_host;

// Replaces the resolver of libcurl for one name.
extern "C" int getaddrinfo(const char* host, const char* service, const addrinfo* hints, addrinfo** found) {
  const auto resolve = reinterpret_cast<decltype(&getaddrinfo)>(::dlsym(RTLD_NEXT, "getaddrinfo"));
  const bool moving = host != nullptr && std::string_view(host) == "moving.test";
  if (moving && address_of_moving_host.load() == nullptr) return EAI_NONAME;
  return resolve(moving ? address_of_moving_host.load() : host, service, hints, found);
}

namespace curvefs::store::cloud {
namespace {

using std::chrono::milliseconds;

class ClientTest : public S3Test {};

TEST_F(ClientTest, ResolvesTheEndpointAgainAfterAFailure) {
  ClientOptions options = NoRetryOptions();
  options.endpoint =
      *Endpoint::Parse("http://moving.test" + server_.endpoint().substr(server_.endpoint().rfind(':')));
  const auto client = MakeClient(options);
  address_of_moving_host = "127.0.0.2";  // The server does not listen there.
  ASSERT_EQ(client->Put("k", One("data")).code(), Code::kUnavailable);
  address_of_moving_host = "127.0.0.1";
  EXPECT_EQ(client->Put("k", One("data")).ToString(), Status().ToString());
}

TEST_F(ClientTest, WorksAgainAfterTheEndpointCouldNotBeResolved) {
  ClientOptions options = NoRetryOptions();
  options.endpoint =
      *Endpoint::Parse("http://moving.test" + server_.endpoint().substr(server_.endpoint().rfind(':')));
  const auto client = MakeClient(options);
  address_of_moving_host = nullptr;
  for (int i = 0; i < 3; ++i) ASSERT_EQ(client->Put("k", One("data")).code(), Code::kUnavailable);
  address_of_moving_host = "127.0.0.1";
  EXPECT_EQ(client->Put("k", One("data")).ToString(), Status().ToString());
}

TEST_F(ClientTest, PutGetHeadAndDeleteRoundTrip) {
  const std::string bytes = RandomBytes(3'000'001);
  ASSERT_TRUE(client_->Put("a/b c+ü", One(bytes)).ok());
  EXPECT_EQ(server_.Objects().at("a/b c+ü"), bytes);
  EXPECT_EQ(*client_->Get("a/b c+ü"), bytes);
  EXPECT_EQ(*client_->Head("a/b c+ü"), bytes.size());
  ASSERT_TRUE(client_->Put("empty", {}).ok());
  EXPECT_EQ(*client_->Get("empty"), "");
  EXPECT_TRUE(client_->Delete("a/b c+ü").ok());
  EXPECT_TRUE(client_->Delete("a/b c+ü").ok()) << "deleted already";
  EXPECT_EQ(client_->Get("a/b c+ü").error().code(), Code::kNotFound);
  EXPECT_EQ(client_->Head("a/b c+ü").error().code(), Code::kNotFound);
}

TEST_F(ClientTest, PutConcatenatesSlices) {
  BufferList body{BufferSlice::CopyOf("begin"), BufferSlice::Zeros(700'000), BufferSlice::CopyOf("end")};
  ASSERT_TRUE(client_->Put("k", body).ok());
  EXPECT_EQ(server_.Objects().at("k"), "begin" + std::string(700'000, '\0') + "end");
}

TEST_F(ClientTest, ReadScattersRangesIntoBuffers) {
  const std::string bytes = RandomBytes(100'000);
  ASSERT_TRUE(client_->Put("k", One(bytes)).ok());
  std::string a(10, '?'), b(90, '?'), tail(50, '?'), past(500, '?');
  std::array<RangeRead, 3> reads;
  reads[0] = {.key = "k", .offset = 1000, .bytes = 100, .into = {a, b}};
  reads[1] = {.key = "k", .from_end = true, .bytes = 50, .into = {tail}};
  reads[2] = {.key = "k", .offset = 99'800, .bytes = 500, .into = {past}};
  ASSERT_TRUE(client_->Read(reads).ok());
  EXPECT_EQ(a + b, bytes.substr(1000, 100));
  EXPECT_EQ(tail, bytes.substr(99'950));
  EXPECT_EQ(reads[1].first, 99'950u);
  EXPECT_EQ(reads[1].total, 100'000u);
  EXPECT_EQ(reads[2].received, 200u);
  EXPECT_EQ(past.substr(0, 200), bytes.substr(99'800));
  std::array<RangeRead, 2> some;
  some[0] = {.key = "k", .offset = 200'000, .bytes = 10, .into = {a}};
  some[1] = {.key = "missing", .offset = 0, .bytes = 10, .into = {b}};
  EXPECT_FALSE(client_->Read(some).ok());
  EXPECT_EQ(some[0].status.code(), Code::kInvalid);
  EXPECT_EQ(some[1].status.code(), Code::kNotFound);
}

TEST_F(ClientTest, DetectsServerThatIgnoresRanges) {
  ASSERT_TRUE(client_->Put("k", One(RandomBytes(100'000))).ok());
  server_.Inject({.kind = Kind::kIgnoreRange, .count = 9});
  std::string part(10, '?');
  RangeRead read{.key = "k", .offset = 5, .bytes = 10, .into = {part}};
  Status s = client_->Read(std::span(&read, 1));
  EXPECT_EQ(s.code(), Code::kIo);
  EXPECT_TRUE(MessageContains(s, "longer than requested")) << s.ToString();
  EXPECT_EQ(part.size(), 10u);
}

// As `rclone serve s3` does.
TEST_F(ClientTest, AcceptsRangeReplyWithStatus200) {
  const std::string whole = RandomBytes(1000);
  ASSERT_TRUE(client_->Put("k", One(whole)).ok());
  server_.Inject({.kind = Kind::kPartAs200, .count = 9});
  std::string part(10, '?');
  RangeRead read{.key = "k", .offset = 5, .bytes = 10, .into = {part}};
  ASSERT_TRUE(client_->Read(std::span(&read, 1)).ok());
  EXPECT_EQ(part, whole.substr(5, 10));
  EXPECT_EQ(read.total, 1000u);
}

TEST_F(ClientTest, SuffixRangeMayExceedObject) {
  ASSERT_TRUE(client_->Put("k", One("short")).ok());
  ASSERT_TRUE(client_->Put("long", One(RandomBytes(200))).ok());
  for (const bool refused : {false, true}) {
    if (refused) server_.Inject({.kind = Kind::kShortSuffix, .count = 2});
    std::string a(100, '?'), b(100, '?');
    std::array<RangeRead, 2> ends;
    ends[0] = {.key = "k", .from_end = true, .bytes = 100, .into = {a}};
    ends[1] = {.key = "long", .from_end = true, .bytes = 100, .into = {b}};
    ASSERT_TRUE(client_->Read(ends).ok());
    EXPECT_EQ(a.substr(0, ends[0].received), "short");
    EXPECT_EQ(std::pair(ends[0].first, ends[0].total), std::pair(uint64_t{0}, uint64_t{5}));
    EXPECT_EQ(ends[1].first, 100u);
  }
}

TEST(Errors, GarageErrorsAreMappedToS3Codes) {
  auto of = [](const std::string& message) {
    Exchange e;
    e.outcome = Exchange::Outcome::kReplied;
    e.status = 403;
    e.text = "<Error><Code>AccessDenied</Code><Message>" + message + "</Message></Error>";
    return FailureOf(e, S3Protocol());
  };
  EXPECT_EQ(of("Forbidden: Invalid signature").code, "SignatureDoesNotMatch");
  EXPECT_TRUE(BlamesCredentials(of("Forbidden: No such key: unknown")));
  EXPECT_EQ(of("Operation is not allowed for this key.").code, "AccessDenied");
}

TEST_F(ClientTest, ConditionalPutFailsWhenKeyExists) {
  EXPECT_TRUE(client_->Put("k", One("first"), true).ok());
  EXPECT_EQ(client_->Put("k", One("second"), true).code(), Code::kExists);
  EXPECT_EQ(*client_->Get("k"), "first");
}

TEST_F(ClientTest, ListsPageByPage) {
  std::vector<std::string> keys, seen;
  for (int i = 0; i < 25; ++i) keys.push_back("p/" + std::string(1, static_cast<char>('a' + i)) + " &<ü>+%");
  for (const auto& key : keys) server_.SetObject(key, "x");
  server_.SetObject("o/before", "x");
  server_.SetObject("q/after", "x");
  test::S3Server small({.page = 4});
  for (const auto& key : keys) small.SetObject(key, "xx");
  for (test::S3Server* server : {&server_, &small}) {
    auto client = MakeClient(QuickOptions(*server));
    auto take = [&](const ListedObject& o) {
      seen.push_back(o.key);
      return true;
    };
    seen.clear();
    ASSERT_TRUE(client->List("p/", "", take).ok());
    EXPECT_EQ(seen, keys);
    seen.clear();
    ASSERT_TRUE(client->List("p/", keys[9], take).ok());
    EXPECT_EQ(seen, std::vector<std::string>(keys.begin() + 10, keys.end()));
    int n = 0;
    ASSERT_TRUE(client->List("p/", "", [&](const auto&) { return ++n < 6; }).ok());
    EXPECT_EQ(n, 6);
  }
}

TEST_F(ClientTest, LegacyListingFollowsMarkerOfEmptyPage) {
  server_.set_list_v2(false);
  server_.SetObject("p/z", "x");
  server_.SetRule([](const test::HttpRequest& request) -> std::optional<test::HttpReply> {
    if (request.query.contains("marker=p%2Fm")) return std::nullopt;
    return test::HttpReply::Text(
        200,
        "<ListBucketResult><IsTruncated>true</IsTruncated><NextMarker>p/m</NextMarker></ListBucketResult>");
  });
  std::string seen;
  ASSERT_TRUE(client_->List("p/", "", [&](const ListedObject& o) { return !(seen += o.key).empty(); }).ok());
  EXPECT_EQ(seen, "p/z");
}

TEST_F(ClientTest, FindVersionFollowsPages) {
  // Page N ends with the version id N. The second has only a delete marker, and the fourth another key.
  int failing_page = -1;
  server_.SetRule([&](const test::HttpRequest& request) -> std::optional<test::HttpReply> {
    constexpr std::string_view kField = "version-id-marker=";
    const size_t at = request.query.find(kField);
    const int page = at == std::string::npos ? 0 : request.query[at + kField.size()] - '0' + 1;
    EXPECT_EQ(page > 0, request.query.contains("key-marker=a%20b"));
    if (page == failing_page) return test::S3Server::ErrorReply(403, "AccessDenied");
    return test::HttpReply::Text(
        200,
        fmt::format(
            "<ListVersionsResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>"
            "<NextKeyMarker>a+b</NextKeyMarker><NextVersionIdMarker>{0}</NextVersionIdMarker>"
            "<{1}><Key>a+b{2}</Key><ETag>e{0}</ETag><VersionId>{0}</VersionId></{1}></ListVersionsResult>",
            page, page == 1 ? "DeleteMarker" : "Version", page == 3 ? "c" : ""));
  });
  EXPECT_EQ(client_->FindVersion("a b", "e2").value_or(""), "2");
  EXPECT_EQ(StatusOnly(client_->FindVersion("a b", "e3")).code(), Code::kNotFound);
  failing_page = 2;
  EXPECT_EQ(StatusOnly(client_->FindVersion("a b", "e2")).code(), Code::kAccessDenied);
}

TEST_F(ClientTest, DeleteManyUsesBatchesOfOneThousand) {
  std::vector<std::string> keys;
  for (int i = 0; i < 2500; ++i) {
    keys.push_back("d/" + std::to_string(i));
    if (i % 7 != 0) server_.SetObject(keys.back(), "x");
  }
  server_.SetObject("kept", "x");
  EXPECT_TRUE(client_->DeleteMany(keys).ok());
  EXPECT_EQ(server_.Objects().size(), 1u);
  EXPECT_EQ(server_.requests("POST"), 3u);
}

TEST_F(ClientTest, DeleteManyNamesFailedKeyAndDeletesOthers) {
  std::vector<std::string> keys{"a", "b/undeletable", "c"};
  for (const auto& key : keys) server_.SetObject(key, "x");
  Status s = client_->DeleteMany(keys);
  EXPECT_EQ(s.code(), Code::kAccessDenied);
  EXPECT_TRUE(MessageContains(s, "b/undeletable")) << s.ToString();
  EXPECT_TRUE(MessageContains(s, "s3:DeleteObject")) << s.ToString();
  EXPECT_EQ(server_.Objects().size(), 1u);
}

TEST_F(ClientTest, DeleteManyFallsBackToSingleDeletes) {
  server_.set_delete_many(false);
  for (const char* key : {"a", "b", "c"}) server_.SetObject(key, "x");
  EXPECT_TRUE(client_->DeleteMany(std::vector<std::string>{"a", "b"}).ok());
  EXPECT_TRUE(client_->DeleteMany(std::vector<std::string>{"c", "d"}).ok());
  EXPECT_TRUE(server_.Objects().empty());
  EXPECT_EQ(server_.requests("POST"), 1u) << "the batch request is tried only once";
  server_.Inject({.kind = test::S3Fault::Kind::kSlowDown, .part_of_path = "away", .count = 1'000'000});
  server_.SetObject("next", "x");
  ClientOptions options = QuickOptions(server_);
  options.retry_total = std::chrono::milliseconds(50);
  options.transport.max_in_flight = {1, 1, 1};
  EXPECT_EQ(MakeClient(options)->DeleteMany(std::vector<std::string>{"away", "next"}).code(),
            Code::kUnavailable);
  EXPECT_EQ(server_.Objects().size(), 1u) << "an unavailable store must not be tried for each key";
}

TEST_F(ClientTest, SupportsVirtualHostStyle) {
  ClientOptions options = QuickOptions(server_);
  options.endpoint = *Endpoint::Parse(server_.virtual_endpoint());
  options.style = Style::kVirtual;
  auto client = MakeClient(options);
  ASSERT_TRUE(client->Put("a/b", One("hello")).ok());
  EXPECT_EQ(server_.Objects().at("a/b"), "hello");
  uint64_t seen = 0;
  ASSERT_TRUE(client->List("a", "", [&](const auto&) { return ++seen > 0; }).ok());
  EXPECT_EQ(seen, 1u);
}

TEST_F(ClientTest, SendsSessionToken) {
  test::S3Server server({.session_token = "token+/="});
  EXPECT_FALSE(MakeClient(QuickOptions(server))->Put("k", One("x")).ok());
  auto client = MakeClient(QuickOptions(server),
                           [] { return Credentials{"TESTACCESSKEY", "test/secret+key", "token+/="}; });
  EXPECT_TRUE(client->Put("k", One("x")).ok());
}

// The process that renews the credentials is slightly late.
TEST_F(ClientTest, ExpiredCredentialsAreRetriedIfTheyWorkedBefore) {
  server_.Inject({.kind = Kind::kExpired});
  EXPECT_EQ(MakeClient(QuickOptions(server_))->Put("k", One("x")).code(), Code::kAccessDenied)
      << "credentials that never worked are not retried";
  ASSERT_TRUE(client_->Put("k", One("x")).ok());
  server_.Inject({.kind = Kind::kExpired, .count = 3});
  EXPECT_TRUE(client_->Put("k", One("y")).ok());
}

// ---- Transient errors are retried

TEST_F(ClientTest, EveryTransientFaultIsRetried) {
  const std::string bytes = RandomBytes(300'000);
  for (Kind kind : {Kind::kReset, Kind::kLostReply, Kind::kTruncate, Kind::kTruncateHeaders, Kind::kSlowDown,
                    Kind::kInternal, Kind::kThrottled}) {
    SCOPED_TRACE(static_cast<int>(kind));
    server_.Inject({.kind = kind, .method = "PUT", .count = 3});
    // kTruncate has no effect on the reply to a PUT, which has no body.
    EXPECT_TRUE(client_->Put("k", One(bytes)).ok());
    EXPECT_EQ(server_.Objects().at("k"), bytes);
    server_.ClearFaults();
    server_.Inject({.kind = kind, .method = "GET", .count = 3});
    auto got = client_->Get("k");
    ASSERT_TRUE(got) << got.error().ToString();
    EXPECT_TRUE(*got == bytes);
    std::string out(1000, '?');
    server_.ClearFaults();
    server_.Inject({.kind = kind, .method = "GET", .count = 2});
    RangeRead read{.key = "k", .offset = 500, .bytes = 1000, .into = {out}};
    ASSERT_TRUE(client_->Read(std::span(&read, 1)).ok());
    EXPECT_EQ(out, bytes.substr(500, 1000));
    EXPECT_EQ(read.received, 1000u) << "bytes of an earlier attempt must not count";
    server_.ClearFaults();
    for (const char* method : {"HEAD", "DELETE", "POST"}) {
      server_.Inject({.kind = kind == Kind::kTruncate ? Kind::kReset : kind, .method = method, .count = 2});
    }
    EXPECT_TRUE(client_->Head("k"));
    EXPECT_TRUE(client_->DeleteMany(std::vector<std::string>{"k", "l"}).ok());
    EXPECT_TRUE(client_->Delete("k").ok());
    server_.ClearFaults();
  }
  EXPECT_GT(client_->stats().retries, 30u);
  EXPECT_EQ(client_->stats().failures, 0u);
}

TEST_F(ClientTest, ConcurrentRequestsSurviveFaults) {
  for (Kind kind : {Kind::kReset, Kind::kLostReply, Kind::kTruncate, Kind::kSlowDown, Kind::kInternal})
    server_.Inject({.kind = kind, .count = 1'000'000, .share = 0.05});
  std::vector<std::thread> threads;
  std::atomic<int> wrong = 0;
  for (uint32_t t = 0; t < 8; ++t) {
    threads.emplace_back([&, t] {
      for (uint32_t i = 0; i < 40; ++i) {
        const std::string key = std::to_string(t) + "/" + std::to_string(i);
        const std::string bytes = RandomBytes(1 + i * 5000, t * 100 + i);
        if (!client_->Put(key, One(bytes)).ok() || client_->Get(key).value_or("") != bytes) ++wrong;
      }
    });
  }
  for (auto& t : threads) t.join();
  EXPECT_EQ(wrong, 0);
  EXPECT_EQ(server_.Objects().size(), 8u * 40);
  EXPECT_GT(server_.injected(), 20u);
}

TEST_F(ClientTest, RetriesEndAndErrorReportsAttempts) {
  ClientOptions options = QuickOptions(server_);
  options.retry_total = milliseconds(20);
  auto client = MakeClient(options);
  server_.Inject({.kind = Kind::kSlowDown, .count = 1'000'000});
  Status s = client->Put("k", One("x"));
  EXPECT_EQ(s.code(), Code::kUnavailable);
  EXPECT_TRUE(MessageContains(s, "SlowDown") && MessageContains(s, "times in") &&
              MessageContains(s, "overloaded"))
      << s.ToString();
  EXPECT_EQ(client->stats().failures, 1u);
  server_.ClearFaults();
  EXPECT_TRUE(client->Put("k", One("x")).ok()) << "the store has recovered";
}

TEST_F(ClientTest, GiveUpEndsRunningAndRetriedRequests) {
  server_.Inject({.kind = Kind::kBlackHole, .part_of_path = "hole", .count = 1'000'000});
  server_.Inject({.kind = Kind::kSlowDown, .part_of_path = "slow", .count = 1'000'000});
  auto client = MakeClient(QuickOptions(server_));  // It would retry for a minute.
  Status hole, slow;
  std::thread first([&] { hole = client->Put("hole", One("x")); });
  std::thread second([&] { slow = client->Put("slow", One("x")); });
  while (server_.injected() < 5) std::this_thread::yield();
  EXPECT_GE(client->stats().transport.in_flight, 1u);
  client->GiveUp();
  first.join();
  second.join();
  EXPECT_EQ(hole.code(), Code::kUnavailable);
  EXPECT_EQ(slow.code(), Code::kUnavailable);
  EXPECT_EQ(client->stats().transport.in_flight, 0u);
}

TEST_F(ClientTest, UnansweredRequestTimesOut) {
  ClientOptions options = QuickOptions(server_);
  options.request_timeout = milliseconds(500);  // An answered request must not time out on a busy machine.
  auto client = MakeClient(options);
  server_.Inject({.kind = Kind::kBlackHole, .count = 2});
  EXPECT_TRUE(client->Put("k", One("x")).ok());
  EXPECT_EQ(client->stats().retries, 2u);
  options.retry_total = Duration(0);
  client = MakeClient(options);
  server_.ClearFaults();
  server_.Inject({.kind = Kind::kBlackHole});
  Status s = client->Put("k", One("x"));
  EXPECT_TRUE(MessageContains(s, "no reply from http://127.0.0.1") && MessageContains(s, "timed out"))
      << s.ToString();
}

TEST_F(ClientTest, CancellationEndsRunningQueuedAndRetriedRequests) {
  server_.Inject({.kind = Kind::kBlackHole, .part_of_path = "hole", .count = 1'000'000});
  server_.Inject({.kind = Kind::kSlowDown, .part_of_path = "slow", .count = 1'000'000});
  ClientOptions options = QuickOptions(server_);
  options.transport.max_in_flight = {1, 1, 1};
  auto client = MakeClient(options);
  const CancellationScope scope([] { return true; });
  char byte = 0;
  std::array<RangeRead, 3> reads;
  reads.fill({.key = "hole", .bytes = 1, .into = {{&byte, 1}}});
  EXPECT_TRUE(MessageContains(client->Read(reads), "cancelled"));
  EXPECT_TRUE(MessageContains(client->Put("slow", One("x")), "cancelled"));
  const ClientStats stats = client->stats();
  EXPECT_EQ(stats.transport.in_flight + stats.transport.waiting + stats.failures, 0u);
}

TEST_F(ClientTest, RequestsAfterATimeoutFailFastUntilOneSucceeds) {
  ClientOptions options = QuickOptions(server_);
  options.retry_total = std::chrono::seconds(4);
  options.transport.stall_timeout = options.retry_total;
  auto client = MakeClient(options);
  server_.Inject({.kind = Kind::kBlackHole, .count = 2});
  const auto time_to_fail = [&] {
    const SteadyTime began = Clock::System().Steady();
    EXPECT_EQ(client->Put("k", One(RandomBytes(100'000))).code(), Code::kUnavailable);
    return Clock::System().Steady() - began;
  };
  const Duration first = time_to_fail();
  EXPECT_GE(first, options.retry_total);
  EXPECT_LT(first, 2 * options.retry_total);
  EXPECT_LT(time_to_fail(), options.retry_total);
  EXPECT_TRUE(client->Put("k", One("x")).ok());
}

TEST_F(ClientTest, SlowTransferDoesNotTimeOut) {
  ClientOptions options = QuickOptions(server_);
  options.request_timeout = milliseconds(100);
  options.retry_total = Duration(0);
  auto client = MakeClient(options);
  const std::string bytes = RandomBytes(200'000);
  ASSERT_TRUE(client->Put("k", One(bytes)).ok());
  server_.Inject({.kind = Kind::kTrickle});
  EXPECT_TRUE(client->Get("k").value_or("") == bytes) << "it takes twice the timeout, but makes progress";
}

TEST_F(ClientTest, PutIsRetriedWhenProxyReturnsPage) {
  server_.Inject({.kind = Kind::kOtherPage, .count = 2});
  EXPECT_TRUE(client_->Put("k", One("x")).ok());
  EXPECT_EQ(server_.Objects().size(), 1u);
  EXPECT_EQ(client_->stats().retries, 2u);
}

TEST_F(ClientTest, StalledTransferIsRetried) {
  ClientOptions options = QuickOptions(server_);
  options.transport.stall_timeout = milliseconds(50);
  auto client = MakeClient(options);
  server_.Inject({.kind = Kind::kBlackHole});
  EXPECT_TRUE(client->Put("k", One(RandomBytes(100'000))).ok());
  EXPECT_EQ(client->stats().retries, 1u);
}

TEST_F(ClientTest, SlowRequestDoesNotBlockOthers) {
  ASSERT_TRUE(client_->Put("slow", One("slow")).ok());
  ASSERT_TRUE(client_->Put("quick", One("quick")).ok());
  server_.Inject({.kind = Kind::kHold, .part_of_path = "slow", .count = 4});
  std::vector<std::thread> held;
  for (int i = 0; i < 4; ++i) held.emplace_back([&] { EXPECT_EQ(*client_->Get("slow"), "slow"); });
  server_.http().AwaitHeld(4);
  for (int i = 0; i < 20; ++i) EXPECT_EQ(*client_->Get("quick"), "quick");
  server_.http().Release();
  for (auto& t : held) t.join();
}

TEST_F(ClientTest, LaneLimitsConcurrency) {
  ClientOptions options = QuickOptions(server_);
  options.transport.max_in_flight = {2, 3, 1};
  auto client = MakeClient(options);
  server_.Inject({.kind = Kind::kHold, .method = "PUT", .count = 1000});
  std::vector<std::thread> threads;
  for (int i = 0; i < 9; ++i)
    threads.emplace_back([&, i] { EXPECT_TRUE(client->Put("k" + std::to_string(i), One("x")).ok()); });
  server_.http().AwaitHeld(2);
  EXPECT_EQ(server_.requests("PUT"), 2u) << "the others must be queued";
  EXPECT_EQ(client->Get("none").error().code(), Code::kNotFound) << "another lane";
  server_.http().Release();
  for (auto& t : threads) t.join();
  EXPECT_LE(server_.http().connections(), 3u);
}

TEST_F(ClientTest, ConnectionsAreReused) {
  for (int i = 0; i < 50; ++i) {
    ASSERT_TRUE(client_->Put("k", One(RandomBytes(2000))).ok());
    ASSERT_TRUE(client_->Get("k"));
  }
  EXPECT_EQ(server_.http().connections(), 1u);
}

TEST_F(ClientTest, BandwidthLimitsSlowTransfersWithoutErrors) {
  ClientOptions options = QuickOptions(server_);
  options.transport.upload_bytes_per_second = 4 << 20;
  options.transport.download_bytes_per_second = 4 << 20;
  options.request_timeout = std::chrono::seconds(5);
  auto client = MakeClient(options);
  const std::string bytes = RandomBytes(500'000);
  const SteadyTime began = Clock::System().Steady();
  std::vector<std::thread> threads;
  for (int i = 0; i < 4; ++i) {
    threads.emplace_back([&, i] {
      const std::string key = std::to_string(i);
      EXPECT_TRUE(client->Put(key, One(bytes)).ok());
      EXPECT_TRUE(client->Get(key).value_or("") == bytes);
    });
  }
  for (auto& t : threads) t.join();
  // 2 MB at 4 MiB/s, minus the initial burst.
  EXPECT_GT(Clock::System().Steady() - began, milliseconds(350));
  EXPECT_EQ(client->stats().retries, 0u);
}

// ---- Permanent errors fail at once and name the remedy

TEST_F(ClientTest, WrongCredentialsFailWithoutRetry) {
  auto unknown = MakeClient(QuickOptions(server_), [] { return Credentials{"UNKNOWN", "x", ""}; });
  Status s = unknown->Put("k", One("x"));
  EXPECT_EQ(s.code(), Code::kAccessDenied);
  EXPECT_TRUE(MessageContains(s, "InvalidAccessKeyId") && MessageContains(s, "AWS_ACCESS_KEY_ID"))
      << s.ToString();
  auto wrong =
      MakeClient(QuickOptions(server_), [] { return Credentials{"TESTACCESSKEY", "the-wrong-one", ""}; });
  s = wrong->Put("k", One("x"));
  EXPECT_TRUE(MessageContains(s, "SignatureDoesNotMatch") && MessageContains(s, "secret key"))
      << s.ToString();
  EXPECT_FALSE(MessageContains(s, "the-wrong-one"));
  EXPECT_EQ(server_.requests(""), 2u) << "there must be no retry";
}

TEST_F(ClientTest, RotatedCredentialsAreReloaded) {
  Credentials now = *TestKeys();
  ClientOptions options = QuickOptions(server_);
  options.retry_total = milliseconds(200);  // Limits the wait for new credentials.
  auto client = MakeClient(options, [&] { return now; });
  ASSERT_TRUE(client->Put("k", One("x")).ok());
  server_.SetKeys("SECOND", "key");
  EXPECT_EQ(client->Put("k", One("x")).code(), Code::kAccessDenied);
  now = {"SECOND", "key", ""};
  EXPECT_TRUE(client->Put("k", One("y")).ok());
}

TEST_F(ClientTest, CredentialsAreRenewedBeforeTheyExpire) {
  struct ShiftedClock : Clock {
    Timestamp Wall() const override { return {System().Wall().ns + shift.count()}; }
    SteadyTime Steady() const override { return System().Steady(); }
    Duration shift{};
  } clock;
  int calls = 0;
  bool available = true;
  const auto source = [&]() -> Result<Credentials> {
    ++calls;
    if (!available) return Fail(Code::kUnavailable);
    Credentials keys = *TestKeys();
    keys.expires = {clock.Wall().ns + Duration(std::chrono::minutes(12)).count()};
    return keys;
  };
  auto client = MakeClient(QuickOptions(server_), source, clock);
  const auto calls_after_put_at = [&](int seconds) {
    clock.shift = std::chrono::seconds(seconds);
    EXPECT_TRUE(client->Put("k", One("x")).ok());
    return calls;
  };
  EXPECT_EQ(calls_after_put_at(400), 1);
  available = false;
  EXPECT_EQ(calls_after_put_at(490), 2);
  EXPECT_EQ(calls_after_put_at(500), 2);
  available = true;
  EXPECT_EQ(calls_after_put_at(650), 3);
  EXPECT_EQ(calls_after_put_at(800), 3);
  EXPECT_EQ(client->stats().retries, 0u);
}

TEST_F(ClientTest, WrongRegionErrorNamesRightRegion) {
  ClientOptions options = QuickOptions(server_);
  options.region = "elsewhere-2";
  Status s = MakeClient(options)->Put("k", One("x"));
  EXPECT_EQ(s.code(), Code::kAccessDenied);
  EXPECT_TRUE(MessageContains(s, "not in the region 'elsewhere-2' but in 'test-region-1'") &&
              MessageContains(s, "--s3-region test-region-1"))
      << s.ToString();
}

class SkewedClock final : public Clock {
 public:
  Timestamp Wall() const override { return {System().Wall().ns + int64_t{20} * 60 * 1'000'000'000}; }
  SteadyTime Steady() const override { return System().Steady(); }
};

TEST_F(ClientTest, ClockSkewErrorNamesRemedy) {
  SkewedClock clock;
  Status s = MakeClient(QuickOptions(server_), TestKeys, clock)->Put("k", One("x"));
  EXPECT_TRUE(MessageContains(s, "RequestTimeTooSkewed") && MessageContains(s, "Synchronize the clock"))
      << s.ToString();
}

TEST_F(ClientTest, BucketAndPermissionErrorsNameRemedy) {
  ClientOptions options = QuickOptions(server_);
  options.bucket = "nowhere";
  auto nowhere = MakeClient(options);
  Status s = nowhere->Put("k", One("x"));
  EXPECT_TRUE(MessageContains(s, "NoSuchBucket") && MessageContains(s, "create the bucket first"))
      << s.ToString();
  EXPECT_EQ(nowhere->Get("k").error().code(), Code::kIo) << "not the same as a missing object";
  server_.Deny({"PUT", "HEAD"});
  s = client_->Put("k", One("x"));
  EXPECT_EQ(s.code(), Code::kAccessDenied);
  EXPECT_TRUE(MessageContains(s, "s3:PutObject")) << s.ToString();
  EXPECT_TRUE(MessageContains(client_->Head("k").error(), "s3:GetObject"));
}

TEST_F(ClientTest, ConnectionErrorsNameRemedy) {
  ClientOptions options = NoRetryOptions();
  options.endpoint = *Endpoint::Parse("http://127.0.0.1:1");
  Status s = MakeClient(options)->Put("k", One("x"));
  EXPECT_EQ(s.code(), Code::kUnavailable);
  EXPECT_TRUE(MessageContains(s, "cannot connect to http://127.0.0.1:1") &&
              MessageContains(s, "the server is running"))
      << s.ToString();
  options.endpoint = *Endpoint::Parse("http://" + std::string(70, 'a'));
  s = MakeClient(options)->Put("k", One("x"));
  EXPECT_TRUE(MessageContains(s, "cannot resolve the host name") && MessageContains(s, "--s3-endpoint"))
      << s.ToString();
}

TEST_F(ClientTest, TlsIsVerified) {
  const test::Certificate certificate = test::MakeCertificate();
  test::S3Server server({.certificate = &certificate});
  ClientOptions options = QuickOptions(server);
  options.transport.ca_file = "";
  Status s = MakeClient(options)->Put("k", One("x"));
  EXPECT_EQ(s.code(), Code::kAccessDenied);
  EXPECT_TRUE(MessageContains(s, "not trusted") && MessageContains(s, "--s3-ca")) << s.ToString();

  const std::string path = testing::TempDir() + "curvefs-s3-ca-" + std::to_string(::getpid());
  std::ofstream(path) << certificate.certificate;
  options.transport.ca_file = path;
  auto client = MakeClient(options);
  const std::string bytes = RandomBytes(1'000'000);
  EXPECT_TRUE(client->Put("k", One(bytes)).ok());
  EXPECT_TRUE(client->Get("k").value_or("") == bytes);
  options.payload = Payload::kUnsigned;
  EXPECT_TRUE(MakeClient(options)->Put("k", One("y")).ok());
  std::filesystem::remove(path);
  options = QuickOptions(server_);
  options.payload = Payload::kUnsigned;
  EXPECT_EQ(Client::Make(options, TestKeys, Clock::System()).error().code(), Code::kInvalid)
      << "only over TLS";
}

// ---- The test server rejects what a faulty client would send

TEST_F(ClientTest, ServerDetectsInvalidSignatures) {
  Transport transport({});
  auto status_of = [&](const std::vector<std::string>& headers, std::string_view body) {
    const BufferList list = One(body);
    Exchange e;
    e.method = "PUT";
    e.url = server_.endpoint() + "/bucket/k";
    e.headers = headers;
    e.body = &list;
    Exchange* p = &e;
    transport.Run(std::span(&p, 1));
    return e.status;
  };
  const Timestamp now = Clock::System().Wall();
  const std::string host = server_.endpoint().substr(7), hash = Sha256Hex(std::string_view("body"));
  SignableRequest r{"PUT",
                    "/bucket/k",
                    {},
                    {{"host", host}, {"x-amz-content-sha256", hash}, {"x-amz-date", AmzTime(now)}},
                    hash};
  const std::string good = Authorization(r, *TestKeys(), now, "test-region-1");
  auto with = [&](const std::string& authorization, const std::string& sha) {
    return std::vector<std::string>{"Host: " + host, "x-amz-content-sha256: " + sha,
                                    "x-amz-date: " + AmzTime(now), "Authorization: " + authorization};
  };
  EXPECT_EQ(status_of(with(good, hash), "body"), 200) << "a valid request";
  EXPECT_EQ(status_of(with(good, hash), "bodY"), 400) << "another payload";
  EXPECT_EQ(status_of(with(good, Sha256Hex(std::string_view("bodY"))), "bodY"), 403) << "another hash";
  std::string bad = good;
  bad.back() = bad.back() == '0' ? '1' : '0';
  EXPECT_EQ(status_of(with(bad, hash), "body"), 403) << "another signature";
  EXPECT_EQ(status_of(with(Authorization(r, *TestKeys(), now, "other"), hash), "body"), 400)
      << "another region";
  EXPECT_EQ(status_of({"Host: " + host}, "body"), 403) << "no signature";
  auto extra = with(good, hash);
  extra.push_back("x-amz-acl: public-read");
  EXPECT_EQ(status_of(extra, "body"), 403) << "a header that is not signed";
}

TEST(Location, ParsesUrlsAndEndpoints) {
  auto l = Location::Parse("s3://bucket/a/b/");
  ASSERT_TRUE(l);
  EXPECT_EQ(l->ToString(), "s3://bucket/a/b");
  EXPECT_EQ(l->Key("x"), "a/b/x");
  EXPECT_EQ(Location::Parse("s3://b")->Key("x"), "x");
  for (const char* bad :
       {"", "s3://", "s3:///x", "http://b/x", "s3://b/a//c", "s3://b/../c", "s3://b/a b", "s3://b c"})
    EXPECT_FALSE(Location::Parse(bad)) << bad;
  EXPECT_EQ(Endpoint::Parse("https://h:443/")->ToString(), "https://h");
  EXPECT_EQ(Endpoint::Parse("http://[::1]:9000")->ToString(), "http://[::1]:9000");
  for (const char* bad : {"", "h", "ftp://h", "http://", "http://h/path", "http://h:", "http://h:99999",
                          "http://u:p@h", "http://[::1"})
    EXPECT_FALSE(Endpoint::Parse(bad)) << bad;
  EXPECT_EQ(AddressOf(Endpoint::OfAws("r"), Style::kVirtual, "b", "k k").host, "b.s3.r.amazonaws.com");
  EXPECT_EQ(AddressOf(Endpoint::OfAws("r"), Style::kPath, "b", "").path, "/b");
}

}  // namespace
}  // namespace curvefs::store::cloud
