// Attacks with a valid but limited token, sent through the request handlers: naming foreign objects, using
// foreign handles, storing plaintext in an encrypted file system and acting as a squashed user.
#include "common/base/foreign_object.h"
#include "meta/model/keys.h"
#include "meta/model/object_grants.h"
#include "meta/proto/meta_methods.h"
#include "server/metaserver/handlers/handlers_fixture_test.h"

namespace curvefs::metaserver {
namespace {

constexpr uint64_t kSize = 4096;  // Of every object and record.

struct Client {
  std::string token;
  std::string subdir{};  // Empty: the whole file system.
  bool read_only = false;
  uint64_t session = 0, sequence = 0;
  meta::Squash squash{};
};

class AccessTest : public HandlersTest {
 protected:
  void SetUp() override {
    ASSERT_NO_FATAL_FAILURE(Open({raft::ReplicaId(1)}));
    const uint64_t ann_dir = Make(1, "ann", S_IFDIR | 0755).inode().inode_id();
    const uint64_t bob_dir = Make(1, "bob", S_IFDIR | 0755).inode().inode_id();
    ann_file = Make(ann_dir, "f").inode().inode_id();
    ann_other = Make(ann_dir, "g").inode().inode_id();
    bob_file = Make(bob_dir, "f").inode().inode_id();
    for (Client* client : {&admin, &ann, &bob, &reader}) OpenSession(*client);
  }

  // Sends the request as MetaServer does after it has checked the client's token.
  template <typename Response, typename Request>
  Response As(Client& client, std::string_view name, Request request) {
    request.mutable_header()->set_token(client.token);
    request.mutable_header()->set_session_id(client.session);
    request.mutable_header()->set_sequence(++client.sequence);
    target.subdir = client.subdir.empty() ? nullptr : std::make_shared<std::string>(client.subdir);
    target.read_only = client.read_only;
    target.squash = client.squash;
    const auto response = Call<Response>(name, request);
    target.subdir = nullptr;
    target.read_only = false;
    target.squash = {};
    return response;
  }
  // Any response parses as a message that has only a header.
  template <typename Request>
  Code Try(Client& client, std::string_view name, const Request& request) {
    return CodeOf(As<proto::CloseSessionResponse>(client, name, request));
  }

  void OpenSession(Client& client) {
    client.session = 0;
    client.session =
        As<proto::OpenSessionResponse>(client, "OpenSession", proto::OpenSessionRequest()).session_id();
    client.sequence = 0;
    ASSERT_NE(client.session, 0u);
  }
  uint64_t NewIds(Client& client, uint32_t count = 1) {
    proto::AllocateObjectIdsRequest request;
    request.set_count(count);
    const auto response = As<proto::AllocateObjectIdsResponse>(client, "AllocateObjectIds", request);
    EXPECT_EQ(CodeOf(response), Code::kOk);
    return response.chunk_id();
  }
  static proto::S3ChunkInfo Object(uint64_t id, uint64_t object_inode = 0) {
    proto::S3ChunkInfo chunk;
    chunk.set_chunk_id(id);
    chunk.set_object_inode(object_inode);
    chunk.set_len(kSize);
    chunk.set_size(kSize);
    return chunk;
  }
  static proto::S3ChunkInfo Plaintext() {
    proto::S3ChunkInfo chunk;
    chunk.set_len(kSize);
    chunk.set_inline_data(std::string(kSize, 'x'));
    return chunk;
  }
  Code Append(Client& client, const std::vector<uint64_t>& inodes, const proto::S3ChunkInfo& chunk) {
    proto::AppendChunksRequest request;
    for (const uint64_t inode : inodes) {
      auto* file = request.add_file();
      file->set_inode_id(inode);
      *file->add_chunk() = chunk;
    }
    return Try(client, "AppendChunks", request);
  }
  proto::ListChunksResponse Chunks(uint64_t inode) {
    proto::ListChunksRequest request;
    request.set_inode_id(inode);
    request.set_len(kSize);
    return As<proto::ListChunksResponse>(admin, "ListChunks", request);
  }
  // Replaces all records of the file with `after`.
  Code Replace(Client& client, uint64_t inode, const proto::S3ChunkInfo& after) {
    proto::ReplaceChunksRequest request;
    auto* file = request.add_file();
    file->set_inode_id(inode);
    *file->mutable_before() = Chunks(inode).chunk();
    *file->add_after() = after;
    return Try(client, "ReplaceChunks", request);
  }
  Code Clone(Client& client, uint64_t from, uint64_t to) {
    proto::CloneRangeRequest request;
    request.set_from_inode_id(from);
    request.set_to_inode_id(to);
    request.set_len(kSize);
    return Try(client, "CloneRange", request);
  }
  void Truncate(Client& client, uint64_t inode) {
    proto::UpdateInodeRequest request;
    request.set_inode_id(inode);
    request.set_length(0);
    ASSERT_EQ(Try(client, "UpdateInode", request), Code::kOk);
  }
  // Returns the object ids in the committed keys that begin with `prefix`.
  std::vector<uint64_t> IdsUnder(const std::string& prefix) {
    std::vector<uint64_t> ids;
    const auto add = [&](std::string_view key, std::string_view) {
      meta::ParsedKey parsed;
      EXPECT_TRUE(meta::ParseKey(key, &parsed));
      ids.push_back(parsed.object_id.value);
      return true;
    };
    EXPECT_TRUE(copyset->store().Scan(prefix, kv::PrefixEnd(prefix), add).ok());
    return ids;
  }
  std::vector<uint64_t> Freed() {
    return IdsUnder(meta::KindPrefix(fs.fs, PartitionId(0), meta::KeyKind::kFree));
  }
  std::vector<uint64_t> GrantEnds() { return IdsUnder(meta::GrantPrefix(fs.fs)); }

  Client admin{.token = "admin"};
  Client ann{.token = "ann", .subdir = "/ann"};
  Client bob{.token = "bob", .subdir = "/bob"};
  Client reader{.token = "reader", .read_only = true};
  uint64_t ann_file = 0, ann_other = 0, bob_file = 0;
};
using Ids = std::vector<uint64_t>;

using ObjectGrantTest = AccessTest;

TEST_F(ObjectGrantTest, AppendRejectsObjectOfAnotherFile) {
  const uint64_t victim = NewIds(admin);
  ASSERT_EQ(Append(admin, {bob_file}, Object(victim)), Code::kOk);
  NewIds(ann, 10);
  EXPECT_EQ(Append(ann, {ann_file}, Object(victim, bob_file)), Code::kAccessDenied);
  EXPECT_EQ(Append(ann, {ann_file}, Object(victim)), Code::kAccessDenied) << "reference counts are by id";
  ann.session = 0;
  EXPECT_EQ(Append(ann, {ann_file}, Object(victim, bob_file)), Code::kAccessDenied);
  EXPECT_EQ(Chunks(ann_file).chunk_size(), 0);
  Truncate(ann, ann_file);
  EXPECT_EQ(Freed(), Ids{});
}

TEST_F(ObjectGrantTest, ReplaceAndCloneRejectObjectOfAnotherFile) {
  const uint64_t victim = NewIds(bob), own = NewIds(ann, 2);
  ASSERT_EQ(Append(bob, {bob_file}, Object(victim)), Code::kOk);
  ASSERT_EQ(Append(ann, {ann_file}, Object(own)), Code::kOk);
  EXPECT_EQ(Replace(ann, ann_file, Object(victim, bob_file)), Code::kAccessDenied);
  EXPECT_EQ(Clone(ann, bob_file, ann_file), Code::kAccessDenied);
  EXPECT_EQ(Replace(ann, ann_file, Object(own + 1)), Code::kOk);
  Truncate(ann, ann_file);
  EXPECT_EQ(Freed(), (Ids{own, own + 1}));
}

TEST_F(ObjectGrantTest, RejectsIdsThatOthersWillUse) {
  const uint64_t of_bob = NewIds(bob), of_admin = NewIds(admin), own = NewIds(ann);
  for (const uint64_t id : {of_bob, of_admin, own + 1, uint64_t{1} << 62, meta::kLoanBit - 1})
    EXPECT_EQ(Append(ann, {ann_file}, Object(id, bob_file)), Code::kAccessDenied) << id;
  EXPECT_EQ(Append(ann, {ann_file}, Object(~uint64_t{0}, bob_file)), Code::kInvalid);
  EXPECT_EQ(Append(bob, {bob_file}, Object(of_bob)), Code::kOk);
}

TEST_F(ObjectGrantTest, CommittedIdCannotFreeCloneOutsideSubtree) {
  const uint64_t id = NewIds(ann, 10) + 5;
  ASSERT_EQ(Append(ann, {ann_file}, Object(id)), Code::kOk);
  ASSERT_EQ(Clone(admin, ann_file, bob_file), Code::kOk);
  Truncate(ann, ann_file);
  EXPECT_EQ(Append(ann, {ann_file}, Object(id)), Code::kAccessDenied);
  Truncate(ann, ann_file);
  EXPECT_EQ(Freed(), Ids{});
}

TEST_F(ObjectGrantTest, RejectsObjectNamedAfterAnotherPartition) {
  const uint64_t foreign = MakeInodeId(PartitionId(1), 2).value;
  EXPECT_EQ(Append(ann, {ann_file}, Object(NewIds(ann), foreign)), Code::kInvalid);
}

TEST_F(ObjectGrantTest, AcceptsPacksClonesAndAnyCommitOrder) {
  const uint64_t first = NewIds(ann, 4);
  EXPECT_EQ(Append(ann, {ann_file, ann_other}, Object(first + 2, ann_file)), Code::kOk);
  EXPECT_EQ(GrantEnds(), (Ids{first + 1, first + 3}));
  for (const uint64_t id : {first, first + 3, first + 1})
    EXPECT_EQ(Append(ann, {ann_file}, Object(id)), Code::kOk) << id;
  EXPECT_EQ(GrantEnds(), Ids{});
  EXPECT_EQ(Clone(ann, ann_file, ann_other), Code::kOk);
  EXPECT_EQ(Chunks(ann_other).chunk(0).chunk_id(), first + 1);
}

TEST_F(ObjectGrantTest, SurvivesFailoverRetryAndNewSession) {
  const uint64_t first = NewIds(ann, 2);
  ASSERT_EQ(Append(ann, {ann_file}, Object(first)), Code::kOk);
  ASSERT_NO_FATAL_FAILURE(Start());
  --ann.sequence;
  EXPECT_EQ(Append(ann, {ann_file}, Object(first)), Code::kOk) << "the retry gets the cached reply";
  ASSERT_EQ(Try(ann, "CloseSession", proto::CloseSessionRequest()), Code::kOk);
  OpenSession(ann);
  EXPECT_EQ(Append(ann, {ann_other}, Object(first)), Code::kAccessDenied);
  EXPECT_EQ(Append(ann, {ann_other}, Object(first + 1)), Code::kOk);
}

TEST_F(ObjectGrantTest, UnusedIdsExpire) {
  const uint64_t old = NewIds(bob);
  loop.Advance(meta::kGrantLifetime - std::chrono::minutes(1));
  const uint64_t recent = NewIds(ann);
  EXPECT_EQ(GrantEnds(), (Ids{old, recent}));
  loop.Advance(std::chrono::minutes(1));
  const uint64_t fresh = NewIds(ann);
  EXPECT_EQ(GrantEnds(), (Ids{recent, fresh}));
  EXPECT_EQ(Append(bob, {bob_file}, Object(old)), Code::kAccessDenied);
}

using HandleOwnerTest = AccessTest;

TEST_F(HandleOwnerTest, SessionRejectsOtherTokensAlsoAfterFailover) {
  for (int term = 0; term < 2; ++term) {
    for (Client thief : {reader, bob, Client{}}) {
      thief.session = admin.session;
      EXPECT_EQ(Try(thief, "CloseSession", proto::CloseSessionRequest()), Code::kNotPermitted);
    }
    // Each request type has its header in field 1, so this message is valid for all of them.
    Client thief = reader;
    thief.session = admin.session;
    for (const MetaMethod& method : MetaMethods())
      EXPECT_EQ(Try(thief, method.name, proto::CloseSessionRequest()), Code::kNotPermitted) << method.name;
    EXPECT_EQ(Try(admin, "RenewSession", proto::RenewSessionRequest()), Code::kOk);
    ASSERT_NO_FATAL_FAILURE(Start());
  }
  EXPECT_EQ(Try(reader, "CloseSession", proto::CloseSessionRequest()), Code::kOk);
  EXPECT_EQ(Try(reader, "RenewSession", proto::RenewSessionRequest()), Code::kFenced);
}

TEST_F(HandleOwnerTest, PinIsInvisibleToOtherTokens) {
  proto::PinStateRequest hold;
  hold.set_hold_ms(5'000);
  const uint64_t pin = As<proto::PinStateResponse>(admin, "PinState", hold).pin();
  proto::ResumeChangesRequest resume;
  proto::ReadSnapshotRequest read;
  proto::UnpinStateRequest unpin;
  resume.set_pin(pin);
  read.set_pin(pin);
  unpin.set_pin(pin);
  EXPECT_EQ(Try(reader, "ResumeChanges", resume), Code::kNotFound);
  EXPECT_EQ(Try(reader, "ReadSnapshot", read), Code::kNotFound);
  EXPECT_EQ(Try(reader, "UnpinState", unpin), Code::kOk) << "as for a pin that does not exist";
  EXPECT_EQ(Try(admin, "ResumeChanges", resume), Code::kOk);
  EXPECT_EQ(Try(admin, "ReadSnapshot", read), Code::kOk);
  EXPECT_EQ(Try(admin, "UnpinState", unpin), Code::kOk);
  EXPECT_EQ(Try(admin, "ReadSnapshot", read), Code::kNotFound);
}

TEST_F(HandleOwnerTest, UsageRepairNeedsWriteAccess) {
  ASSERT_TRUE(Format(2, "second").ok());
  now = 2;
  proto::CheckUsageRequest check;
  EXPECT_EQ(Try(reader, "CheckUsage", check), Code::kOk);
  check.set_repair(true);
  EXPECT_EQ(Try(reader, "CheckUsage", check), Code::kNotPermitted);
  EXPECT_EQ(Try(admin, "CheckUsage", check), Code::kOk);
}

TEST_F(HandleOwnerTest, SubtreeTokenCannotDropFreedObjects) {
  const uint64_t id = NewIds(bob);
  ASSERT_EQ(Append(bob, {bob_file}, Object(id)), Code::kOk);
  Truncate(bob, bob_file);
  proto::DropFreedRequest drop;
  *drop.mutable_object() =
      As<proto::ListFreedResponse>(admin, "ListFreed", proto::ListFreedRequest()).object();
  EXPECT_EQ(Try(ann, "DropFreed", drop), Code::kAccessDenied);
  EXPECT_EQ(Freed(), Ids{id});
  EXPECT_EQ(Try(admin, "DropFreed", drop), Code::kOk);
  EXPECT_EQ(Freed(), Ids{});
}

struct SilentLink final : ClientLink {
  uint64_t number() const override { return 1; }
  void Send(uint16_t, std::string) override {}
};

class EncryptedFsTest : public AccessTest {
 protected:
  void SetUp() override {
    ASSERT_NO_FATAL_FAILURE(AccessTest::SetUp());
    now = 2;
    std::optional<Status> formatted;
    copyset->Format({.fs = FsId(now),
                     .uuid = std::string(16, 'e'),
                     .chunk_size = kChunkSize,
                     .block_size = kBlockSize,
                     .encrypted = true},
                    {PartitionId(0)}, 0, 0, [&](Status s) { formatted = s; });
    for (int i = 0; i < 100 && !formatted; ++i) Turn();
    ASSERT_TRUE(formatted && formatted->ok());
    file = Make(1, "f").inode().inode_id();
  }
  uint64_t file = 0;
};

TEST_F(EncryptedFsTest, AppendAndReplaceRejectPlaintext) {
  const uint64_t id = NewIds(admin);
  ASSERT_EQ(Append(admin, {file}, Object(id)), Code::kOk);
  for (int term = 0; term < 2; ++term) {
    EXPECT_EQ(Append(admin, {file}, Plaintext()), Code::kInvalid);
    EXPECT_EQ(Replace(admin, file, Plaintext()), Code::kInvalid);
    ASSERT_NO_FATAL_FAILURE(Start());
  }
  ASSERT_EQ(Chunks(file).chunk_size(), 1);
  EXPECT_EQ(Chunks(file).chunk(0).chunk_id(), id);
  now = 1;
  EXPECT_EQ(Append(admin, {ann_file}, Plaintext()), Code::kOk) << "this file system is not encrypted";
}

TEST_F(EncryptedFsTest, RepairAndTransactionRejectPlaintext) {
  const auto batch_of = [&](std::string data) {
    kv::WriteBatch batch;
    batch.Set(meta::ChunkKey(FsId(now), InodeId(file), 0, 1),
              meta::EncodeChunk(InodeId(file), {.len = 6, .inline_data = std::move(data)}));
    return std::string(batch.encoded());
  };
  proto::CommitTransactionRequest commit;
  commit.set_transaction(std::string(16, 't'));
  commit.mutable_part()->set_writes(batch_of("forged"));
  EXPECT_EQ(Try(admin, "CommitTransaction", commit), Code::kInvalid);

  ASSERT_EQ(Try(admin, "LockForRepair", proto::LockForRepairRequest()), Code::kOk);
  proto::WriteRecordsRequest write;
  write.set_records(batch_of("forged"));
  EXPECT_EQ(Try(admin, "WriteRecords", write), Code::kInvalid);
  write.set_records(batch_of(""));
  EXPECT_EQ(Try(admin, "WriteRecords", write), Code::kOk) << "a hole contains no data";
}

TEST_F(EncryptedFsTest, DelegatedAppendRejectsPlaintext) {
  target.link = std::make_shared<SilentLink>();
  proto::AcquireDelegationRequest acquire;
  acquire.set_inode_id(kRootInode.value);
  EXPECT_TRUE(As<proto::AcquireDelegationResponse>(admin, "AcquireDelegation", acquire).encrypted());
  proto::AppendChunksRequest append;
  append.add_file()->set_inode_id(file);
  *append.mutable_file(0)->add_chunk() = Plaintext();
  proto::ApplyOperationsRequest batch;
  batch.add_operation()->set_method(std::to_underlying(proto::MetaCall::kAppendChunks));
  batch.mutable_operation(0)->set_request(append.SerializeAsString());
  EXPECT_EQ(Try(admin, "ApplyOperations", batch), Code::kInvalid);
  EXPECT_EQ(Chunks(file).chunk_size(), 0);
}

class SquashTest : public AccessTest {
 protected:
  void SetUp() override {
    ASSERT_NO_FATAL_FAILURE(AccessTest::SetUp());
    OpenSession(root_squashed);
    OpenSession(all_squashed);
  }
  template <typename Op>
  Code Send(Client& client, const Op& op) {
    typename proto::OpRpc<Op>::Request request;
    proto::OpRpc<Op>::EncodeRequest(op, &request);
    return Try(client, proto::OpRpc<Op>::kName, request);
  }
  Code CreateAs(Client& client, uint32_t uid, uint32_t gid, uint32_t mode = S_IFREG | 0644) {
    return Send(
        client,
        meta::CreateOp{
            .parent = kRootInode, .name = std::to_string(++names), .mode = mode, .uid = uid, .gid = gid});
  }
  meta::Inode InodeOf(uint64_t id) { return FromWire(Chunks(id).inode()); }

  Client root_squashed{.token = "root", .squash = {.mode = meta::Squash::Mode::kRoot}};
  Client all_squashed{.token = "all", .squash = {.mode = meta::Squash::Mode::kAll, .uid = 7, .gid = 8}};
  int names = 0;
};

TEST_F(SquashTest, CreatesOnlyForUsersWhoAreNotSquashed) {
  EXPECT_EQ(CreateAs(root_squashed, 0, 5), Code::kAccessDenied);
  EXPECT_EQ(CreateAs(root_squashed, 5, 0), Code::kAccessDenied);
  EXPECT_EQ(CreateAs(root_squashed, 5, 5, S_IFBLK | 0666), Code::kAccessDenied);
  EXPECT_EQ(CreateAs(root_squashed, 5, 5), Code::kOk);
  EXPECT_EQ(CreateAs(all_squashed, 5, 8), Code::kAccessDenied);
  EXPECT_EQ(CreateAs(all_squashed, 7, 8), Code::kOk);
}

TEST_F(SquashTest, CannotSetPrivilegedAttributes) {
  const InodeId file(ann_file), of_root(bob_file);
  ASSERT_EQ(Send(admin, meta::SetAttrOp{.inode = of_root, .uid = 0}), Code::kOk);
  for (const meta::SetAttrOp& op : {meta::SetAttrOp{.inode = file, .uid = 0},
                                    {.inode = file, .mode = 02755},
                                    {.inode = file, .protection = meta::kImmutable},
                                    {.inode = of_root, .mode = 04755},
                                    {.inode = of_root, .uid = 5}})
    EXPECT_EQ(Send(root_squashed, op), Code::kAccessDenied);
  EXPECT_EQ(Send(all_squashed, meta::SetAttrOp{.inode = file, .mode = 0600}), Code::kAccessDenied);
  EXPECT_EQ(Send(root_squashed, meta::SetAttrOp{.inode = file, .mode = 0600, .gid = 5}), Code::kOk);
  EXPECT_EQ(Send(root_squashed, meta::SetAttrOp{.inode = file, .gid = 0}), Code::kAccessDenied);
  for (const char* name : {"trusted.a", "security.capability"})
    EXPECT_EQ(Send(root_squashed, meta::SetXattrOp{file, name, "x"}), Code::kAccessDenied);
  EXPECT_EQ(Send(root_squashed, meta::SetXattrOp{file, "user.a", "x"}), Code::kOk);
}

TEST_F(SquashTest, CannotChangeOwnerAlongWithData) {
  proto::AppendChunksRequest request;
  auto* file = request.add_file();
  file->set_inode_id(ann_file);
  *file->add_chunk() = Plaintext();
  ToWire(meta::SetAttrOp{.inode = InodeId(ann_file), .uid = 0}, file->mutable_attributes());
  ASSERT_EQ(Try(root_squashed, "AppendChunks", request), Code::kOk);
  EXPECT_EQ(InodeOf(ann_file).length, kSize);
  EXPECT_EQ(InodeOf(ann_file).uid, 10u);
}

TEST_F(SquashTest, RestrictedTokensSendNeitherRecordsNorLoans) {
  for (Client* client : {&root_squashed, &ann}) {
    for (const char* method : {"GetRecords", "PrepareTransaction", "CommitTransaction", "FinishTransaction",
                               "ConcludeTransaction", "LendRange", "BorrowRange"})
      EXPECT_EQ(Try(*client, method, proto::CloseSessionRequest()), Code::kAccessDenied) << method;
  }
}

TEST_F(AccessTest, RefusesExtentsThatFsckWouldReport) {
  proto::S3ChunkInfo extent = Object(NewIds(ann));
  extent.set_size(kBlockSize + 1);
  EXPECT_EQ(Append(ann, {ann_file}, extent), Code::kInvalid);
  extent.set_size(kSize);
  EXPECT_EQ(Append(ann, {ann_file, ann_other}, extent), Code::kInvalid) << "the object would have two names";
  ASSERT_EQ(Append(ann, {ann_file}, extent), Code::kOk);
  proto::S3ChunkInfo past_the_end = Plaintext();
  past_the_end.set_offset(1);
  ASSERT_EQ(Replace(ann, ann_file, past_the_end), Code::kOk);
  EXPECT_EQ(Chunks(ann_file).chunk(0).chunk_id(), extent.chunk_id());
}

TEST_F(SquashTest, CannotAdministerFileSystem) {
  EXPECT_EQ(Try(root_squashed, "WriteRecords", proto::WriteRecordsRequest()), Code::kAccessDenied);
  EXPECT_EQ(Try(root_squashed, "SetQuota", proto::SetQuotaRequest()), Code::kAccessDenied);
  EXPECT_EQ(Try(root_squashed, "CloneEntries", proto::CloneEntriesRequest()), Code::kAccessDenied);
  EXPECT_EQ(Try(root_squashed, "UpdateSnapshots", proto::UpdateSnapshotsRequest()), Code::kAccessDenied);
}

TEST_F(SquashTest, RestrictedTokensCannotNameForeignObjects) {
  proto::S3ChunkInfo extent;
  extent.set_foreign(ForeignObject{1, "secret", "version"}.Encode());
  extent.set_foreign_len(kSize);
  extent.set_size(kSize);
  ASSERT_EQ(Append(ann, {ann_file}, Plaintext()), Code::kOk);
  for (Client* client : {&ann, &root_squashed}) {
    EXPECT_EQ(Append(*client, {ann_file}, extent), Code::kInvalid);
    EXPECT_EQ(Replace(*client, ann_file, extent), Code::kInvalid);
    EXPECT_EQ(Try(*client, "ImportEntries", proto::ImportEntriesRequest()), Code::kAccessDenied);
  }
}

TEST_F(AccessTest, TenantCannotListSources) {
  proto::ReadSnapshotRequest request;
  auto& range = *request.add_range();
  range.set_begin(meta::SourceKey(FsId(1), 1));
  range.set_end(range.begin() + '\0');
  EXPECT_EQ(Try(ann, "ReadSnapshot", request), Code::kOk);
  range.set_end(meta::SourceKey(FsId(1), 3));
  EXPECT_EQ(Try(ann, "ReadSnapshot", request), Code::kAccessDenied);
}

TEST_F(AccessTest, RefusesOlderClientsAfterFirstImport) {
  EXPECT_EQ(Try(admin, "GetUsage", proto::GetUsageRequest()), Code::kOk);
  proto::ImportEntriesRequest request;
  request.set_parent_inode_id(kRootInode.value);
  request.mutable_source()->set_id(1);
  ASSERT_EQ(Try(admin, "ImportEntries", request), Code::kOk);
  EXPECT_EQ(Try(admin, "GetUsage", proto::GetUsageRequest()), Code::kUnsupportedVersion);
  EXPECT_EQ(Try(admin, "ReadSnapshot", proto::ReadSnapshotRequest()), Code::kUnsupportedVersion);
}

}  // namespace
}  // namespace curvefs::metaserver
