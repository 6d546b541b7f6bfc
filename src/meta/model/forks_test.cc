// Compares forks with full copies of the records, under random changes.
#include "meta/model/forks.h"

#include <random>

#include "meta/model/delegation.h"
#include "meta/model/ops_fixture_test.h"

namespace curvefs::meta::ops_test {
namespace {

class ForkModel : public testing::TestWithParam<uint64_t> {
 protected:
  static constexpr PartitionId kPartition{0};
  // The keys lack the file system id.
  using Records = std::map<std::string, std::string>;
  struct Member {
    FsContext fs;
    Records records;
    uint64_t next_inode = 20;
    uint32_t last_snapshot = kForkStart.value;
  };

  ForkModel() {
    Apply(members_.emplace_back(FsContext{.fs = FsId(1)}), [](Txn&) {});
  }

  void Apply(const Member& member, const std::function<void(Txn&)>& change) {
    Txn txn(view_, member.fs, Timestamp());
    txn.Set(PartitionKey(member.fs.fs, kPartition), EncodePartition({.next_inode = member.next_inode}));
    change(txn);
    const kv::WriteBatch batch = txn.ToBatch().value();
    const VersionKeeper::Changes changes = keeper_.Prepare(view_, batch.encoded()).value();
    stored_.Apply(batch);
    stored_.Apply(changes.records);
    if (changes.changes_markers) view_.Reset();
  }

  void Fork(Member& base) {
    const SnapshotId snapshot(++base.last_snapshot);
    Member fork{{.fs = FsId(static_cast<uint32_t>(members_.size()) + 1)}, base.records, base.next_inode};
    Apply(base, [&](Txn& txn) { ASSERT_TRUE(AddMarker(txn, kPartition, snapshot, "secret").ok()); });
    Apply(fork, [&](Txn& txn) {
      txn.Set(SuperBlockKey(fork.fs.fs), EncodeSuperBlock({.fs = fork.fs.fs,
                                                           .chunk_size = 1,
                                                           .block_size = 1,
                                                           .base = {base.fs.fs, snapshot, FsId(1), 1}}));
      txn.Set(HoldKey(base.fs.fs, kPartition, snapshot, fork.fs.fs), "");
      ASSERT_TRUE(AddMarker(txn, kPartition, kForkStart, "secret").ok());
    });
    members_.push_back(std::move(fork));
  }

  std::string AnyKey(const Member& member) {
    const InodeId inode(2 + random_() % (member.next_inode - 2));
    const std::string name(1 + random_() % 8, 'a');
    return random_() % 2 ? XattrKey(member.fs.fs, inode, name) : DentryKey(member.fs.fs, inode, 7, name);
  }

  void Change(Member& member) {
    member.next_inode += random_() % 100 == 0;
    const std::string key = AnyKey(member), value = std::to_string(random_());
    const bool deletes = random_() % 3 == 0;
    Apply(member, [&](Txn& txn) { deletes ? txn.Del(key) : txn.Set(key, value); });
    deletes ? (void)member.records.erase(key.substr(4)) : (void)(member.records[key.substr(4)] = value);
  }

  void Check(const Member& member) {
    const std::string key = AnyKey(member);
    const auto expected = member.records.find(key.substr(4));
    EXPECT_EQ(view_.FindValue(key).value(),
              expected != member.records.end() ? std::optional(expected->second) : std::nullopt);
    const std::string end = std::max(AnyKey(member), key + '\0');
    std::vector<std::pair<std::string, std::string>> scanned;
    ASSERT_TRUE(view_
                    .Scan(key, end,
                          [&](std::string_view k, std::string_view v) {
                            if (KindOfKey(k) == KeyKind::kXattr || KindOfKey(k) == KeyKind::kDentry)
                              scanned.emplace_back(k.substr(4), v);
                            return true;
                          })
                    .ok());
    EXPECT_EQ(scanned, decltype(scanned)(member.records.lower_bound(key.substr(4)),
                                         member.records.lower_bound(end.substr(4))));
  }

  std::mt19937_64 random_{GetParam()};
  MapView stored_;
  ForkView view_{stored_};
  VersionKeeper keeper_;
  std::vector<Member> members_;
};

TEST_P(ForkModel, EachMemberSeesOnlyItsOwnChanges) {
  for (int step = 1; step <= 4'000 && !HasFailure(); ++step) {
    Member& member = members_[std::max(random_() % members_.size(), random_() % members_.size())];
    if (step % 10 == 0) Check(member);
    step % 500 == 0 ? Fork(member) : Change(member);
  }
}
INSTANTIATE_TEST_SUITE_P(Seeds, ForkModel, testing::Range<uint64_t>(0, 4));

}  // namespace
}  // namespace curvefs::meta::ops_test
