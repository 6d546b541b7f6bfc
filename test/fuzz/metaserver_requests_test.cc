// Fuzzes a copyset with random client requests. A client may corrupt its own file system, but nothing else:
// every request must get exactly one reply, the replica must keep running, and another file system in the
// same copyset must remain unchanged and usable.
#include <map>
#include <set>

#include "meta/proto/space.pb.h"
#include "server/metaserver/handlers/handlers_fixture_test.h"
#include "test/fuzz/random_messages.h"

namespace curvefs::metaserver {
namespace {

using google::protobuf::Message;
using test::HeaderOf;
using test::NewMessage;
using Pairs = std::vector<std::pair<std::string, std::string>>;

constexpr int kRequestsPerRun = 2'000;
constexpr uint32_t kBystander = 2, kOwn = 3;  // File system ids. Requests go to kOwn.
constexpr const char* kDelegatedCreate = "Create within ApplyOperations";  // Counted like a method.

struct DiscardingLink final : ClientLink {
  uint64_t number() const override { return 1; }
  void Send(uint16_t, std::string) override {}
};

// One copyset with two file systems, and the random requests of one seed.
class FuzzRun final : public HandlersTest {
 public:
  // `served` counts, by method, the requests that succeeded.
  FuzzRun(uint64_t seed, std::map<std::string_view, int>* served) : random_(seed), served_(*served) {
    Open({raft::ReplicaId(1)});
    target.link = std::make_shared<DiscardingLink>();
    for (const uint32_t id : {kBystander, kOwn}) {
      EXPECT_TRUE(Format(id, std::to_string(id)).ok());
      now = id;
      for (uint64_t dir = 1; dir <= 3; ++dir) Make(dir, "a", S_IFDIR | 0755);
      for (uint64_t dir = 1; dir <= 3; ++dir) Make(dir, "b");
    }
    bystander_ = RecordsOf(kBystander);
    outside_ = RecordsOutside();
    random_.Numbers("inode_id", {1, 2, 3, 4, 5, 6, 7});
    random_.Numbers("parent_inode_id", {1, 2, 3, 4});
    random_.Numbers("time_ns", {0, 1, 2});
    random_.Numbers("mode", {S_IFREG | 0644, S_IFREG | 06755, S_IFDIR | 0755, S_IFLNK | 0777, S_IFIFO});
    random_.Numbers("size", {8, 4096});
    random_.Numbers("snapshot_id", {0, 0, 1, 2});
    random_.Texts("name", {"a", "b", "c", "..", "user.a", "system.posix_acl_access"});
    random_.Texts("inline_data", {"", "", "", "a"});
    random_.Texts("transaction", {std::string(16, 'a'), std::string(16, 'b'), std::string(16, 'c')});
    NewSession();
  }

  void SendRequests() {
    std::vector<const MetaMethod*> some;  // Use a few methods at a time, so that they interact.
    for (int i = 0; i < kRequestsPerRun; ++i) {
      if (i % 100 == 0) {
        some.clear();
        for (int n = 0; n < 8; ++n) some.push_back(&random_.OneOf(MetaMethods()));
        if (random_.OneIn(4))
          some = {some[0], FindMetaMethod("LockForRepair"), FindMetaMethod("WriteRecords")};
        else if (random_.OneIn(4))
          some = {some[0], FindMetaMethod("AcquireDelegation"), FindMetaMethod("ReadDelegated"),
                  FindMetaMethod("ApplyOperations"), FindMetaMethod("ApplyOperations")};
        else if (random_.OneIn(8))
          some = {some[0], FindMetaMethod("InitSpace"), FindMetaMethod("AllocateSpace"),
                  FindMetaMethod("MoveSpace"), FindMetaMethod("DeallocateSpace")};
        else if (random_.OneIn(16))
          some = {some[0], FindMetaMethod("PinState"), FindMetaMethod("ResumeChanges")};
        else if (random_.OneIn(12))
          some = {some[0],
                  FindMetaMethod("PinState"),
                  FindMetaMethod("CaptureSnapshot"),
                  FindMetaMethod("ReadSnapshot"),
                  FindMetaMethod("UpdateSnapshots"),
                  FindMetaMethod("CloneEntries"),
                  FindMetaMethod("LendRange")};
        else if (random_.OneIn(12))
          some = {some[0], FindMetaMethod("Create"), FindMetaMethod("Unlink"), FindMetaMethod("ListTrash"),
                  FindMetaMethod("Undelete")};
      }
      if (random_.OneIn(500) && open_.empty()) RestartReplica();
      Send(*random_.OneOf(some));
      for (uint64_t turns = random_.Below(6); turns > 0; --turns) Turn();
      if (random_.OneIn(20)) AdvanceOneSecond();
      if (random_.OneIn(100) || ended_) NewSession();
    }
    for (int i = 0; i < 100; ++i) AdvanceOneSecond();  // Let sessions expire and release what they hold.
  }
  // Describes the first violated property. Returns an empty string if there is none.
  std::string FindViolation() {
    if (!open_.empty()) return "no reply to " + open_.begin()->second;
    if (!target.group->leads()) return "lost leadership: " + target.group->status().failure.ToString();
    if (RecordsOf(kBystander) != bystander_) return "the other file system was changed";
    return CreateInBystander() ? "" : "the other file system is not served";
  }
  // Acts as a client whose token is limited to /a/a, which contains inodes 3, 4 and 7.
  void Confine() { target.subdir = std::make_shared<std::string>("/a/a"); }
  bool ChangedOutside() const { return RecordsOutside() != outside_; }
  bool saw_outside() const { return saw_outside_; }
  bool CreateInBystander() {
    now = kBystander;
    return CodeOf(Make(1, "new")) == Code::kOk;
  }

 private:
  void TestBody() override {}

  void AdvanceOneSecond() {
    loop.Advance(std::chrono::seconds(1));
    host->Tick();
    copyset->Tick();
    copyset->RunMaintenance();
    for (int i = 0; i < 4; ++i) Turn();
  }
  // Restarts the replica, which must be able to load whatever the requests have stored.
  void RestartReplica() {
    for (int i = 0; i < 10; ++i) Turn();
    const auto link = target.link;
    const auto subdir = target.subdir;
    Start();
    target.link = link;
    target.subdir = subdir;
  }
  void NewSession() {
    ended_ = false;
    Send(*FindMetaMethod("OpenSession"));
  }
  Pairs RecordsOf(uint32_t id) const {
    const std::string prefix = meta::SuperBlockKey(FsId(id)).substr(0, 4);
    Pairs pairs;
    auto add = [&](std::string_view key, std::string_view value) {
      pairs.emplace_back(key, value);
      return true;
    };
    EXPECT_TRUE(copyset->store().Scan(prefix, kv::PrefixEnd(prefix), add).ok());
    return pairs;
  }
  Pairs RecordsOutside() const {
    Pairs pairs = RecordsOf(kOwn);
    std::erase_if(pairs, [](const auto& pair) {
      meta::ParsedKey key;
      return !meta::ParseKey(pair.first, &key) || !std::set<uint64_t>{1, 2, 5, 6}.contains(key.inode.value);
    });
    return pairs;
  }

  // Returns the stored value, or a slightly modified one.
  std::string ForgeValue(const std::string& key, const std::string& value) {
    meta::ParsedKey parsed;
    if (!meta::ParseKey(key, &parsed) || random_.OneIn(3)) return random_.Damaged(value);
    if (auto inode = meta::DecodeInode(parsed.inode, value); inode && parsed.kind == meta::KeyKind::kInode) {
      if (random_.OneIn(2)) inode->parent = InodeId(random_.Below(8));
      if (random_.OneIn(4)) inode->nlink = static_cast<uint32_t>(random_.Below(3));
      if (random_.OneIn(4)) inode->length = random_.EdgeNumber();
      if (random_.OneIn(8)) inode->mode ^= S_IFREG | S_IFDIR;
      return meta::EncodeInode(*inode);
    }
    if (parsed.kind != meta::KeyKind::kPartition) return value;
    return meta::EncodePartition(
        {.next_inode = random_.EdgeNumber(), .next_object_id = random_.EdgeNumber()});
  }
  // Supplies existing keys and valid batches to the generator. Random bytes would never pass the checksums.
  void OfferRecords() {
    const Pairs pairs = RecordsOf(random_.OneIn(10) ? kBystander : kOwn);
    if (pairs.empty()) return;
    kv::WriteBatch batch;
    for (uint64_t n = random_.Below(3); n > 0; --n) {
      const auto& [key, value] = random_.OneOf(pairs);
      const std::string at = random_.OneIn(8) ? random_.Damaged(key) : key;
      if (at.empty() || at.size() > kMaxKey) continue;
      random_.OneIn(5) ? batch.Del(at) : batch.Set(at, ForgeValue(key, value));
    }
    const auto& [key, value] = random_.OneOf(pairs);
    for (const char* field : {"records", "writes"}) random_.Texts(field, {std::string(batch.encoded())});
    for (const char* field : {"key", "locked", "begin", "after"}) random_.Texts(field, {key, key, ""});
    random_.Texts("empty", {key.substr(0, meta::kInodePrefix)});
    random_.Texts("end", {kv::PrefixEnd(key.substr(0, meta::kInodePrefix)), ""});
    random_.Texts("value", {value});
  }

  // Replaces most of the random operations and charges with plausible ones. Others are always rejected.
  void MakePlausible(proto::ApplyOperationsRequest* batch) {
    static constexpr std::string_view kMethods[] = {
        "Create",          "Create",        "Create",      "Link",     "Unlink",
        "RemoveDirectory", "Rename",        "UpdateInode", "SetXattr", "RemoveXattr",
        "AppendChunks",    "ReplaceChunks", "ZeroRange",   "Allocate", "CloneRange"};
    if (!random_.OneIn(8)) batch->clear_charge();
    if (!random_.OneIn(8)) batch->clear_returned_inode_id();
    if (!random_.OneIn(4)) batch->clear_return_all();
    for (auto& operation : *batch->mutable_operation()) {
      const MetaMethod& method =
          random_.OneIn(20) ? random_.OneOf(MetaMethods()) : *FindMetaMethod(random_.OneOf(kMethods));
      const auto request = NewMessage(method.name, "Request");
      random_.Fill(request.get());
      if (!random_.OneIn(20)) operation.set_method(method.number);
      operation.set_request(request->SerializeAsString());
      if (!random_.OneIn(20)) operation.set_new_inode_id(method.name == "Create" ? next_inode_++ : 0);
    }
  }
  void LearnAccount(const proto::DelegationAccount& encoded) {
    const auto account = meta::DecodeAccount(encoded.record());
    ASSERT_TRUE(account.has_value());
    if (!account->inode_ids.empty()) next_inode_ = account->inode_ids.front().begin;
  }
  // Asks for the records of an inode that the session has acquired, if there is one.
  void MakePlausible(proto::ReadDelegatedRequest* read) {
    if (!delegated_ || random_.OneIn(2)) return;
    read->set_begin(meta::InodePrefix(FsId(kOwn), meta::KeyKind::kDentry, delegated_));
    read->set_end(kv::PrefixEnd(read->begin()));
  }

  // Refers to the last allocation half of the time. Limits the volume, because its size determines the run
  // time.
  void MakeSpaceRequestPlausible(std::string_view method, Message* request) {
    if (method == "InitSpace") {
      auto* init = static_cast<proto::InitSpaceRequest*>(request);
      init->set_volume_size(random_.OneIn(2) ? kMinVolumeBytes : init->volume_size() % (1 << 30));
    }
    if (method == "DeallocateSpace" && random_.OneIn(2)) {
      auto* deallocate = static_cast<proto::DeallocateSpaceRequest*>(request);
      deallocate->set_owner(space_owner_);
      *deallocate->mutable_extents() = allocated_.extents();
    }
    if (method == "MoveSpace" && random_.OneIn(2)) {
      auto* move = static_cast<proto::MoveSpaceRequest*>(request);
      move->mutable_from()->set_partition_id(0);
      move->mutable_from()->set_owner(space_owner_);
      *move->mutable_extents() = allocated_.extents();
    }
  }

  void Send(const MetaMethod& method) {
    const uint64_t number = ++sent_;
    OfferRecords();
    random_.Numbers("order", {number, number, 0});
    const std::shared_ptr<Message> request = NewMessage(method.name, "Request");
    random_.Fill(request.get());
    if (method.name == "ApplyOperations")
      MakePlausible(static_cast<proto::ApplyOperationsRequest*>(request.get()));
    if (method.name == "RunTransaction") {
      static constexpr std::string_view kMethods[] = {"Create", "Link", "Unlink", "Rename", "CloneRange"};
      const MetaMethod& nested = *FindMetaMethod(random_.OneOf(kMethods));
      const auto operation = NewMessage(nested.name, "Request");
      random_.Fill(operation.get());
      static_cast<proto::RunTransactionRequest&>(*request).set_method(nested.number);
      static_cast<proto::RunTransactionRequest&>(*request).set_request(operation->SerializeAsString());
    }
    if (method.name == "ReadDelegated")
      MakePlausible(static_cast<proto::ReadDelegatedRequest*>(request.get()));
    if (method.name == "ResumeChanges" && random_.OneIn(2))
      static_cast<proto::ResumeChangesRequest*>(request.get())->set_pin(pin_);
    if (method.name == "ReadSnapshot")
      static_cast<proto::ReadSnapshotRequest*>(request.get())->set_pin(random_.OneIn(3) ? pin_ : 0);
    if (method.name == "CaptureSnapshot" && random_.OneIn(2)) {
      auto& capture = *static_cast<proto::UpdateSnapshotsRequest*>(request.get())->mutable_capture();
      capture.set_pin(pin_);
      capture.clear_partition_id();
      capture.add_partition_id(0);
    }
    if (method.name == "LendRange" && !random_.OneIn(4)) {
      auto* lend = static_cast<proto::LendRangeRequest*>(request.get());
      lend->clear_loan_id();
      lend->add_loan_id(meta::kLoanBit | number);
    }
    if (method.name == "Undelete" && random_.OneIn(2))
      *static_cast<proto::UndeleteRequest*>(request.get())->mutable_id() = tombstone_;
    // The server's transaction driver takes the cut. This fixture has only the handler, which admits the
    // request.
    target.cut = [](const std::vector<PartitionId>& partitions, const ReplyCallback& reply) {
      EXPECT_EQ(partitions, std::vector{PartitionId(0)});
      reply(proto::TakeCutResponse().SerializeAsString());
    };
    MakeSpaceRequestPlausible(method.name, request.get());
    auto* header = HeaderOf<proto::RequestHeader>(request.get());
    if (!random_.OneIn(20)) {  // Random headers are almost always rejected, so mostly send a valid one.
      header->Clear();
      header->set_session_id(random_.OneIn(10) ? 0 : session_);
      header->set_acknowledged(sequence_);
      header->set_sequence(++sequence_);
      header->set_wants_leases(random_.OneIn(8));
    }
    header->set_copyset_id(0);
    header->set_fs_id(kOwn);
    open_[number] = method.name;
    method.run(target, request->SerializeAsString(),
               [this, &method, number, request](const std::string& bytes) {
                 EXPECT_EQ(open_.erase(number), 1u) << method.name << " got two replies";
                 OnReply(method, *request, bytes);
               });
  }
  void OnReply(const MetaMethod& method, const Message& request, const std::string& bytes) {
    const auto response = NewMessage(method.name, "Response");
    ASSERT_TRUE(response->ParseFromString(bytes)) << method.name;
    const Code code = StatusOf(*HeaderOf<proto::ResponseHeader>(response.get())).code();
    ended_ |= code == Code::kFenced && !copyset->sessions().KeepAlive(session_, 0);
    if (code != Code::kOk) return;
    ++served_[method.name];
    random_.Learn(*response);
    const std::string text = response->ShortDebugString();
    for (const char* file :
         {" inode_id: 5 fs_id", " inode_id: 5 type", " inode_id: 6 fs_id", " inode_id: 6 type"})
      saw_outside_ |= text.contains(file);
    if (method.name == "AcquireDelegation") {
      delegated_ = InodeId(static_cast<const proto::AcquireDelegationRequest&>(request).inode_id());
      LearnAccount(static_cast<proto::AcquireDelegationResponse&>(*response).account());
    }
    if (method.name == "ApplyOperations") {
      for (const auto& operation : static_cast<const proto::ApplyOperationsRequest&>(request).operation())
        served_[kDelegatedCreate] += operation.method() == FindMetaMethod("Create")->number;
    }
    if (method.name == "ListTrash") {
      for (const auto& entry : static_cast<proto::ListTrashResponse&>(*response).entry())
        tombstone_ = entry.id();
    }
    if (method.name == "PinState") pin_ = static_cast<proto::PinStateResponse&>(*response).pin();
    if (method.name == "AllocateSpace") {
      space_owner_ = static_cast<const proto::AllocateSpaceRequest&>(request).owner();
      allocated_ = static_cast<proto::AllocateSpaceResponse&>(*response);
    }
    if (method.name != "OpenSession") return;
    delegated_ = InodeId();
    session_ = static_cast<proto::OpenSessionResponse&>(*response).session_id();
    sequence_ = 0;
  }

  test::RandomMessages random_;
  std::map<std::string_view, int>& served_;
  Pairs bystander_, outside_;
  bool saw_outside_ = false;
  std::map<uint64_t, std::string> open_;  // Requests in flight.
  uint64_t sent_ = 0, session_ = 0, sequence_ = 0;
  bool ended_ = false;                      // True if the session has ended.
  InodeId delegated_;                       // The last inode that the session has acquired.
  proto::AllocateSpaceResponse allocated_;  // The last successful allocation.
  uint64_t space_owner_ = 0;                // Its owner.
  proto::TombstoneId tombstone_;            // The last one that was listed.
  uint64_t pin_ = 0;                        // The last read view.
  uint64_t next_inode_ = 0;                 // The next reserved inode id.
};

TEST(MetaserverRequests, DoNotAffectOtherFileSystem) {
  std::map<std::string_view, int> served;
  const auto run_seed = [&](uint64_t seed) {
    FuzzRun run(seed, &served);
    run.SendRequests();
    EXPECT_EQ(run.FindViolation(), "");
  };
  test::ForEachSeed(50, run_seed);
  // Some methods rarely succeed, and each new method or field changes what a seed generates.
  // AuthorizeFork needs a token for a directory, which these runs do not have.
  const auto is_served = [&](const MetaMethod& method) {
    return served[method.name] > 0 || method.name == "AuthorizeFork";
  };
  for (uint64_t seed = 51; seed <= 500 && !HasFailure() && !std::ranges::all_of(MetaMethods(), is_served);
       ++seed) {
    SCOPED_TRACE(seed);
    run_seed(seed);
  }
  if (HasFailure()) return;
  for (const MetaMethod& method : MetaMethods())
    EXPECT_TRUE(is_served(method)) << "no " << method.name << " request succeeded";
  EXPECT_GT(served[kDelegatedCreate], 0);
}

TEST(MetaserverRequests, DetectsChangeToOtherFileSystem) {
  std::map<std::string_view, int> served;
  FuzzRun run(1, &served);
  ASSERT_TRUE(run.CreateInBystander());
  EXPECT_EQ(run.FindViolation(), "the other file system was changed");
}

TEST(MetaserverRequests, SubdirTokenCannotReachOutside) {
  std::map<std::string_view, int> served;
  test::ForEachSeed(30, [&](uint64_t seed) {
    FuzzRun run(seed, &served);
    run.Confine();
    run.SendRequests();
    EXPECT_FALSE(run.ChangedOutside());
    EXPECT_FALSE(run.saw_outside());
  });
  for (const char* call : {"Create", "Link", "Rename", "Unlink", "AppendChunks", "SetQuota",
                           "AcquireDelegation", "ReadDelegated", kDelegatedCreate})
    EXPECT_GT(served[call], 0) << call;
  for (const char* call : {"GetRecords", "PinState", "LockForRepair", "CommitTransaction"})
    EXPECT_EQ(served[call], 0) << call;
}

TEST(MetaserverRequests, DetectsOutsideAccessWithUnrestrictedToken) {
  std::map<std::string_view, int> served;
  FuzzRun run(1, &served);
  run.SendRequests();
  EXPECT_TRUE(run.ChangedOutside());
  EXPECT_TRUE(run.saw_outside());
}

}  // namespace
}  // namespace curvefs::metaserver
