// Tests the leader's side of delegations through the request handlers, with honest and hostile holders.
#include <functional>
#include <map>
#include <set>

#include "meta/model/keys.h"
#include "server/metaserver/handlers/mounts_fixture_test.h"

namespace curvefs::metaserver {
namespace {

using proto::MetaCall;
using InodeSet = std::set<uint64_t>;

// Builds an ApplyOperations request.
struct OperationBatch {
  static constexpr int64_t kTimeNs = 1'234;

  OperationBatch& Add(MetaCall method, const google::protobuf::Message& operation, uint64_t new_inode = 0) {
    auto* added = request.add_operation();
    added->set_method(std::to_underlying(method));
    added->set_request(operation.SerializeAsString());
    added->set_time_ns(kTimeNs);
    added->set_new_inode_id(new_inode);
    return *this;
  }
  OperationBatch& Charge(const meta::Allowance& amount) {
    auto* charge = request.add_charge();
    charge->set_bytes(amount.bytes);
    charge->set_inodes(amount.inodes);
    return *this;
  }
  OperationBatch& Return(uint64_t inode) {
    request.add_returned_inode_id(inode);
    return *this;
  }
  OperationBatch& ReturnAll() {
    request.set_return_all(true);
    return *this;
  }

  proto::ApplyOperationsRequest request;
};

// The file system starts with /top/dir/file and the empty directory /top/sibling.
class DelegationTest : public MountsTest {
 protected:
  Code Acquire(TestMount& mount, uint64_t inode, bool regular_file = false) {
    auto request = ForInode<proto::AcquireDelegationRequest>(inode);
    request.set_regular_file(regular_file);
    grant = As<proto::AcquireDelegationResponse>(mount, "AcquireDelegation", request);
    if (grant.has_account()) mount.account = meta::DecodeAccount(grant.account().record()).value();
    return CodeOf(grant);
  }
  Code Apply(TestMount& mount, const OperationBatch& batch) {
    const auto response = As<proto::ApplyOperationsResponse>(mount, "ApplyOperations", batch.request);
    for (const auto& account : response.account())
      mount.account = meta::DecodeAccount(account.record()).value();
    return CodeOf(response);
  }

  static uint64_t NextId(TestMount& mount) {
    const uint64_t id = mount.account.inode_ids.at(0).begin;
    EXPECT_TRUE(mount.account.ConsumeInodeId(id));
    return id;
  }
  // Adds a creation with the holder's next inode id, and returns that id.
  uint64_t AddCreate(OperationBatch* batch, uint64_t parent, const std::string& name,
                     uint32_t type = S_IFREG) {
    const uint64_t id = NextId(holder);
    batch->Add(MetaCall::kCreate, CreateOf(parent, name, type), id);
    return id;
  }
  OperationBatch Creating(uint64_t parent, const std::string& name) {
    OperationBatch batch;
    AddCreate(&batch, parent, name);
    return batch;
  }
  OperationBatch& AddFiles(OperationBatch* batch, uint64_t parent, int count,
                           const std::string& prefix = "f") {
    for (int i = 0; i < count; ++i) AddCreate(batch, parent, prefix + std::to_string(i));
    return *batch;
  }

  template <typename Request = proto::UnlinkRequest>
  static Request RemovalOf(uint64_t parent, const std::string& name) {
    Request request;
    request.set_parent_inode_id(parent);
    request.set_name(name);
    return request;
  }
  static proto::RenameRequest RenameOf(uint64_t from, const std::string& name, uint64_t to,
                                       const std::string& new_name) {
    auto request = RemovalOf<proto::RenameRequest>(from, name);
    request.set_new_parent_inode_id(to);
    request.set_new_name(new_name);
    return request;
  }
  static proto::LinkRequest LinkOf(uint64_t inode, uint64_t parent, const std::string& name) {
    auto request = RemovalOf<proto::LinkRequest>(parent, name);
    request.set_inode_id(inode);
    return request;
  }
  static proto::UpdateInodeRequest ResizeOf(uint64_t inode, uint64_t length) {
    auto request = ForInode<proto::UpdateInodeRequest>(inode);
    request.set_length(length);
    return request;
  }
  // Without an object, the extent consists of zeros.
  static proto::AppendChunksRequest AppendOf(uint64_t inode, uint64_t length, uint64_t object = 0) {
    proto::AppendChunksRequest request;
    request.add_file()->set_inode_id(inode);
    proto::S3ChunkInfo* chunk = request.mutable_file(0)->add_chunk();
    chunk->set_len(length);
    chunk->set_chunk_id(object);
    if (object != 0) chunk->set_size(length);
    return request;
  }
  static proto::ReadDirRequest ListingOf(uint64_t inode) {
    proto::ReadDirRequest request;
    request.set_dir_inode_id(inode);
    request.set_with_inodes(true);
    return request;
  }
  static proto::ReadDelegatedRequest RangeOf(meta::KeyKind kind, uint64_t inode, FsId in = kFs) {
    proto::ReadDelegatedRequest request;
    request.set_begin(meta::InodePrefix(in, kind, InodeId(inode)));
    request.set_end(kv::PrefixEnd(request.begin()));
    return request;
  }
  static proto::TouchInodesRequest TouchOf(uint64_t inode, int64_t atime_ns) {
    proto::TouchInodesRequest request;
    request.add_touched()->set_inode_id(inode);
    request.mutable_touched(0)->set_atime_ns(atime_ns);
    return request;
  }

  // Returns the inodes whose inode records are in the range.
  static InodeSet InodesIn(const proto::DelegatedRange& range) {
    InodeSet inodes;
    kv::WriteBatch::ForEachTrusted(range.records(),
                                   [&](kv::RecordType, std::string_view key, std::string_view) {
                                     if (meta::KindOfKey(key) == meta::KeyKind::kInode)
                                       inodes.insert(meta::OwnerOfKey(kFs, key).value);
                                   });
    return inodes;
  }
  // Returns the delegations that were recalled since the last call.
  static InodeSet TakeRecalls(TestMount& mount) {
    InodeSet inodes;
    for (const proto::LeaseRecall& recall : std::exchange(mount.link->recalls, {}))
      inodes.insert(recall.delegation().begin(), recall.delegation().end());
    return inodes;
  }
  // Expects that the request waits for all of the holder's delegations, and succeeds when they are returned.
  void ExpectRecallOfAll(const Pending<>& pending) {
    EXPECT_TRUE(Waits(pending));
    EXPECT_TRUE(!holder.link->recalls.empty() && holder.link->recalls.back().all_delegations());
    EXPECT_EQ(Apply(holder, OperationBatch().ReturnAll()), Code::kOk);
    EXPECT_EQ(CodeOf(Await(pending)), Code::kOk);
    holder.link->recalls.clear();
  }
  DelegationTable& table() { return copyset->delegations().table(); }
  uint64_t HolderOf(uint64_t inode) {
    const DelegationTable::Entry* entry = table().Find({kFs, InodeId(inode)});
    return entry != nullptr ? entry->session : 0;
  }
  meta::Inode InodeOf(uint64_t inode) { return copyset->AppliedState(kFs).GetInode(InodeId(inode)).value(); }

  const uint64_t top = MakeDir(1, "top"), dir = MakeDir(top, "dir"), file = MakeFile(dir, "file"),
                 sibling = MakeDir(top, "sibling");
  proto::AcquireDelegationResponse grant;  // The response to the last Acquire.
};

// ---- Grants

TEST_F(DelegationTest, GrantCarriesFirstRecordsAndReservedInodeIds) {
  MakeDir(dir, "subdirectory");
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  EXPECT_EQ(HolderOf(dir), holder.session);
  EXPECT_EQ(grant.valid_ms(), 5'000u);
  EXPECT_EQ(grant.hash_seed(), copyset->file_systems().ContextOf(kFs).hash_seed);
  EXPECT_FALSE(grant.under_quota());
  ASSERT_EQ(grant.range_size(), 2);
  EXPECT_EQ(InodesIn(grant.range(0)), InodeSet{dir});
  EXPECT_EQ(InodesIn(grant.range(1)), InodeSet{file}) << "a subdirectory is not covered";

  const meta::InodeRange ids = holder.account.inode_ids.at(0);
  EXPECT_GE(MakeFile(sibling, "next"), ids.end);
  ASSERT_EQ(Acquire(other, sibling), Code::kOk);
  EXPECT_GT(other.account.inode_ids.at(0).begin, ids.end);
  EXPECT_EQ(Acquire(holder, dir), Code::kOk) << "a repeated request is harmless";
  EXPECT_EQ(table().size(), 2u);
}

TEST_F(DelegationTest, GrantNeedsSessionConnectionAndLinkedInodeOfTheRightType) {
  EXPECT_EQ(Acquire(holder, file), Code::kInvalid);
  EXPECT_EQ(Acquire(holder, dir, /*regular_file=*/true), Code::kInvalid);
  EXPECT_EQ(Acquire(holder, 999), Code::kNotFound);
  ASSERT_EQ(Try(holder, "RemoveDirectory", RemovalOf<proto::RemoveDirectoryRequest>(top, "sibling")),
            Code::kOk);
  EXPECT_EQ(Acquire(holder, sibling), Code::kBusy);
  TestMount without_session;
  other.link = nullptr;
  for (TestMount* mount : {&without_session, &other}) {
    EXPECT_EQ(Acquire(*mount, dir), Code::kInvalid);
    EXPECT_EQ(Apply(*mount, OperationBatch()), Code::kInvalid);
  }
  EXPECT_EQ(table().size(), 0u);
}

TEST_F(DelegationTest, GrantIsRefusedWithoutRecallWhileAnotherDelegationOverlaps) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  RunFor(600);
  EXPECT_EQ(Acquire(other, dir), Code::kBusy);
  EXPECT_EQ(Acquire(other, file, /*regular_file=*/true), Code::kBusy);
  EXPECT_EQ(Acquire(other, top), Code::kOk) << "a directory does not cover its subdirectories";
  ASSERT_EQ(Apply(holder, OperationBatch().Return(dir)), Code::kOk);

  ASSERT_EQ(Acquire(holder, file, /*regular_file=*/true), Code::kOk);
  RunFor(600);
  EXPECT_EQ(Acquire(other, dir), Code::kBusy);
  ASSERT_EQ(Apply(holder, OperationBatch().Return(file)), Code::kOk);
  EXPECT_EQ(Acquire(other, dir), Code::kOk);
  EXPECT_EQ(TakeRecalls(holder), InodeSet{});
}

TEST_F(DelegationTest, GrantIsRefusedShortlyAfterAnotherSessionUsedACoveredFile) {
  ASSERT_EQ(Try(other, "GetInode", ForInode<proto::GetInodeRequest>(file)), Code::kOk);
  EXPECT_EQ(Acquire(holder, dir), Code::kBusy);
  RunFor(500);
  ASSERT_EQ(Try(holder, "Create", CreateOf(dir, "own")), Code::kOk);
  EXPECT_EQ(Acquire(holder, dir), Code::kOk);
}

TEST_F(DelegationTest, GrantIsRefusedShortlyAfterRecall) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  const auto lookup = Send(other, "Lookup", LookupOf(dir, "file"));
  ASSERT_TRUE(Waits(lookup));
  ASSERT_EQ(Apply(holder, OperationBatch().Return(dir)), Code::kOk);
  RunFor(700);
  EXPECT_EQ(Acquire(holder, dir), Code::kBusy);
  RunFor(300);
  EXPECT_EQ(Acquire(holder, dir), Code::kOk);
}

TEST_F(DelegationTest, GrantIsRefusedWhileAQuotaIsBeingSet) {
  auto request = ForInode<proto::SetQuotaRequest>(top);
  request.set_inodes(1'000);
  const auto set = Send(other, "SetQuota", request);
  EXPECT_EQ(Acquire(holder, dir), Code::kBusy);
  ASSERT_EQ(CodeOf(Await(set)), Code::kOk);
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  EXPECT_TRUE(grant.under_quota());
}

// ---- Recalls

TEST_F(DelegationTest, EveryRequestForCoveredRecordsWaitsForTheReturn) {
  uint64_t d = 0, f = 0;  // Each case has its own directory and file, which have not been recalled yet.
  const auto unique = [&] { return std::to_string(d); };
  const auto chunks = [&] {
    auto request = ForInode<proto::ListChunksRequest>(f);
    request.set_len(1);
    return request;
  };
  const std::map<std::string, std::function<Pending<>()>> requests = {
      {"lookup", [&] { return Send(other, "Lookup", LookupOf(d, "queued")); }},
      {"listing", [&] { return Send(other, "ReadDir", ListingOf(d)); }},
      {"stat of directory", [&] { return Send(other, "GetInode", ForInode<proto::GetInodeRequest>(d)); }},
      {"stat of file", [&] { return Send(other, "GetInode", ForInode<proto::GetInodeRequest>(f)); }},
      {"extents", [&] { return Send(other, "ListChunks", chunks()); }},
      {"xattrs", [&] { return Send(other, "ListXattr", ForInode<proto::ListXattrRequest>(f)); }},
      {"create", [&] { return Send(other, "Create", CreateOf(d, "new")); }},
      {"unlink", [&] { return Send(other, "Unlink", RemovalOf(d, "queued")); }},
      {"truncate", [&] { return Send(other, "UpdateInode", ResizeOf(f, 1)); }},
      {"append", [&] { return Send(other, "AppendChunks", AppendOf(f, 1)); }},
      {"link elsewhere", [&] { return Send(other, "Link", LinkOf(f, sibling, unique())); }},
      {"move out", [&] { return Send(other, "Rename", RenameOf(d, "queued", sibling, unique())); }},
      {"move in", [&] { return Send(other, "Rename", RenameOf(dir, "file", d, "file")); }},
      {"rename of directory",
       [&] { return Send(other, "Rename", RenameOf(1, "rename of directory", 1, "r")); }},
  };
  for (const auto& [name, send] : requests) {
    SCOPED_TRACE(name);
    d = MakeDir(1, name);
    f = MakeFile(d, "f");
    ASSERT_EQ(Acquire(holder, d), Code::kOk);
    const Pending<> pending = send();
    EXPECT_TRUE(Waits(pending));
    EXPECT_EQ(TakeRecalls(holder), InodeSet{d});
    ASSERT_EQ(Apply(holder, Creating(d, "queued")), Code::kOk);
    EXPECT_TRUE(Waits(pending));
    ASSERT_EQ(Apply(holder, OperationBatch().Return(d)), Code::kOk);
    EXPECT_EQ(CodeOf(Await(pending)), Code::kOk);
    holder.link->recalls.clear();
  }
  EXPECT_EQ(table().counters().recalls, requests.size());
}

TEST_F(DelegationTest, ReturnTakesEffectOnlyWhenItIsCommitted) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  const auto batch = Send(holder, "ApplyOperations", Creating(dir, "queued").Return(dir).request);
  EXPECT_EQ(HolderOf(dir), holder.session);
  EXPECT_EQ(Try(other, "Lookup", LookupOf(dir, "queued")), Code::kOk);
  EXPECT_EQ(CodeOf(Await(batch)), Code::kOk);
}

TEST_F(DelegationTest, WaitingRequestFailsAfterOneSecondAndCanBeRetried) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  EXPECT_EQ(Try(other, "Create", CreateOf(dir, "new")), Code::kUnavailable);
  EXPECT_GT(holder.link->recalls.size(), 1u) << "the recall is resent";
  ASSERT_EQ(Apply(holder, OperationBatch().Return(dir)), Code::kOk);
  EXPECT_FALSE(Exists(dir, "new"));
  --other.sequence;
  EXPECT_EQ(Try(other, "Create", CreateOf(dir, "new")), Code::kOk) << "the error was not cached";
}

TEST_F(DelegationTest, RequestsOutsideTheDelegationRecallNothing) {
  const uint64_t below = MakeDir(dir, "below");
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  for (const uint64_t parent : {top, sibling, below})
    EXPECT_EQ(Try(other, "Create", CreateOf(parent, "new")), Code::kOk);
  EXPECT_EQ(Try(other, "TouchInodes", TouchOf(file, INT64_MAX)), Code::kOk);
  proto::OpenInodeRequest report;
  report.add_inode_id(file);
  report.set_order(1);
  EXPECT_EQ(Try(other, "OpenInode", report), Code::kOk);
  EXPECT_EQ(TakeRecalls(holder), InodeSet{});
}

TEST_F(DelegationTest, HolderMayReadButItsOrdinaryMutationRecalls) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  EXPECT_EQ(Try(holder, "Lookup", LookupOf(dir, "file")), Code::kOk);
  EXPECT_EQ(TakeRecalls(holder), InodeSet{});
  EXPECT_TRUE(Waits(Send(holder, "Create", CreateOf(dir, "new"))));
  EXPECT_EQ(TakeRecalls(holder), InodeSet{dir});
}

TEST_F(DelegationTest, FileDelegationCoversOnlyThatFile) {
  ASSERT_EQ(Acquire(holder, file, /*regular_file=*/true), Code::kOk);
  EXPECT_EQ(Try(other, "Create", CreateOf(dir, "new")), Code::kOk);
  EXPECT_EQ(As<proto::LookupResponse>(other, "Lookup", LookupOf(dir, "file")).remote_inode_id(), file);
  EXPECT_EQ(TakeRecalls(holder), InodeSet{});
  const auto stat = Send<proto::GetInodeResponse>(other, "GetInode", ForInode<proto::GetInodeRequest>(file));
  EXPECT_TRUE(Waits(stat));
  EXPECT_EQ(TakeRecalls(holder), InodeSet{file});
  ASSERT_EQ(Apply(holder, OperationBatch().Add(MetaCall::kAppendChunks, AppendOf(file, 9)).Return(file)),
            Code::kOk);
  EXPECT_EQ(Await(stat).inode().length(), 9u);
}

// Unlinking the primary link makes the directory of another link the primary parent, without reading it.
TEST_F(DelegationTest, FileThatComesUnderADelegationRecallsIt) {
  ASSERT_EQ(CodeOf(Call<proto::LinkResponse>("Link", LinkOf(file, sibling, "link"))), Code::kOk);
  ASSERT_EQ(Acquire(holder, sibling), Code::kOk);
  EXPECT_TRUE(Waits(Send(other, "Unlink", RemovalOf(dir, "file"))));
  EXPECT_EQ(TakeRecalls(holder), InodeSet{sibling});
}

TEST_F(DelegationTest, LookupAndListingOfOtherDirectoriesHideDelegatedInodes) {
  ASSERT_EQ(CodeOf(Call<proto::LinkResponse>("Link", LinkOf(file, top, "link"))), Code::kOk);
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  for (const auto& [name, inode] : {std::pair{"dir", dir}, std::pair{"link", file}}) {
    const auto found = As<proto::LookupResponse>(other, "Lookup", LookupOf(top, name));
    EXPECT_EQ(found.remote_inode_id(), inode);
    EXPECT_FALSE(found.has_inode());
  }
  const auto listing = As<proto::ReadDirResponse>(other, "ReadDir", ListingOf(top));
  ASSERT_EQ(listing.inode_size(), 3);
  for (int i = 0; i < 3; ++i)
    EXPECT_EQ(listing.inode(i).inode_id(), listing.dentry(i).name() == "sibling" ? sibling : 0);
  proto::GetInodesRequest many;
  for (const uint64_t inode : {dir, file, sibling}) many.add_inode_id(inode);
  const auto inodes = As<proto::GetInodesResponse>(other, "GetInodes", many);
  ASSERT_EQ(inodes.inode_size(), 3);
  for (int i = 0; i < 3; ++i) EXPECT_EQ(inodes.inode(i).inode_id(), i == 2 ? sibling : 0);
  EXPECT_EQ(TakeRecalls(holder), InodeSet{});
}

TEST_F(DelegationTest, TransactionLockAndDelegationExcludeEachOther) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  proto::PrepareTransactionRequest prepare;
  prepare.set_transaction(std::string(16, 't'));
  prepare.set_coordinator(1);
  prepare.mutable_part()->add_locked(meta::InodeKey(kFs, InodeId(file)));
  const auto prepared = Send(other, "PrepareTransaction", prepare);
  EXPECT_TRUE(Waits(prepared));
  EXPECT_EQ(TakeRecalls(holder), InodeSet{dir});
  ASSERT_EQ(Apply(holder, OperationBatch().Return(dir)), Code::kOk);
  ASSERT_EQ(CodeOf(Await(prepared)), Code::kOk);
  RunFor(1'000);
  EXPECT_EQ(Acquire(holder, dir), Code::kBusy);
  EXPECT_EQ(Acquire(holder, sibling), Code::kOk);
}

TEST_F(DelegationTest, PinWaitsForAllDelegations) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  EXPECT_EQ(Try(other, "PinState", proto::PinStateRequest()), Code::kUnavailable);
  EXPECT_EQ(TakeRecalls(holder), InodeSet{dir});
  ASSERT_EQ(Apply(holder, OperationBatch().ReturnAll()), Code::kOk);
  EXPECT_EQ(Acquire(holder, sibling), Code::kBusy) << "a new grant would starve the pin";
  EXPECT_EQ(Try(other, "PinState", proto::PinStateRequest()), Code::kOk);
}

// ---- Read leases

TEST_F(DelegationTest, GrantWaitsForRecallOfLeasesOnCoveredItems) {
  const uint64_t uncovered = MakeFile(sibling, "uncovered");
  other.wants_leases = true;
  for (const uint64_t inode : {file, uncovered})
    ASSERT_NE(
        As<AnyResponse>(other, "GetInode", ForInode<proto::GetInodeRequest>(inode)).header().lease_epoch(),
        0u);
  ASSERT_EQ(Try(other, "Lookup", LookupOf(dir, "missing")), Code::kNotFound);
  RunFor(500);  // The directory is no longer contended, but the leases are still valid.

  const auto acquire = Send(holder, "AcquireDelegation", ForInode<proto::AcquireDelegationRequest>(dir));
  EXPECT_TRUE(Waits(acquire));
  ASSERT_EQ(other.link->recalls.size(), 1u);
  const proto::LeaseRecall recall = other.link->recalls[0];
  EXPECT_EQ(InodeSet(recall.inode_id().begin(), recall.inode_id().end()), InodeSet{file});
  EXPECT_EQ(InodeSet(recall.dir_inode_id().begin(), recall.dir_inode_id().end()), InodeSet{dir});
  proto::DropLeasesRequest drop;
  drop.set_number(recall.number());
  ASSERT_EQ(Try(other, "DropLeases", drop), Code::kOk);
  EXPECT_FALSE(Waits(acquire));
  EXPECT_EQ(CodeOf(Await(acquire)), Code::kOk);
}

TEST_F(DelegationTest, NamesCachedUnderAReturnedDelegationAreRecalled) {
  holder.wants_leases = true;
  ASSERT_EQ(Try(holder, "Lookup", LookupOf(top, "dir")), Code::kOk);
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  ASSERT_EQ(Apply(holder, Creating(dir, "cached").Return(dir)), Code::kOk);
  holder.link->recalls.clear();
  EXPECT_TRUE(Waits(Send(other, "Unlink", RemovalOf(dir, "cached"))));
  ASSERT_EQ(holder.link->recalls.size(), 1u);
  ASSERT_EQ(holder.link->recalls[0].changing_name_size(), 1);
  EXPECT_EQ(holder.link->recalls[0].changing_name(0).name(), "cached");
}

TEST_F(DelegationTest, AccessTimeIsPushedToLeaseHoldersWithoutRecall) {
  other.wants_leases = true;
  ASSERT_EQ(Try(other, "GetInode", ForInode<proto::GetInodeRequest>(file)), Code::kOk);
  const int64_t atime = loop.Wall().ns + 1;
  EXPECT_FALSE(Waits(Send(holder, "TouchInodes", TouchOf(file, atime))));
  ASSERT_EQ(other.link->recalls.size(), 1u);
  const proto::LeaseRecall pushed = other.link->recalls[0];
  EXPECT_EQ(pushed.number(), 0u);
  EXPECT_EQ(pushed.inode_id_size(), 0);
  ASSERT_EQ(pushed.accessed_size(), 1);
  EXPECT_EQ(pushed.accessed(0).inode_id(), file);
  EXPECT_EQ(pushed.accessed(0).atime_ns(), atime);
  EXPECT_TRUE(Waits(Send(holder, "UpdateInode", ResizeOf(file, 1)))) << "the lease is still held";
}

// ---- Batches

TEST_F(DelegationTest, BatchUsesTheHoldersIdsAndTimesAndDelegatesNewDirectories) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  OperationBatch batch;
  const uint64_t child = AddCreate(&batch, dir, "child", S_IFDIR);
  const uint64_t leaf = AddCreate(&batch, child, "leaf");
  batch.Add(MetaCall::kAppendChunks, AppendOf(leaf, 7))
      .Add(MetaCall::kRename, RenameOf(dir, "file", child, "moved"))
      .Add(MetaCall::kRename, RenameOf(dir, "child", dir, "renamed"));
  ASSERT_EQ(Apply(holder, batch.Return(dir)), Code::kOk);
  EXPECT_EQ(InodeOf(leaf).length, 7u);
  EXPECT_EQ(InodeOf(child).mtime.ns, OperationBatch::kTimeNs);
  EXPECT_EQ(InodeOf(file).parent, InodeId(child));
  EXPECT_TRUE(Exists(dir, "renamed"));
  EXPECT_EQ(HolderOf(dir), 0u);
  EXPECT_EQ(HolderOf(child), holder.session);
}

TEST_F(DelegationTest, RepeatedBatchIsAppliedOnceAlsoAfterFailover) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  const OperationBatch batch = Creating(dir, "once");
  const auto first = Send<proto::ApplyOperationsResponse>(holder, "ApplyOperations", batch.request);
  // The retries find the batch in flight, in the reply cache, and in the reply cache of a new leader.
  for (int retry = 0; retry < 3; ++retry) {
    if (retry == 2) {
      ASSERT_NO_FATAL_FAILURE(Start());
    }
    --holder.sequence;
    const auto again = As<proto::ApplyOperationsResponse>(holder, "ApplyOperations", batch.request);
    EXPECT_EQ(CodeOf(again), Code::kOk);
    EXPECT_EQ(again.SerializeAsString(), Await(first).SerializeAsString());
  }
  EXPECT_EQ(UsageBelow(dir).files, 2u);
}

TEST_F(DelegationTest, BatchWithAFailingOperationHasNoEffect) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  OperationBatch good;
  const uint64_t child = AddCreate(&good, dir, "child", S_IFDIR);
  good.Add(MetaCall::kUnlink, RemovalOf(dir, "file")).Return(dir);
  OperationBatch bad = good;
  AddCreate(&bad, dir, "child");
  EXPECT_EQ(Apply(holder, bad), Code::kExists);
  EXPECT_FALSE(Exists(dir, "child"));
  EXPECT_TRUE(Exists(dir, "file"));
  EXPECT_EQ(HolderOf(dir), holder.session);
  EXPECT_EQ(HolderOf(child), 0u);
  EXPECT_EQ(Apply(holder, good), Code::kOk) << "the inode id was not consumed";
}

TEST_F(DelegationTest, DataOfAPurgedFileDoesNotFailTheBatch) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  ASSERT_EQ(Apply(holder, OperationBatch().Add(MetaCall::kUnlink, RemovalOf(dir, "file"))), Code::kOk);
  ASSERT_TRUE(
      As<proto::DeleteInodeResponse>(other, "DeleteInode", ForInode<proto::DeleteInodeRequest>(file)).gone());
  EXPECT_EQ(Apply(holder, Creating(dir, "new").Add(MetaCall::kAppendChunks, AppendOf(file, 1))), Code::kOk);
}

TEST_F(DelegationTest, InodeIdsAreReplenishedAndLargeDirectoriesAreReadInPages) {
  constexpr int kFiles = 1'500;
  ASSERT_EQ(Acquire(holder, sibling), Code::kOk);
  OperationBatch batch;
  ASSERT_EQ(Apply(holder, AddFiles(&batch, sibling, kFiles, std::string(200, 'n'))), Code::kOk);
  EXPECT_EQ(holder.account.inode_ids.size(), 2u);
  InodeSet seen;
  int pages = 0;
  for (auto read = RangeOf(meta::KeyKind::kDentry, sibling); read.begin() != read.end(); ++pages) {
    const auto page = As<proto::ReadDelegatedResponse>(holder, "ReadDelegated", read);
    ASSERT_GT(page.range().end(), read.begin());
    seen.merge(InodesIn(page.range()));
    read.set_begin(page.range().end());
  }
  EXPECT_EQ(seen.size(), size_t{kFiles});
  EXPECT_GT(pages, 1);
}

// ---- Failures

TEST_F(DelegationTest, SurvivesFailover) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  ASSERT_NO_FATAL_FAILURE(Start());
  const auto lookup = Send(other, "Lookup", LookupOf(dir, "queued"));
  EXPECT_TRUE(Waits(lookup));
  ASSERT_EQ(Try(holder, "RenewSession", proto::RenewSessionRequest()), Code::kOk);
  EXPECT_EQ(TakeRecalls(holder), InodeSet{dir}) << "the renewal gives the new leader the connection";
  ASSERT_EQ(Apply(holder, Creating(dir, "queued").Return(dir)), Code::kOk);
  EXPECT_EQ(CodeOf(Await(lookup)), Code::kOk);
  ASSERT_NO_FATAL_FAILURE(Start());
  EXPECT_EQ(table().size(), 0u);
}

TEST_F(DelegationTest, SilentHolderIsFencedSevenSecondsAfterItsLastContact) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  ASSERT_EQ(Acquire(holder, sibling), Code::kOk);
  const uint64_t reserved_end = holder.account.inode_ids.back().end;
  RunFor(6'900);
  const auto lookup = Send(other, "Lookup", LookupOf(dir, "file"));
  EXPECT_TRUE(Waits(lookup));
  RunFor(100);
  ASSERT_TRUE(lookup->has_value());
  EXPECT_EQ(CodeOf(**lookup), Code::kOk);
  EXPECT_EQ(table().size(), 0u);
  EXPECT_EQ(table().counters().fenced_holders, 1u);
  EXPECT_EQ(Apply(holder, Creating(dir, "late")), Code::kFenced);
  EXPECT_GE(MakeFile(dir, "late"), reserved_end) << "the holder's kernel may still know its inode ids";
}

TEST_F(DelegationTest, HolderIsNotFencedWithoutRecallOrWhileItRenews) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  RunFor(8'000);
  for (int second = 0; second < 8; ++second) {
    ASSERT_EQ(Try(holder, "RenewSession", proto::RenewSessionRequest()), Code::kOk);
    EXPECT_EQ(Try(other, "Lookup", LookupOf(dir, "file")), Code::kUnavailable);
  }
  EXPECT_EQ(Apply(holder, Creating(dir, "slow")), Code::kOk);
}

// The holder may have renewed its session with the previous leader just before the failover.
TEST_F(DelegationTest, NewLeaderWaitsSevenSecondsBeforeFencing) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  RunFor(6'000);
  ASSERT_NO_FATAL_FAILURE(Start());
  RunFor(6'900);
  const auto lookup = Send(other, "Lookup", LookupOf(dir, "file"));
  EXPECT_TRUE(Waits(lookup));
  EXPECT_EQ(CodeOf(Await(lookup)), Code::kOk);
}

TEST_F(DelegationTest, ClosingTheSessionResumesWaitingRequests) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  const auto lookup = Send(other, "Lookup", LookupOf(dir, "file"));
  ASSERT_TRUE(Waits(lookup));
  ASSERT_EQ(Try(holder, "CloseSession", proto::CloseSessionRequest()), Code::kOk);
  EXPECT_EQ(CodeOf(Await(lookup)), Code::kOk);
  EXPECT_TRUE(table().holders().empty());
}

// ---- Hostile holders

using HostileHolderTest = DelegationTest;

TEST_F(HostileHolderTest, CannotForgeOrReuseInodeIds) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  ASSERT_EQ(Acquire(other, sibling), Code::kOk);
  const uint64_t skipped = NextId(holder), used = NextId(holder);
  ASSERT_EQ(Apply(holder, OperationBatch().Add(MetaCall::kCreate, CreateOf(dir, "a"), used)), Code::kOk);
  const auto create_as = [&](uint64_t id) {
    return Apply(holder, OperationBatch().Add(MetaCall::kCreate, CreateOf(dir, "forged"), id));
  };
  for (const uint64_t id :
       {kRootInode.value, file, skipped, used, NextId(other), holder.account.inode_ids.back().end})
    EXPECT_EQ(create_as(id), Code::kNotPermitted) << id;
  EXPECT_EQ(create_as(0), Code::kNoSpace);
  const uint64_t id = NextId(holder);
  EXPECT_NE(create_as(MakeInodeId(PartitionId(1), id).value), Code::kOk);
  OperationBatch twice;
  twice.Add(MetaCall::kCreate, CreateOf(dir, "forged"), id).Add(MetaCall::kCreate, CreateOf(dir, "b"), id);
  EXPECT_EQ(Apply(holder, twice), Code::kNotPermitted);
  EXPECT_FALSE(Exists(dir, "forged"));
}

TEST_F(HostileHolderTest, CannotRunOtherMethodsOrOversizedBatches) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  for (const MetaCall method : {MetaCall(), MetaCall::kLookup, MetaCall::kSetQuota, MetaCall::kDeleteInode,
                                MetaCall::kWriteRecords, MetaCall::kApplyOperations})
    EXPECT_EQ(Apply(holder, OperationBatch().Add(method, proto::CloseSessionRequest())), Code::kInvalid);
  OperationBatch batch = Creating(dir, "new");
  batch.request.mutable_operation(0)->set_request("\xff\xff");
  EXPECT_EQ(Apply(holder, batch), Code::kInvalid);
  for (size_t i = 0; i < kMaxDelegatedOperations; ++i) batch.request.add_operation();
  EXPECT_EQ(Apply(holder, batch), Code::kTooBig);
}

TEST_F(HostileHolderTest, CannotMoveDirectories) {
  for (const uint64_t inode : {top, dir, sibling}) ASSERT_EQ(Acquire(holder, inode), Code::kOk);
  EXPECT_EQ(Apply(holder, OperationBatch().Add(MetaCall::kRename, RenameOf(top, "sibling", dir, "moved"))),
            Code::kInvalid);
  auto exchange = RenameOf(dir, "file", top, "sibling");
  exchange.set_kind(proto::EXCHANGE);
  EXPECT_EQ(Apply(holder, OperationBatch().Add(MetaCall::kRename, exchange)), Code::kInvalid);
  EXPECT_EQ(InodeOf(sibling).parent, InodeId(top));
}

TEST_F(HostileHolderTest, CannotGainADelegationBelowAnUndelegatedDirectory) {
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  OperationBatch batch;
  AddCreate(&batch, sibling, "child", S_IFDIR);
  EXPECT_EQ(Apply(holder, batch), Code::kStale);
  EXPECT_EQ(table().size(), 1u);
}

TEST_F(HostileHolderTest, CannotBypassOrReturnAnotherSessionsDelegation) {
  ASSERT_EQ(Acquire(holder, sibling), Code::kOk);
  ASSERT_EQ(Acquire(other, dir), Code::kOk);
  for (const OperationBatch& batch :
       {Creating(dir, "new"), OperationBatch().Add(MetaCall::kAppendChunks, AppendOf(file, 1)),
        OperationBatch().Add(MetaCall::kLink, LinkOf(file, sibling, "link"))}) {
    EXPECT_EQ(Apply(holder, batch), Code::kUnavailable);
    EXPECT_EQ(TakeRecalls(other), InodeSet{dir});
  }
  EXPECT_FALSE(Exists(dir, "new") || Exists(sibling, "link"));
  EXPECT_EQ(InodeOf(file).length, 0u);
  EXPECT_EQ(Apply(holder, OperationBatch().Return(dir).ReturnAll()), Code::kOk);
  EXPECT_EQ(HolderOf(dir), other.session);
}

TEST_F(HostileHolderTest, CannotBypassAReadLease) {
  ASSERT_EQ(Acquire(holder, sibling), Code::kOk);
  other.wants_leases = true;
  ASSERT_EQ(Try(other, "GetInode", ForInode<proto::GetInodeRequest>(file)), Code::kOk);
  const auto batch = OperationBatch().Add(MetaCall::kUpdateInode, ResizeOf(file, 1));
  EXPECT_TRUE(Waits(Send(holder, "ApplyOperations", batch.request)));
  EXPECT_EQ(other.link->recalls.size(), 1u);
}

TEST_F(HostileHolderTest, CannotReadRecordsThatItsDelegationsDoNotCover) {
  using meta::KeyKind;
  const uint64_t below = MakeDir(dir, "below"), foreign = MakeFile(sibling, "foreign");
  ASSERT_EQ(CodeOf(Call<proto::LinkResponse>("Link", LinkOf(foreign, dir, "link"))), Code::kOk);
  ASSERT_EQ(Acquire(holder, dir), Code::kOk);
  ASSERT_EQ(Acquire(other, sibling), Code::kOk);
  EXPECT_EQ(
      InodesIn(
          As<proto::ReadDelegatedResponse>(holder, "ReadDelegated", RangeOf(KeyKind::kDentry, dir)).range()),
      InodeSet{file});
  for (const KeyKind kind : {KeyKind::kInode, KeyKind::kDentry, KeyKind::kChunk, KeyKind::kXattr}) {
    EXPECT_EQ(Try(holder, "ReadDelegated", RangeOf(kind, file)), Code::kOk);
    for (const uint64_t inode : {top, below, sibling, foreign, uint64_t{999}})
      EXPECT_EQ(Try(holder, "ReadDelegated", RangeOf(kind, inode)), Code::kStale) << inode;
  }
  auto wide = RangeOf(KeyKind::kInode, dir), sessions = wide;
  wide.set_end(RangeOf(KeyKind::kInode, foreign).end());
  sessions.set_begin(meta::SessionKey(other.session));
  sessions.set_end(kv::PrefixEnd(sessions.begin()));
  for (const auto& read : {wide, sessions, RangeOf(KeyKind::kQuota, dir),
                           RangeOf(KeyKind::kInode, dir, fs.fs), proto::ReadDelegatedRequest()})
    EXPECT_EQ(Try(holder, "ReadDelegated", read), Code::kInvalid);
}

// ---- Subtree tokens

// The holder's token is confined to /top, and it holds /top/dir.
class ConfinedHolderTest : public DelegationTest {
 protected:
  ConfinedHolderTest() {
    holder = {.subdir = "/top"};
    Connect(holder);
    EXPECT_EQ(Acquire(holder, dir), Code::kOk);
  }
  uint64_t NewObjectId(TestMount& mount) {
    proto::AllocateObjectIdsRequest request;
    request.set_count(1);
    return As<proto::AllocateObjectIdsResponse>(mount, "AllocateObjectIds", request).chunk_id();
  }

  const uint64_t outside = MakeDir(1, "outside"), secret = MakeFile(outside, "secret");
};

TEST_F(ConfinedHolderTest, CannotIgnoreARecallByRenewingItsSession) {
  int second = 0, last_renewal = 0;
  for (; second < 20 && table().size() > 0; ++second) {
    if (Try(holder, "RenewSession", proto::RenewSessionRequest()) == Code::kOk) last_renewal = second;
    (void)Try(holder, "ApplyOperations", proto::ApplyOperationsRequest());
    (void)Try(other, "Lookup", LookupOf(dir, "file"));
  }
  EXPECT_EQ(table().counters().fenced_holders, 1u);
  EXPECT_LE(second, 11);
  EXPECT_GE(second - last_renewal, 7) << "the holder may still rely on its delegations";
  holder = {.subdir = "/top"};
  Connect(holder);
  EXPECT_EQ(Acquire(holder, sibling), Code::kBusy);
}

TEST_F(ConfinedHolderTest, GetsNoDelegationDuringOrAfterASlowRecall) {
  TestMount second{.subdir = "/top"};
  Connect(second);
  const uint64_t unused =
      As<proto::CreateResponse>(second, "Create", CreateOf(sibling, "d", S_IFDIR)).inode().inode_id();
  for (int i = 0; i < 3; ++i) ASSERT_EQ(Try(other, "Lookup", LookupOf(dir, "file")), Code::kUnavailable);
  EXPECT_EQ(Acquire(second, unused), Code::kBusy);
  ASSERT_EQ(Apply(holder, OperationBatch().ReturnAll()), Code::kOk);
  EXPECT_EQ(Acquire(second, unused), Code::kBusy);
  EXPECT_EQ(Acquire(other, outside), Code::kOk);
}

TEST_F(ConfinedHolderTest, GetsNoDelegationWhileASnapshotWaitsForOtherCopysets) {
  ASSERT_EQ(Apply(holder, OperationBatch().ReturnAll()), Code::kOk);
  table().ExcludeTenants();
  EXPECT_EQ(Acquire(holder, dir), Code::kBusy);
  table().EndDraining();
  EXPECT_EQ(Acquire(holder, dir), Code::kOk);
}

TEST_F(ConfinedHolderTest, CannotAcquireOrProbeInodesOutside) {
  ASSERT_EQ(Acquire(other, outside), Code::kOk);
  EXPECT_EQ(Acquire(holder, 1), Code::kAccessDenied);
  EXPECT_EQ(Acquire(holder, outside), Code::kAccessDenied);
  EXPECT_EQ(Acquire(holder, secret, /*regular_file=*/true), Code::kAccessDenied);
  EXPECT_EQ(Apply(holder, Creating(outside, "new")), Code::kAccessDenied);
  EXPECT_EQ(TakeRecalls(other), InodeSet{});
}

TEST_F(ConfinedHolderTest, EveryOperationIsCheckedAgainstTheToken) {
  proto::CloneRangeRequest clone;
  clone.set_from_inode_id(secret);
  clone.set_to_inode_id(file);
  const auto expect_denied = [&](MetaCall method, const google::protobuf::Message& operation) {
    OperationBatch batch = Creating(dir, "first");
    EXPECT_EQ(Apply(holder, batch.Add(method, operation, NextId(holder))), Code::kAccessDenied)
        << operation.GetTypeName();
  };
  expect_denied(MetaCall::kCreate, CreateOf(outside, "new"));
  expect_denied(MetaCall::kUnlink, RemovalOf(outside, "secret"));
  expect_denied(MetaCall::kLink, LinkOf(secret, dir, "link"));
  expect_denied(MetaCall::kRename, RenameOf(outside, "secret", dir, "stolen"));
  expect_denied(MetaCall::kRename, RenameOf(dir, "file", outside, "planted"));
  expect_denied(MetaCall::kUpdateInode, ResizeOf(secret, 1));
  expect_denied(MetaCall::kAppendChunks, AppendOf(secret, 1));
  expect_denied(MetaCall::kCloneRange, clone);
  EXPECT_FALSE(Exists(dir, "first"));
}

TEST_F(ConfinedHolderTest, CannotReferenceOrFreeAnotherTokensObject) {
  const uint64_t victim = NewObjectId(other);
  ASSERT_EQ(Try(other, "AppendChunks", AppendOf(secret, 10, victim)), Code::kOk);
  auto batch = OperationBatch().Add(MetaCall::kAppendChunks, AppendOf(file, 10, victim));
  EXPECT_EQ(Apply(holder, batch), Code::kAccessDenied);
  EXPECT_EQ(Apply(holder, batch.Add(MetaCall::kUpdateInode, ResizeOf(file, 0))), Code::kAccessDenied);
  EXPECT_EQ(
      Apply(holder, OperationBatch().Add(MetaCall::kAppendChunks, AppendOf(file, 10, NewObjectId(holder)))),
      Code::kOk);
}

TEST_F(ConfinedHolderTest, WritesToAFileThatTheSameBatchHasDeleted) {
  OperationBatch batch;
  const uint64_t child = AddCreate(&batch, dir, "child", S_IFDIR), leaf = AddCreate(&batch, child, "leaf");
  batch.Add(MetaCall::kUnlink, RemovalOf(child, "leaf"))
      .Add(MetaCall::kRemoveDirectory, RemovalOf<proto::RemoveDirectoryRequest>(dir, "child"))
      .Add(MetaCall::kAppendChunks, AppendOf(leaf, 7));
  EXPECT_EQ(Apply(holder, batch), Code::kOk);
  EXPECT_EQ(Apply(holder, OperationBatch().Add(MetaCall::kUpdateInode, ResizeOf(leaf, 3))), Code::kOk);
}

// The holder's queued operations must be applied while its token still covers their directory.
TEST_F(ConfinedHolderTest, MovingAnAncestorOutOfTheSubtreeRecallsEverything) {
  const uint64_t deep = MakeDir(MakeDir(sibling, "middle"), "deep");
  ASSERT_EQ(Acquire(holder, deep), Code::kOk);
  EXPECT_EQ(Try(other, "Rename", RenameOf(sibling, "middle", top, "middle")), Code::kOk);
  EXPECT_EQ(Try(other, "Rename", RenameOf(1, "outside", 1, "renamed")), Code::kOk);
  EXPECT_EQ(TakeRecalls(holder), InodeSet{}) << "these moves do not cross the boundary";

  const auto move = Send(other, "Rename", RenameOf(top, "middle", outside, "middle"));
  EXPECT_EQ(Apply(holder, Creating(deep, "queued")), Code::kOk);
  ExpectRecallOfAll(move);
  EXPECT_EQ(Apply(holder, Creating(deep, "late")), Code::kAccessDenied);
}

TEST_F(ConfinedHolderTest, RenamingTheSubtreeRecallsEverythingAlsoAfterFailover) {
  ASSERT_NO_FATAL_FAILURE(Start());
  ASSERT_EQ(Try(holder, "RenewSession", proto::RenewSessionRequest()), Code::kOk);
  ExpectRecallOfAll(Send(other, "Rename", RenameOf(1, "top", 1, "renamed")));
}

// ---- Quotas

// /top has a quota, of which its three initial inodes leave kFreeInodes. The holder holds /top/dir.
class DelegatedQuotaTest : public DelegationTest {
 protected:
  static constexpr uint64_t kQuotaBytes = 4 << 20;
  static constexpr int kFreeInodes = 100;

  DelegatedQuotaTest() {
    SetQuota(top, {.bytes = kQuotaBytes, .inodes = 3 + kFreeInodes});
    EXPECT_EQ(Acquire(holder, dir), Code::kOk);
  }
  Pending<> CreateInSibling(int number) {
    return Send(other, "Create", CreateOf(sibling, std::to_string(number)));
  }
};

TEST_F(DelegatedQuotaTest, AllowanceIsAQuarterOfTheUnreservedSpace) {
  EXPECT_TRUE(grant.under_quota());
  EXPECT_EQ(holder.account.reserved(), (meta::Allowance{kQuotaBytes / 4, 25}));
  OperationBatch batch;
  ASSERT_EQ(Apply(holder, AddFiles(&batch, dir, 20).Charge({.inodes = 20})), Code::kOk);
  EXPECT_EQ(holder.account.used.inodes, 20u);
  EXPECT_EQ(holder.account.reserved().inodes, 20u);
  EXPECT_EQ(Acquire(other, sibling), Code::kBusy) << "a quarter of the other 60 inodes is too little";

  ASSERT_EQ(Apply(holder, OperationBatch().Return(dir)), Code::kOk);
  EXPECT_EQ(holder.account.reserved(), meta::Allowance());
  ASSERT_EQ(Acquire(other, sibling), Code::kOk);
  EXPECT_EQ(other.account.reserved().inodes, 20u);
}

TEST_F(DelegatedQuotaTest, MutationThatNeedsReservedSpaceRecallsTheAllowanceAlsoAfterFailover) {
  ASSERT_NO_FATAL_FAILURE(Start());
  ASSERT_EQ(Try(holder, "RenewSession", proto::RenewSessionRequest()), Code::kOk);
  int created = 0;
  while (created < 75) ASSERT_EQ(CodeOf(Await(CreateInSibling(created++))), Code::kOk);
  EXPECT_EQ(TakeRecalls(holder), InodeSet{});
  const Pending<> create = CreateInSibling(created++);
  OperationBatch batch;
  EXPECT_EQ(Apply(holder, AddFiles(&batch, dir, 20).Charge({.inodes = 20})), Code::kOk);
  ExpectRecallOfAll(create);
  while (created < 80) ASSERT_EQ(CodeOf(Await(CreateInSibling(created++))), Code::kOk);
  EXPECT_EQ(CodeOf(Await(CreateInSibling(created))), Code::kQuotaExceeded);
}

TEST_F(DelegatedQuotaTest, OrphanThatGrowsWithoutAReportedChargeIsBounded) {
  const uint64_t second = MakeFile(sibling, "second");
  proto::OpenInodeRequest open;
  open.add_inode_id(file);
  ASSERT_EQ(Apply(holder, OperationBatch().Add(MetaCall::kUnlink, RemovalOf(dir, "file"))), Code::kOk);
  ASSERT_EQ(Try(holder, "OpenInode", open), Code::kOk);
  constexpr uint64_t kStep = kQuotaBytes / 8;
  uint64_t length = 0;
  while (length < 4 * kQuotaBytes &&
         Apply(holder, OperationBatch().Add(MetaCall::kAppendChunks, AppendOf(file, length + kStep))) ==
             Code::kOk)
    length += kStep;
  EXPECT_EQ(length, 2 * kQuotaBytes);
  // Buffered writes add their margin. The sum is the bound in docs/semantics.md.
  ASSERT_EQ(Apply(holder, OperationBatch().ReturnAll()), Code::kOk);
  for (const uint64_t beyond : {1, 0}) {
    auto append = AppendOf(second, 1);
    append.mutable_file(0)->mutable_chunk(0)->set_offset(kMaxQuotaExcess + kQuotaBytes / 16 + beyond - 1);
    append.set_acknowledged(true);
    EXPECT_EQ(Try(holder, "AppendChunks", append), beyond ? Code::kQuotaExceeded : Code::kOk);
  }
}

TEST_F(DelegatedQuotaTest, GrowthOfAFileRecallsTheAllowance) {
  const uint64_t large = MakeFile(sibling, "large");
  EXPECT_EQ(Try(other, "UpdateInode", ResizeOf(large, kQuotaBytes * 3 / 4)), Code::kOk);
  ExpectRecallOfAll(Send(other, "UpdateInode", ResizeOf(large, kQuotaBytes * 3 / 4 + 1)));
}

// The unlink is exempt from quotas, but it makes /top/sibling the primary parent of the file.
TEST_F(DelegatedQuotaTest, UnlinkThatMovesAChargeUnderTheQuotaRecallsTheAllowance) {
  const uint64_t large = MakeFile(1, "large");
  ASSERT_EQ(Try(other, "UpdateInode", ResizeOf(large, kQuotaBytes)), Code::kOk);
  ASSERT_EQ(Try(other, "Link", LinkOf(large, sibling, "link")), Code::kOk);
  ExpectRecallOfAll(Send(other, "Unlink", RemovalOf(1, "large")));
}

TEST_F(DelegatedQuotaTest, GrowthWaitsUntilANewLeaderHasCountedUsage) {
  ASSERT_EQ(Acquire(holder, 1), Code::kOk);
  OperationBatch batch;
  ASSERT_EQ(Apply(holder, AddFiles(&batch, 1, UsageTracker::kCountSlice)), Code::kOk);
  ASSERT_EQ(Apply(holder, OperationBatch().ReturnAll()), Code::kOk);
  SetQuota(top, {.inodes = 3});
  ASSERT_NO_FATAL_FAILURE(Start());
  ASSERT_EQ(copyset->file_systems().FindTracker(kFs)->usage(), nullptr);
  EXPECT_EQ(CodeOf(Await(CreateInSibling(0))), Code::kQuotaExceeded);
}

TEST_F(DelegatedQuotaTest, RemovalRecallsEverythingWhileANewLeaderCountsUsage) {
  MakeFile(sibling, "doomed");
  ASSERT_EQ(Acquire(holder, 1), Code::kOk);
  OperationBatch batch;
  ASSERT_EQ(Apply(holder, AddFiles(&batch, 1, UsageTracker::kCountSlice)), Code::kOk);
  ASSERT_NO_FATAL_FAILURE(Start());
  ASSERT_EQ(Apply(holder, Creating(dir, "queued").Charge({.inodes = 1})), Code::kOk);
  EXPECT_EQ(Acquire(holder, sibling), Code::kBusy);
  ExpectRecallOfAll(Send(other, "Unlink", RemovalOf(sibling, "doomed")));
}

TEST_F(DelegatedQuotaTest, NewQuotaRecallsEverything) {
  auto request = ForInode<proto::SetQuotaRequest>(top);
  request.set_inodes(4);
  ExpectRecallOfAll(Send(other, "SetQuota", request));
}

TEST_F(DelegatedQuotaTest, MovingADirectoryUnderAQuotaRecallsEverything) {
  const uint64_t deep = MakeDir(MakeDir(1, "middle"), "deep");
  ASSERT_EQ(Acquire(holder, deep), Code::kOk);
  EXPECT_FALSE(grant.under_quota());
  ExpectRecallOfAll(Send(other, "Rename", RenameOf(1, "middle", sibling, "middle")));
}

TEST_F(DelegatedQuotaTest, NewDirectoryRetainsTheAllowanceWhenItsParentIsReturned) {
  OperationBatch batch;
  AddCreate(&batch, dir, "child", S_IFDIR);
  ASSERT_EQ(Apply(holder, batch.Charge({.inodes = 1}).Return(dir)), Code::kOk);
  EXPECT_EQ(table().ReservationsAgainst({kFs, InodeId(top)})[holder.session].inodes, 24u);
}

TEST_F(DelegatedQuotaTest, HolderCannotChargeMoreThanItsAllowance) {
  EXPECT_EQ(Apply(holder, OperationBatch().Charge({.inodes = 26})), Code::kQuotaExceeded);
  EXPECT_EQ(Apply(holder, OperationBatch().Charge({.inodes = 13}).Charge({.inodes = 13})),
            Code::kQuotaExceeded);
  EXPECT_EQ(Apply(holder, OperationBatch().Charge({.bytes = UINT64_MAX})), Code::kQuotaExceeded);
}

// None of these batches declares a charge.
TEST_F(DelegatedQuotaTest, HolderCannotExceedTheQuotaThroughNewDirectoriesOrDeletions) {
  OperationBatch plain, nested, large, mixed;
  EXPECT_EQ(Apply(holder, AddFiles(&plain, dir, kFreeInodes + 1)), Code::kQuotaExceeded);

  const uint64_t inner = AddCreate(&nested, AddCreate(&nested, dir, "outer", S_IFDIR), "inner", S_IFDIR);
  EXPECT_EQ(Apply(holder, AddFiles(&nested, inner, kFreeInodes - 1)), Code::kQuotaExceeded);
  const uint64_t leaf = AddCreate(&large, AddCreate(&large, dir, "outer", S_IFDIR), "leaf");
  EXPECT_EQ(Apply(holder, large.Add(MetaCall::kAppendChunks, AppendOf(leaf, kQuotaBytes + 1))),
            Code::kQuotaExceeded);

  AddFiles(&mixed, dir, kFreeInodes + 2).Add(MetaCall::kUnlink, RemovalOf(dir, "file"));
  EXPECT_EQ(Apply(holder, mixed), Code::kQuotaExceeded);
  EXPECT_EQ(UsageBelow(top).entries(), 3u);
  EXPECT_EQ(table().size(), 1u);
  EXPECT_EQ(Apply(holder, mixed.Add(MetaCall::kUnlink, RemovalOf(dir, "f0"))), Code::kOk);
  EXPECT_EQ(UsageBelow(top).entries(), 3u + kFreeInodes);
}

TEST_F(DelegatedQuotaTest, HolderCannotUseAnotherSessionsAllowance) {
  ASSERT_EQ(Acquire(other, sibling), Code::kOk);
  OperationBatch batch;
  EXPECT_EQ(Apply(holder, AddFiles(&batch, dir, kFreeInodes)), Code::kUnavailable);
  EXPECT_EQ(TakeRecalls(other), InodeSet{sibling});
}

TEST_F(DelegatedQuotaTest, UsageFollowsTreesThatOneBatchCreatesOrRemoves) {
  const Usage before = UsageBelow(top);
  OperationBatch creation, removal;
  const uint64_t outer = AddCreate(&creation, dir, "outer", S_IFDIR);
  const uint64_t inner = AddCreate(&creation, outer, "inner", S_IFDIR);
  const uint64_t leaf = AddCreate(&creation, inner, "leaf");
  ASSERT_EQ(Apply(holder, creation.Add(MetaCall::kAppendChunks, AppendOf(leaf, 7))), Code::kOk);
  EXPECT_EQ(UsageBelow(top), (Usage{.files = 2, .subdirs = 4, .bytes = 7}));
  removal.Add(MetaCall::kUnlink, RemovalOf(inner, "leaf"))
      .Add(MetaCall::kRemoveDirectory, RemovalOf<proto::RemoveDirectoryRequest>(outer, "inner"))
      .Add(MetaCall::kRemoveDirectory, RemovalOf<proto::RemoveDirectoryRequest>(dir, "outer"));
  ASSERT_EQ(Apply(holder, removal), Code::kOk);
  EXPECT_EQ(UsageBelow(top), before);
  EXPECT_EQ(copyset->file_systems().CheckUsage(kFs, /*repair=*/false).value(), std::vector<InodeId>());
}

}  // namespace
}  // namespace curvefs::metaserver
