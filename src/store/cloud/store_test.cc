// Tests the specifics of the S3 store: request counts, keys, damage, the probe and the marker.
// store/object_store_test.cc tests the ObjectStore contract.
#include "store/cloud/store.h"

#include <gtest/gtest.h>

#include "common/base/limits.h"
#include "store/cloud/s3_fixture_test.h"
#include "store/object_format.h"
#include "store/objects_test.h"

namespace curvefs::store::cloud {
namespace {

const Location kLocation{"bucket", "fs"};

class S3StoreTest : public S3Test {
 protected:
  std::unique_ptr<ObjectStore> Fresh() {
    return MakeS3Store(std::shared_ptr<Client>(MakeClient(QuickOptions(server_))), kLocation);
  }
  std::string Read(ObjectStore& store, uint32_t digest, uint64_t offset, size_t n) {
    std::string out(n, '?');
    Status s = store.Read(Name(5), digest, offset, out.data(), n);
    return s.ok() ? out : s.ToString();
  }
  const std::string key_ = "fs/objects/0000000000000/5_0_0_1_77";
  std::unique_ptr<ObjectStore> store_ = Fresh();
};

TEST_F(S3StoreTest, KeysSortByObjectId) {
  EXPECT_EQ(ObjectKey(kLocation, Name(5)), key_);
  EXPECT_EQ(ObjectKey({"bucket", ""}, Name(0x123456789abcdef0)),
            "objects/123456789abcd/1311768467463790320_0_0_1_77");
  EXPECT_LT(ObjectKey(kLocation, Name(4095)), ObjectKey(kLocation, Name(65536)));
  EXPECT_LT(ObjectKey(kLocation, Name(0xfff'ffff)), ObjectKey(kLocation, Name(~uint64_t{0})));
}

TEST_F(S3StoreTest, ObjectsUseObjectFileFormat) {
  const BufferList data = One(RandomBytes(10'000));
  auto digest = store_->Put(Name(5), data);
  ASSERT_TRUE(digest);
  const Trailer trailer = MakeTrailer(data);
  EXPECT_EQ(*digest, trailer.digest);
  EXPECT_EQ(server_.Objects().at(key_), std::string(data[0].view()) + trailer.bytes);
}

TEST_F(S3StoreTest, PutSucceedsWhenItsFirstReplyIsLost) {
  server_.Inject({.kind = Kind::kLostReply, .method = "PUT"});
  const auto digest = store_->Put(Name(5), One("five"));
  ASSERT_TRUE(digest) << digest.error().ToString();
  EXPECT_EQ(Read(*Fresh(), *digest, 0, 4), "five");
}

TEST_F(S3StoreTest, PutDoesNotOverwriteWithoutConditionalWrites) {
  server_.set_conditions(false);
  uint64_t id = 0;
  // Status 0 stands for a store that ignores the header.
  for (const auto& [status, code] : std::vector<std::pair<int, std::string>>{
           {0, ""}, {501, "NotImplemented"}, {400, "InvalidArgument"}, {403, "AccessDenied"}}) {
    SCOPED_TRACE(status);
    server_.SetRule([s = status, c = code](const test::HttpRequest& r) -> std::optional<test::HttpReply> {
      if (s == 0 || r.Header("if-none-match").empty()) return std::nullopt;
      return test::S3Server::ErrorReply(s, c);
    });
    const std::shared_ptr<Client> client(MakeClient(QuickOptions(server_)));
    ASSERT_TRUE(Probe(*client, kLocation, false).ok());
    EXPECT_TRUE(Claim(*client, {"bucket", "place" + std::to_string(++id)}, "u", "fs").ok());
    const auto store = MakeS3Store(client, kLocation);
    ASSERT_TRUE(store->Put(Name(id), One("first")));
    EXPECT_TRUE(store->Put(Name(id), One("first")));
    const auto refused = store->Put(Name(id), One("other"));
    ASSERT_FALSE(refused);
    EXPECT_EQ(refused.error().code(), Code::kExists);
    EXPECT_TRUE(server_.Objects().at(ObjectKey(kLocation, Name(id))).starts_with("first"));
  }
}

TEST_F(S3StoreTest, ReportsWriteTime) {
  const Timestamp before = Clock::System().Wall();
  ASSERT_TRUE(store_->Put(Name(5), One("five")));
  auto at = store_->WrittenAt(Name(5));
  ASSERT_TRUE(at) << at.error().ToString();
  EXPECT_GE(at->sec(), before.sec());
  EXPECT_LE(*at, Clock::System().Wall());
  EXPECT_EQ(store_->WrittenAt(Name(50)).error().code(), Code::kNotFound);
}

TEST_F(S3StoreTest, WholeObjectTakesOneRequest) {
  for (size_t size : {size_t{1}, size_t{4096}, size_t{10'000}, size_t{1 << 20}, size_t{kBlockSize}}) {
    const std::string bytes = RandomBytes(size);
    ASSERT_TRUE(store_->Delete(Name(5)).ok());
    auto digest = store_->Put(Name(5), One(bytes));
    ASSERT_TRUE(digest);
    auto cold = Fresh();
    const auto before = server_.requests("GET");
    EXPECT_TRUE(Read(*cold, *digest, 0, size) == bytes);
    EXPECT_EQ(server_.requests("GET"), before + 1) << size;
    EXPECT_TRUE(Read(*cold, *digest, 0, size) == bytes);
    EXPECT_EQ(server_.requests("GET"), before + 2) << size;
  }
}

TEST_F(S3StoreTest, PartialReadTakesOneRequestOnceTableIsCached) {
  const std::string bytes = RandomBytes(kBlockSize);
  auto digest = store_->Put(Name(5), One(bytes));
  ASSERT_TRUE(digest);
  auto cold = Fresh();
  const auto before = server_.requests("GET");
  EXPECT_TRUE(Read(*cold, *digest, 1 << 20, 8192) == bytes.substr(1 << 20, 8192));
  EXPECT_EQ(server_.requests("GET"), before + 2);
  EXPECT_TRUE(Read(*cold, *digest, 2 << 20, 5000) == bytes.substr(2 << 20, 5000));
  EXPECT_EQ(server_.requests("GET"), before + 3);
  EXPECT_EQ(*cold->Size(Name(5)), kBlockSize);
  EXPECT_EQ(server_.requests("GET"), before + 3);
}

TEST_F(S3StoreTest, DamageIsDetected) {
  const std::string bytes = RandomBytes(20'000);
  auto digest = store_->Put(Name(5), One(bytes));
  ASSERT_TRUE(digest);
  const std::string whole = server_.Objects().at(key_);
  auto expect_corrupt = [&](const std::string& what) {
    for (auto [offset, n] : {std::pair{0, 20'000}, std::pair{4096, 15'904}, std::pair{16'384, 3616}}) {
      auto cold = Fresh();
      std::string out(static_cast<size_t>(n), '?');
      Status s = cold->Read(Name(5), *digest, static_cast<uint64_t>(offset), out.data(), out.size());
      EXPECT_TRUE(s.code() == Code::kCorrupt || s.code() == Code::kUnsupportedVersion)
          << what << " read at " << offset << ": " << s.ToString();
      EXPECT_TRUE(MessageContains(s, "5_0_0_1_77")) << s.ToString();
    }
  };
  for (size_t at : {size_t{19'000}, size_t{19'999}, whole.size() - 40, whole.size() - 20, whole.size() - 1}) {
    std::string damaged = whole;
    damaged[at] ^= 4;
    server_.SetObject(key_, damaged);
    expect_corrupt("a bit at " + std::to_string(at));
  }
  for (size_t size : {size_t{0}, size_t{1}, size_t{5000}, whole.size() - 1}) {
    server_.SetObject(key_, whole.substr(0, size));
    expect_corrupt("truncated to " + std::to_string(size));
  }
  server_.SetObject(key_, whole + "x");
  expect_corrupt("one byte more");
  // The same with a cached checksum table.
  std::string damaged = whole;
  damaged[50] ^= 1;
  server_.SetObject(key_, damaged);
  EXPECT_EQ(Read(*store_, *digest, 0, 100).find("corrupt: object 5_0_0_1_77: wrong checksum at offset 0"),
            0u);
  server_.SetObject(key_, whole);
  EXPECT_EQ(Read(*store_, *digest, 0, 100), bytes.substr(0, 100)) << "repaired";
}

TEST_F(S3StoreTest, BitFlipInTransitIsDetected) {
  const std::string bytes = RandomBytes(20'000);
  auto digest = store_->Put(Name(5), One(bytes));
  server_.Inject({.kind = Kind::kFlipBit, .method = "GET"});
  EXPECT_EQ(Read(*store_, *digest, 0, 20'000).find("corrupt"), 0u);
  EXPECT_TRUE(Read(*store_, *digest, 0, 20'000) == bytes);
}

TEST_F(S3StoreTest, DeniedRequestsBecomeIoErrors) {
  auto digest = store_->Put(Name(5), One("x"));
  ASSERT_TRUE(digest);
  server_.Deny({"GET", "PUT", "DELETE"});
  EXPECT_EQ(store_->Put(Name(6), One("x")).error().code(), Code::kIo);
  EXPECT_EQ(Read(*store_, *digest, 0, 1).find("input/output error"), 0u);
  EXPECT_EQ(store_->Delete(Name(5)).code(), Code::kIo);
  EXPECT_EQ(Fresh()->Size(Name(5)).error().code(), Code::kIo);
}

TEST_F(S3StoreTest, MissingBucketIsNotMissingObject) {
  auto store = MakeS3Store(std::shared_ptr<Client>(MakeClient([&] {
                             auto o = QuickOptions(server_);
                             o.bucket = "nowhere";
                             return o;
                           }())),
                           {"nowhere", "fs"});
  EXPECT_EQ(store->Size(Name(5)).error().code(), Code::kIo);
  char byte;
  EXPECT_EQ(store->Read(Name(5), 0, 0, &byte, 1).code(), Code::kIo);
}

TEST_F(S3StoreTest, ForeignKeysAreCounted) {
  ASSERT_TRUE(store_->Put(Name(5), One("x")));
  server_.SetObject("fs/objects/readme", "x");
  server_.SetObject("fs/objects/0000000000001/5_0_0_1_77", "in the wrong place");
  server_.SetObject("fs/objects/0000000000000/5_0_0_1_77.old", "x");
  server_.SetObject("fs/other", "not looked at");
  uint64_t foreign = 0, ours = 0;
  ASSERT_TRUE(store_->List(ObjectId(0), [&](const auto&) { return ++ours > 0; }, &foreign).ok());
  EXPECT_EQ(ours, 1u);
  EXPECT_EQ(foreign, 3u);
}

TEST_F(S3StoreTest, DeletesThousandObjectsInOneRequest) {
  std::vector<ObjectName> names;
  for (uint64_t i = 1; i <= 1000; ++i) {
    names.push_back(Name(i));
    server_.SetObject(ObjectKey(kLocation, names.back()), "x");
  }
  EXPECT_TRUE(store_->DeleteMany(names).ok());
  EXPECT_TRUE(server_.Objects().empty());
  EXPECT_EQ(server_.requests(""), 1u);
}

// ---- The probe and the marker

TEST_F(S3StoreTest, ProbeSucceedsAndLeavesNoObjects) {
  Status s = Probe(*client_, kLocation, false);
  EXPECT_TRUE(s.ok()) << s.ToString();
  EXPECT_TRUE(server_.Objects().empty());
  const auto puts = server_.requests("PUT");
  EXPECT_TRUE(Probe(*client_, kLocation, true).ok());
  EXPECT_EQ(server_.requests("PUT"), puts) << "a read-only probe must not write";
  server_.set_conditions(false);
  EXPECT_TRUE(Probe(*client_, kLocation, false).ok()) << "conditional writes are optional";
}

TEST_F(S3StoreTest, ProbeNamesFailedStep) {
  struct Case {
    const char* method;
    const char* step;
    const char* permission;
  };
  for (const Case& c : {Case{"PUT", "(writing)", "s3:PutObject"}, Case{"GET", "(reading)", "s3:GetObject"},
                        Case{"DELETE", "(deleting)", "s3:DeleteObject"}}) {
    server_.Deny({c.method});
    Status s = Probe(*client_, kLocation, false);
    EXPECT_TRUE(MessageContains(s, c.step) && MessageContains(s, c.permission) &&
                MessageContains(s, "s3://bucket/fs"))
        << s.ToString();
  }
  server_.Deny({});
  server_.Inject({.kind = Kind::kIgnoreRange, .method = "GET", .after = 1, .count = 2});
  Status s = Probe(*client_, kLocation, false);
  EXPECT_TRUE(MessageContains(s, "(reading ranges)")) << s.ToString();
  server_.ClearFaults();
  server_.Inject({.kind = Kind::kFlipBit, .method = "GET"});
  EXPECT_TRUE(MessageContains(Probe(*client_, kLocation, false), "different data"));
}

TEST_F(S3StoreTest, LocationBelongsToOneFileSystem) {
  ASSERT_EQ(CheckClaim(*client_, kLocation, "u1").code(), Code::kNotFound);
  ASSERT_TRUE(Claim(*client_, kLocation, "u1", "first").ok());
  EXPECT_TRUE(Claim(*client_, kLocation, "u1", "first").ok()) << "again";
  EXPECT_TRUE(CheckClaim(*client_, kLocation, "u1").ok());
  Status s = Claim(*client_, kLocation, "u2", "second");
  EXPECT_EQ(s.code(), Code::kExists);
  EXPECT_TRUE(MessageContains(s, "'first'") && MessageContains(s, "choose another")) << s.ToString();
  EXPECT_EQ(CheckClaim(*client_, kLocation, "u2").code(), Code::kExists);
  EXPECT_TRUE(Claim(*client_, {"bucket", "other"}, "u2", "second").ok());
  EXPECT_EQ(Unclaim(*client_, {"bucket", "other"}, "u1").code(), Code::kExists);
  EXPECT_TRUE(Unclaim(*client_, {"bucket", "other"}, "u2").ok());
  EXPECT_TRUE(Claim(*client_, {"bucket", "other"}, "u6", "the next").ok());
  server_.Inject({.kind = Kind::kLostReply, .method = "PUT"});
  EXPECT_TRUE(Claim(*client_, {"bucket", "third"}, "u3", "third").ok())
      << "the reply was lost, but the marker was written";
  server_.SetObject("torn/curvefs.json", "{\"curvefs\": 1");
  EXPECT_EQ(Claim(*client_, {"bucket", "torn"}, "u4", "x").code(), Code::kCorrupt);
  server_.SetObject("old/objects/0000000000000/5_0_0_1_77", "x");
  s = Claim(*client_, {"bucket", "old"}, "u5", "x");
  EXPECT_EQ(s.code(), Code::kExists);
  EXPECT_TRUE(MessageContains(s, "already holds objects")) << s.ToString();
}

}  // namespace
}  // namespace curvefs::store::cloud
