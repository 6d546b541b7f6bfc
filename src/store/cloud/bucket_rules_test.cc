// Tests the client against buckets that require a header, redirect, or reject an optional request.
#include <gtest/gtest.h>
#include <unistd.h>

#include <filesystem>
#include <fstream>
#include <optional>
#include <vector>

#include "store/cloud/client.h"
#include "store/cloud/s3_fixture_test.h"
#include "store/cloud/store.h"

namespace curvefs::store::cloud {
namespace {

using test::HttpReply;
using test::HttpRequest;
using test::S3Server;
using Verdict = std::optional<HttpReply>;

constexpr const char* kSse = "x-amz-server-side-encryption";

bool CreatesObject(const HttpRequest& r) {
  return r.method == "PUT" && r.query.empty();
}

Verdict Denied() {
  return S3Server::ErrorReply(403, "AccessDenied");
}

Verdict RedirectTo(const std::string& location) {
  HttpReply reply = S3Server::ErrorReply(307, "TemporaryRedirect");
  reply.headers.emplace_back("Location", location);
  return reply;
}

class BucketRules : public S3Test {
 protected:
  std::vector<std::string> ListKeys(Client& client, const std::string& after) {
    std::vector<std::string> keys;
    const Status s = client.List("p/", after, [&](const ListedObject& object) {
      keys.push_back(object.key);
      return true;
    });
    EXPECT_TRUE(s.ok()) << s.ToString();
    return keys;
  }
};

TEST_F(BucketRules, PlainBucketGetsNoOptionalHeaders) {
  server_.SetRule([](const HttpRequest& r) -> Verdict {
    EXPECT_EQ(r.Header("content-md5") + r.Header(kSse) + r.Header("x-amz-acl"), "");
    return std::nullopt;
  });
  EXPECT_TRUE(client_->Put("k", One("x")).ok());
  EXPECT_EQ(server_.requests("PUT"), 1u);
}

TEST_F(BucketRules, EveryCombinationOfRequiredHeadersIsFoundOnce) {
  for (int required = 0; required < 8; ++required) {
    server_.SetRule([required](const HttpRequest& r) -> Verdict {
      if (CreatesObject(r) && (required & 1) != 0 && r.Header(kSse) != "AES256") return Denied();
      if (CreatesObject(r) && (required & 2) != 0 && r.Header("x-amz-acl").empty()) return Denied();
      if (r.method == "PUT" && (required & 4) != 0 && r.Header("content-md5").empty())
        return S3Server::ErrorReply(400, "InvalidRequest");
      return std::nullopt;
    });
    SCOPED_TRACE(testing::Message() << "required=" << required);
    auto client = MakeClient(QuickOptions(server_));
    const std::string bytes = RandomBytes(2'500, required);
    const Status s = client->Put("k", One(bytes));
    ASSERT_TRUE(s.ok()) << s.ToString();
    EXPECT_TRUE(server_.Objects().at("k") == bytes);
    const uint64_t puts = server_.requests("PUT");
    ASSERT_TRUE(client->Put("small", One("x")).ok());
    EXPECT_EQ(server_.requests("PUT"), puts + 1);
    EXPECT_TRUE(Probe(*client, {"bucket", "fs"}, /*read_only=*/false).ok());
  }
}

TEST_F(BucketRules, UnsupportedChecksumIsReplacedByContentMd5) {
  const test::Certificate certificate = test::MakeCertificate();
  S3Server server({.certificate = &certificate});
  server.SetRule([](const HttpRequest& r) -> Verdict {
    if (r.Header("x-amz-checksum-crc32c").empty()) return std::nullopt;
    return S3Server::ErrorReply(501, "NotImplemented");
  });
  ClientOptions options = QuickOptions(server);
  options.payload = Payload::kUnsigned;
  options.transport.ca_file = testing::TempDir() + "curvefs-rules-ca-" + std::to_string(::getpid());
  std::ofstream(options.transport.ca_file) << certificate.certificate;
  EXPECT_TRUE(MakeClient(options)->Put("k", One("x")).ok());
  EXPECT_EQ(server.Objects().size(), 1u);
  std::filesystem::remove(options.transport.ca_file);
}

TEST_F(BucketRules, Crc32cReplacesSha256OnlyIfTheStoreConfirmsIt) {
  enum Store { kVerifies, kIgnores, kRejectsChecksum, kRejectsUnsigned };
  for (const auto& each : {std::pair(kVerifies, "both crc crc "),
                           {kIgnores, "both sha sha "},
                           {kRejectsChecksum, "both sha sha sha "},
                           {kRejectsUnsigned, "both crc sha sha "}}) {
    const Store store = each.first;
    std::string sent;
    server_.SetRule([&](const HttpRequest& r) -> Verdict {
      const std::string crc = r.Header("x-amz-checksum-crc32c");
      const bool is_unsigned = r.Header("x-amz-content-sha256") == "UNSIGNED-PAYLOAD";
      sent += crc.empty() ? "sha " : is_unsigned ? "crc " : "both ";
      if (crc.empty() || store == kIgnores) return std::nullopt;
      if (store == kRejectsChecksum) return S3Server::ErrorReply(501, "NotImplemented");
      if (store == kRejectsUnsigned && is_unsigned) return Denied();
      return HttpReply{.headers = {{"x-amz-checksum-crc32c", crc}}};
    });
    const auto client = MakeClient(QuickOptions(server_));
    for (int i = 0; i < 3; ++i) EXPECT_TRUE(client->Put("k", One(RandomBytes(300'000, i))).ok());
    server_.SetRule(nullptr);
    EXPECT_EQ(sent, each.second);
  }
}

TEST_F(BucketRules, ConfiguredEncryptionAndStorageClassAreSent) {
  server_.SetRule([](const HttpRequest& r) -> Verdict {
    const bool complete = r.Header(kSse) == "aws:kms" && r.Header("x-amz-storage-class") == "STANDARD_IA" &&
                          r.Header(std::string(kSse) + "-aws-kms-key-id") == "arn:aws:kms:key/1";
    return complete == CreatesObject(r) ? std::nullopt : Denied();
  });
  const Status s = client_->Put("k", One("x"));
  EXPECT_EQ(s.code(), Code::kAccessDenied);
  EXPECT_TRUE(MessageContains(s, "--s3-sse")) << s.ToString();
  ClientOptions options = QuickOptions(server_);
  options.object_settings = *ObjectSettings::Parse("kms:arn:aws:kms:key/1", "STANDARD_IA");
  auto client = MakeClient(options);
  EXPECT_TRUE(client->Put("k", One("x")).ok());
  EXPECT_EQ(client->Get("k").value_or(""), "x");
}

TEST_F(BucketRules, ConfiguredEncryptionIsNeverReplaced) {
  server_.SetRule([](const HttpRequest& r) { return r.Header(kSse) == "AES256" ? std::nullopt : Denied(); });
  ClientOptions options = QuickOptions(server_);
  options.object_settings = *ObjectSettings::Parse("kms", "");
  EXPECT_EQ(MakeClient(options)->Put("k", One("x")).code(), Code::kAccessDenied);
  EXPECT_TRUE(server_.Objects().empty());
}

TEST(ObjectSettings, RejectsUnknownModesArchiveClassesAndHeaderInjection) {
  for (const char* sse : {"yes", "kms:", "kms:a\r\nb"}) EXPECT_FALSE(ObjectSettings::Parse(sse, "")) << sse;
  for (const char* name : {"GLACIER", "DEEP_ARCHIVE", "a\nb"})
    EXPECT_FALSE(ObjectSettings::Parse("", name)) << name;
  EXPECT_TRUE(ObjectHeaders(*ObjectSettings::Parse("default", "default"), {}).empty());
  EXPECT_EQ(ObjectSettings::Parse("s3", "")->encryption, "AES256");
}

TEST_F(BucketRules, TemporaryRedirectIsFollowedAndSignedAgain) {
  S3Server target;
  server_.SetRule(
      [&](const HttpRequest& r) { return RedirectTo(target.endpoint() + r.path + "?" + r.query); });
  const Status s = Probe(*client_, {"bucket", "a+b"}, /*read_only=*/false);
  EXPECT_TRUE(s.ok()) << s.ToString();
  ASSERT_TRUE(client_->Put("k", One("abc")).ok());
  EXPECT_EQ(target.Objects().at("k"), "abc");
  EXPECT_EQ(client_->Head("k").value_or(0), 3u);
  server_.SetRule(nullptr);
  EXPECT_EQ(client_->Head("k").error().code(), Code::kNotFound) << "the redirect is not cached";
}

TEST_F(BucketRules, RedirectLoopIsReported) {
  server_.SetRule([](const HttpRequest& r) { return RedirectTo(r.path); });
  const Status s = client_->Get("k").error();
  EXPECT_EQ(s.code(), Code::kIo);
  EXPECT_TRUE(MessageContains(s, "redirect was not followed")) << s.ToString();
  EXPECT_EQ(server_.requests("GET"), 6u);
}

TEST(Redirect, NeverLeavesHttps) {
  const Endpoint from = *Endpoint::Parse("https://s3.example.org");
  EXPECT_FALSE(ParseRedirect("http://other.example.org/b/k", from));
  for (const char* malformed : {"", "k", "ftp://host/k", "https://user@host/k"})
    EXPECT_FALSE(ParseRedirect(malformed, from)) << malformed;
  const auto redirect = ParseRedirect("https://b.example.org:9000/a%2bb?x=1", from);
  ASSERT_TRUE(redirect);
  EXPECT_EQ(redirect->endpoint.authority + redirect->path, "b.example.org:9000/a%2Bb");
}

TEST_F(BucketRules, RejectedBatchDeleteFallsBackToSingleDeletes) {
  for (const auto& [status, code] : std::vector<std::pair<int, std::string>>{
           {400, "InvalidRequest"}, {403, "AccessDenied"}, {404, "NoSuchKey"}, {405, "MethodNotAllowed"}}) {
    const HttpReply refusal = S3Server::ErrorReply(status, code);
    server_.SetRule([refusal](const HttpRequest& r) { return r.method == "POST" ? refusal : Verdict(); });
    auto client = MakeClient(QuickOptions(server_));
    const uint64_t posts = server_.requests("POST");
    for (int round = 0; round < 2; ++round) {
      const std::vector<std::string> keys{"a", "b"};
      for (const auto& key : keys) server_.SetObject(key, "x");
      EXPECT_TRUE(client->DeleteMany(keys).ok()) << code;
      EXPECT_TRUE(server_.Objects().empty()) << code;
    }
    EXPECT_EQ(server_.requests("POST"), posts + 1) << code;
  }
}

TEST_F(BucketRules, ListFallsBackToVersion1) {
  for (const bool rejects : {false, true}) {
    S3Server server({.page = 2});
    server.set_list_v2(false);
    server.SetRule([rejects](const HttpRequest& r) {
      return rejects && r.query.contains("list-type") ? S3Server::ErrorReply(501, "NotImplemented")
                                                      : Verdict();
    });
    const std::vector<std::string> keys{"p/1", "p/2", "p/3", "p/4", "p/5", "p/6", "p/7"};
    for (const auto& key : keys) server.SetObject(key, "x");
    EXPECT_EQ(ListKeys(*MakeClient(QuickOptions(server)), ""), keys);
    EXPECT_EQ(ListKeys(*MakeClient(QuickOptions(server)), "p/3"),
              std::vector<std::string>(keys.begin() + 3, keys.end()));
  }
}

TEST_F(BucketRules, RejectedHeadFallsBackToGet) {
  server_.SetRule([](const HttpRequest& r) {
    return r.method == "HEAD" ? S3Server::ErrorReply(405, "MethodNotAllowed") : Verdict();
  });
  server_.SetObject("k", "abc");
  server_.SetObject("empty", "");
  EXPECT_EQ(client_->Head("k").value_or(9), 3u);
  EXPECT_EQ(client_->Head("empty").value_or(9), 0u);
  EXPECT_EQ(client_->Head("missing").error().code(), Code::kNotFound);
}

TEST_F(BucketRules, RenewedCredentialsAreLoadedAfterAccessDenied) {
  Credentials current = *TestKeys();
  int generation = 0;
  // The old credentials still authenticate, as those of a revoked session do, but they are denied.
  const auto revoke = [&] {
    current.secret_key = "secret" + std::to_string(++generation);
    server_.SetRule([](const HttpRequest&) { return Denied(); });
  };
  const auto accept_when_reloaded = [&]() -> Result<Credentials> {
    server_.SetKeys(current.access_key, current.secret_key);
    server_.SetRule(nullptr);
    return current;
  };
  auto client = MakeClient(QuickOptions(server_), accept_when_reloaded);
  revoke();
  EXPECT_TRUE(client->Put("k", One("x")).ok());
  revoke();
  EXPECT_EQ(client->Get("k").value_or(""), "x");
  revoke();
  EXPECT_EQ(client->Head("k").value_or(0), 1u);
  revoke();
  EXPECT_TRUE(client->DeleteMany(std::vector<std::string>{"k", "l"}).ok());
  EXPECT_TRUE(server_.Objects().empty());
}

}  // namespace
}  // namespace curvefs::store::cloud
