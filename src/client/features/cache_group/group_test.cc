// Tests of the protocol of cache groups, with honest and hostile parties. test/e2e/test_cache_groups.py has
// those with real processes.
#include <fcntl.h>
#include <gtest/gtest.h>

#include <filesystem>
#include <future>

#include "client/assembly/file_system.h"
#include "client/data/object_io.h"
#include "client/features/cache_group/cache_group.h"
#include "common/base/foreign_object.h"
#include "common/base/format.h"
#include "common/base/gcm.h"
#include "store/foreign_store.h"
#include "test/support/certificates.h"
#include "test/support/fault_object_store.h"
#include "test/support/memory_object_store.h"
#include "test/support/sim_disk.h"

namespace curvefs::group {
namespace {

using namespace std::chrono_literals;  // NOLINT

store::ObjectName NumberedObject(uint64_t id) {
  return {.object_id = ObjectId(id)};
}

TEST(RankMembers, FifthMemberTakesAFifthAndNothingElseMoves) {
  const Candidate members[] = {{11, 5}, {12, 5}, {13, 5}, {14, 5}, {15, 5}};
  int moved = 0;
  for (uint64_t id = 1; id <= 10'000; ++id) {
    const auto before = RankMembers(std::span(members, 4), NumberedObject(id), 1),
               after = RankMembers(members, NumberedObject(id), 2);
    moved += after[0] == 15;
    ASSERT_EQ(after[after[0] == 15], before[0]);
  }
  EXPECT_NEAR(moved, 2'000, 150);
}

TEST(RankMembers, SharesFollowTheWeights) {
  const Candidate members[] = {{1, 100}, {2, 300}};
  int small = 0;
  for (uint64_t id = 1; id <= 10'000; ++id) small += RankMembers(members, NumberedObject(id), 1)[0] == 1;
  EXPECT_NEAR(small, 2'500, 150);
}

// A member that replies to everything with the same bytes, after a delay.
class FakeMember {
 public:
  FakeMember(std::string bytes, Duration delay)
      : server_({.request = [=, this](net::Session&, const net::Request&,
                                      net::Reply reply) { loop_.After(delay, [=] { reply(bytes); }); }}),
        listener_(net::Listener::Open(loop_, {.address = {"127.0.0.1"}},
                                      {.connected = std::bind_front(&net::Server::Adopt, &server_)})
                      .value()) {}
  uint16_t port() const { return listener_->address().port; }

 private:
  net::AsioLoop loop_;
  net::Server server_;
  std::unique_ptr<net::Listener> listener_;
  LoopThread thread_{loop_, "fake-member"};
};

class CacheGroupTest : public testing::Test {
 protected:
  static constexpr uint64_t kHeavy = uint64_t{1} << 50;  // A member of this weight owns every object.

  CacheGroupTest() {
    for (size_t i = 0; i < data_.size(); ++i) data_[i] = static_cast<char>(i * i >> 7);
    digest_ = store_->Put(name_, {BufferSlice::CopyOf(data_)}).value();
    name_.hint.object_bytes = static_cast<uint32_t>(data_.size());
    cache_ = store::DiskCacheStore::Open(
                 disk_, std::unique_ptr<store::ObjectStore>(downloads_),
                 {.dirs = {"/cache"}, .uuid = "u", .free_space_ratio = 0, .serves_group = true})
                 .value();
    StartMember(nullptr);
  }
  void StartMember(std::shared_ptr<net::TlsContext> tls) {
    server_ =
        MemberServer::Start(
            *cache_, {.address = {"127.0.0.1"},
                      .tls = std::move(tls),
                      .authorize = [](const CacheRequest& request, auto&) { return request.offset() == 10; }})
            .value();
    server_->SetTicket("ticket");
    list_.Clear();
    List(server_->port(), 1);
  }
  void List(uint16_t port, uint64_t weight) {
    proto::CacheMember& member = *list_.add_member();
    member.set_id(port);
    member.set_address(fmt::format("127.0.0.1:{}", port));
    member.set_capacity(weight);
    member.set_ticket("ticket");
    peers_.SetMembers(list_);
  }
  // The client's own store is empty, so only the group can serve this.
  bool ReadsCorrectly() {
    const auto bytes = client_->ReadWhole(name_, digest_);
    return bytes && std::string_view((*bytes)->data(), (*bytes)->size()) == data_;
  }
  std::string EncodeReply(const std::string& data) {
    return Reply{Reply::Kind::kUnits, 0, data.size()}.EncodeHeader() +
           store::MakeTrailer({BufferSlice::CopyOf(data)}).bytes + data;
  }
  std::string FaultOf(const FakeMember& member) {
    peers_.SetMembers(list_);  // Waits for the loop.
    return std::map(peers_.view()->avoided)[fmt::format("127.0.0.1:{}", member.port())];
  }

  std::string data_ = std::string(600'001, '\0');
  store::ObjectName name_ = NumberedObject(1);
  uint32_t digest_ = 0;
  test::SimDisk disk_;
  std::unique_ptr<store::ObjectStore> store_ = store::MakeMemoryObjectStore();
  test::FaultObjectStore* downloads_ = new test::FaultObjectStore(*store_, 1);  // Owned by cache_.
  std::unique_ptr<store::DiskCacheStore> cache_;
  std::unique_ptr<MemberServer> server_;
  proto::JoinCacheGroupResponse list_;
  Peers peers_{nullptr, ""};
  GroupReader reader_{peers_};
  std::unique_ptr<store::ObjectStore> client_ = reader_.Wrap(store::MakeMemoryObjectStore());
};

TEST_F(CacheGroupTest, SlowDownloadIsSharedAndNotMistakenForDeath) {
  downloads_->HoldReads(true);
  std::string own(data_.size(), '?');
  std::vector<std::future<bool>> reads;
  reads.push_back(std::async([&] { return cache_->Read(name_, digest_, 0, own.data(), own.size()).ok(); }));
  downloads_->AwaitBlockedReads(1);
  for (int i = 0; i < 12; ++i) reads.push_back(std::async([&] { return ReadsCorrectly(); }));
  EXPECT_EQ(reads.back().wait_for(1s), std::future_status::timeout);
  downloads_->HoldReads(false);
  for (auto& read : reads) EXPECT_TRUE(read.get());
  EXPECT_EQ(downloads_->reads(), 1u);
}

TEST_F(CacheGroupTest, ServesUnalignedRanges) {
  ASSERT_TRUE(reader_.Warm(name_, digest_).ok());
  for (const auto& [offset, n] : {std::pair<size_t, size_t>{0, 1}, {4'095, 2}, {5, 599'996}, {600'000, 1}}) {
    std::string out(n, '?');
    EXPECT_TRUE(client_->Read(name_, digest_, offset, out.data(), n).ok() && out == data_.substr(offset, n))
        << offset;
  }
  char beyond[2];
  EXPECT_FALSE(client_->Read(name_, digest_, 600'000, beyond, 2).ok());
}

TEST_F(CacheGroupTest, SecondOwnerServesWhenTheFirstSendsWrongData) {
  const std::string right = EncodeReply(data_);
  for (const std::string& wrong :
       {right.substr(0, right.size() - 1), right.substr(0, right.size() - 4) + "flip",
        EncodeReply(std::string(data_.size(), 'x')), Reply{Reply::Kind::kRange}.EncodeHeader(),
        Reply{Reply::Kind::kUnits, 0, UINT64_MAX}.EncodeHeader(), std::string("junk")}) {
    const FakeMember corrupt(wrong, 0s);
    List(corrupt.port(), kHeavy);
    EXPECT_TRUE(ReadsCorrectly());
    EXPECT_TRUE(FaultOf(corrupt).starts_with("it has sent")) << FaultOf(corrupt);
    list_.mutable_member()->RemoveLast();
    peers_.SetMembers(list_);
  }
}

TEST_F(CacheGroupTest, SecondOwnerServesWhenTheFirstIsSilent) {
  const FakeMember silent("", 1h);
  List(silent.port(), kHeavy);
  EXPECT_TRUE(ReadsCorrectly());
  EXPECT_EQ(FaultOf(silent), "it does not reply");
}

TEST_F(CacheGroupTest, MemberIsAvoidedWhenItIsMuchSlowerThanTheOthers) {
  for (int i = 0; i < 50; ++i) ASSERT_TRUE(ReadsCorrectly());
  const FakeMember slow(EncodeReply(data_), 450ms);
  List(slow.port(), kHeavy);
  for (int i = 0; i < 20 && FaultOf(slow).empty(); ++i) ASSERT_TRUE(ReadsCorrectly());
  EXPECT_EQ(FaultOf(slow), "it is slow");
}

TEST_F(CacheGroupTest, MemberIsAvoidedWhenOnlyItsDownloadsAreSlow) {
  ASSERT_TRUE(ReadsCorrectly());
  const FakeMember slow(Reply{Reply::Kind::kDownloading, 200, 60'000}.EncodeHeader(), 0s);
  List(slow.port(), kHeavy);
  for (int i = 0; i < 3; ++i) EXPECT_TRUE(ReadsCorrectly());
  EXPECT_TRUE(FaultOf(slow).contains("downloads slowly"));
}

TEST_F(CacheGroupTest, ForeignKeyNeedsAFileEvenWithoutConfinement) {
  const auto name = store::ForeignBlockName(ForeignObject{1, "excluded", "etag"}.Encode(), 100, 0);
  EXPECT_EQ(reader_.Warm(name, 0).code(), Code::kAccessDenied);
}

TEST_F(CacheGroupTest, OwnObjectCannotHaveTheNameOfAForeignBlock) {
  auto name = store::ForeignBlockName(ForeignObject{1, "key", "etag"}.Encode(), 100, 0);
  name.foreign = nullptr;
  EXPECT_EQ(reader_.Warm(name, store_->Put(name, {BufferSlice::Zeros(100)}).value()).code(), Code::kInvalid);
}

TEST_F(CacheGroupTest, TenantCannotOccupyAllDownloads) {
  list_.mutable_member(0)->set_ticket(std::string(HmacSha256("ticket", "/a").view()));
  Peers tenant(nullptr, "/a");
  tenant.SetMembers(list_);
  downloads_->HoldReads(true);
  CacheRequest request;
  for (uint64_t id = 2; id < 100; ++id) {
    const auto name = NumberedObject(id);
    request = MakeRequest(CacheRequest::WARM, name, store_->Put(name, {BufferSlice::Zeros(20)}).value());
    request.set_offset(10);
    request.set_size(1);
    tenant.Notify(server_->port(), request);
  }
  EXPECT_EQ(tenant.Call(server_->port(), request).value_or(Reply()).kind, Reply::Kind::kDownloading);
  // The store reports a missing object without a read, so this needs only a free thread.
  EXPECT_EQ(reader_.Warm(NumberedObject(1'000), 0).code(), Code::kNotFound);
  downloads_->HoldReads(false);
}

TEST_F(CacheGroupTest, TicketEndsWithTheSecondChange) {
  server_->SetTicket("second");
  EXPECT_TRUE(ReadsCorrectly());
  server_->SetTicket("third");
  EXPECT_FALSE(ReadsCorrectly());
}

TEST_F(CacheGroupTest, TenantGetsOnlyTheAuthorizedBytes) {
  list_.mutable_member(0)->set_ticket(std::string(HmacSha256("ticket", "/a").view()));
  name_.hint.packed = true;
  const auto call = [&](const std::string& subdir, CacheRequest::Kind kind, uint32_t offset) {
    Peers tenant(nullptr, subdir);
    tenant.SetMembers(list_);
    CacheRequest request = MakeRequest(kind, name_, digest_);
    request.set_offset(offset);
    request.set_size(5);
    return tenant.Call(server_->port(), request);
  };
  EXPECT_EQ(call("/a", CacheRequest::READ, 11).error().code(), Code::kAccessDenied);
  EXPECT_EQ(call("/a", CacheRequest::EVICT, 10).error().code(), Code::kAccessDenied);
  for (const char* other : {"", "/b"})
    EXPECT_EQ(call(other, CacheRequest::READ, 10).error().code(), Code::kNotPermitted);
  EXPECT_EQ(downloads_->reads(), 0u);
  ASSERT_TRUE(cache_->Warm(name_, digest_).ok());
  EXPECT_EQ(call("/a", CacheRequest::READ, 10).value().body(), data_.substr(10, 5));
}

TEST_F(CacheGroupTest, BackupsAreNotServed) {
  const CacheRequest request = MakeRequest(CacheRequest::READ, NumberedObject(store::kFirstBackupObjectId));
  EXPECT_EQ(peers_.Call(server_->port(), request).error().code(), Code::kInvalid);
}

TEST_F(CacheGroupTest, TlsNeedsTheFingerprintAndACertificateOfTheCluster) {
  std::string dir = testing::TempDir() + "group-XXXXXX";
  ASSERT_NE(::mkdtemp(dir.data()), nullptr);
  const auto issue = [&](const char* name) {
    return test::Authority(dir, name).Issue("mount", false, net::Authority::Use::kClient);
  };
  const net::TlsFiles files = issue("cluster");
  const auto tls = net::LoadTls(files).value();
  const std::string fingerprint = tls->UseTemporaryCertificate().value();
  StartMember(tls);
  const auto reads = [&](const net::TlsFiles& own, const std::string& expected) {
    Peers peers(net::LoadTls(own).value(), "");
    list_.mutable_member(0)->set_certificate(expected);
    peers.SetMembers(list_);
    return GroupReader(peers).Wrap(store::MakeMemoryObjectStore())->ReadWhole(name_, digest_).has_value();
  };
  EXPECT_TRUE(reads(files, fingerprint));
  EXPECT_FALSE(reads(files, "sha256:" + std::string(64, '0')));
  EXPECT_FALSE(reads(files, ""));
  EXPECT_FALSE(reads(issue("other"), fingerprint));
  EXPECT_FALSE(reads({}, fingerprint));
  std::filesystem::remove_all(dir);
}

TEST(TenantCheck, AllowsOnlyTheBytesOfFilesInTheDirectory) {
  test::SimDisk disk;
  fs::FileSystemOptions options;
  options.data.flush_age = 1h;
  options.data.staged_max = 0;
  const auto file_system = fs::FileSystem::Open(disk, Clock::System(), "/fs", options).value();
  client::MetaClient& meta = file_system->meta();
  vfs::Vfs& vfs = file_system->vfs();
  const auto mkdir = [&](InodeId parent, std::string_view name) {
    return meta.Execute(meta::CreateOp{.parent = parent, .name = name, .mode = S_IFDIR | 0755}).value().id;
  };
  const auto write = [&](InodeId dir, const char* name, size_t n) {
    const auto file = vfs.Create({}, dir, name, 0644, O_WRONLY).value();
    EXPECT_TRUE(vfs.Write(file.entry.inode.id, file.opened.handle, 0,
                          BufferSlice::CopyOf(std::string(n, *name)), {}));
    return file.entry.inode.id;
  };
  const InodeId inside = mkdir(mkdir(kRootInode, "a"), "sub"), outside = mkdir(kRootInode, "b");
  const InodeId own = write(inside, "small", 9'000), other = write(outside, "tiny", 9'000);
  const InodeId own_large = write(inside, "large", 2 << 20), other_large = write(outside, "huge", 2 << 20);
  ASSERT_TRUE(vfs.SyncFs().ok());
  const auto record = [&](InodeId file) { return meta.GetChunkRecords(file, 0, 1).value().at(0); };
  ASSERT_EQ(record(own).object_id, record(other).object_id);

  // Requests `size` bytes of `target`, and claims that they belong to `file`.
  const auto allows = [&](InodeId file, InodeId target, uint32_t size, bool packed, bool encoded = false) {
    const data::ObjectRef object = data::RefOf(meta.object_fs(), file, record(target));
    CacheRequest request = MakeRequest(CacheRequest::READ, object.name, object.digest);
    request.set_subdir("/a");
    request.set_offset(size > 0 ? static_cast<uint32_t>(record(target).object_offset) : 0);
    request.set_size(size);
    request.set_packed(packed);
    return TenantCheck(meta, encoded).Allows(request, ObjectOf(request).value());
  };
  EXPECT_TRUE(allows(own, own, 9'000, true));
  EXPECT_TRUE(allows(own_large, own_large, 0, false, /*encoded=*/true));
  EXPECT_FALSE(allows(own, own, 9'001, true));
  EXPECT_FALSE(allows(own, own, 0, true)) << "the whole pack";
  EXPECT_FALSE(allows(own, own, 9'000, false)) << "the reply would have whole checksum units";
  EXPECT_FALSE(allows(own, own, 9'000, true, /*encoded=*/true));
  for (const InodeId claimed : {own, own_large, other, other_large, InodeId(), InodeId(UINT64_MAX)}) {
    EXPECT_FALSE(allows(claimed, other, 9'000, true));
    EXPECT_FALSE(allows(claimed, other_large, 0, false));
  }
}

}  // namespace
}  // namespace curvefs::group
