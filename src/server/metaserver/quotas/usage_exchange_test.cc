// Runs UsageSubscriber and UsageAuthority for three copysets over a network that delays and loses messages.
#include <gtest/gtest.h>

#include <map>
#include <random>

#include "meta/model/owner_subject.h"
#include "server/metaserver/quotas/usage_authority.h"
#include "server/metaserver/quotas/usage_subscriber.h"

namespace curvefs::metaserver {
namespace {

using std::chrono::milliseconds;

constexpr uint32_t kLeaders = 3;
constexpr uint32_t kUid = 7;

// The directories form a chain: the root, and then one in each partition. Files are created in the latter.
InodeId DirectoryOf(uint32_t partition) {
  return MakeInodeId(PartitionId(partition), 2);
}
InodeId ParentOfDirectory(uint32_t partition) {
  return partition == 0 ? kRootInode : DirectoryOf(partition - 1);
}

class SimulatedLeader;

struct UsageNetwork {
  std::mt19937_64 random;
  SteadyTime now = SteadyTime() + std::chrono::hours(1);
  std::multimap<SteadyTime, std::function<void()>> events;
  std::vector<std::unique_ptr<SimulatedLeader>> leaders;
  std::map<InodeId, meta::Quota> quotas;

  bool OneIn(uint64_t n) { return random() % n == 0; }
  void After(Duration delay, std::function<void()> event) { events.emplace(now + delay, std::move(event)); }
  Duration Latency() { return milliseconds(OneIn(50) ? 300 : 1 + random() % 5); }
};

// The leader of the copyset `partition` + 1.
class SimulatedLeader final : public UsageHost {
 public:
  SimulatedLeader(UsageNetwork& network, uint32_t partition) : network_(network), partition_(partition) {
    Restart();
  }

  void Restart() {
    ++incarnation_;
    tree_.emplace(meta::Quota(), std::set{PartitionId(partition_)});
    for (const auto& [subject, quota] : network_.quotas) {
      if (tree_->IsLocal(subject)) tree_->SetQuota(subject, quota);
    }
    tree_->Add(DirectoryOf(partition_), {.primary_parent = ParentOfDirectory(partition_), .is_dir = true});
    for (uint64_t i = 0; i < files; ++i) tree_->Add(FileChange(i).inode, FileChange(i).after);
    tree_->Complete();
    subscriber_.emplace(*this);
    authority_.emplace(*this);
  }

  void Pump() {
    subscriber_->Pump();
    authority_->Pump();
  }

  // Creates a file if its quotas allow it now, and otherwise asks for what is missing.
  void TryCreate() {
    const std::array changes{FileChange(files)};
    for (const InodeId subject :
         {DirectoryOf(partition_), meta::UserSubject(kUid), meta::GroupSubject(kUid)}) {
      if (!subscriber_->KnowsQuotasAbove(subject)) return;
    }
    for (const auto& [quota, growth] : tree_->Growth(changes)) {
      if (!quota.proxy && !authority_->ready()) return;
      if (quota.Headroom().Contains(growth)) continue;
      if (quota.proxy) return subscriber_->RequestQuota(quota.dir, LimitedPart(growth, quota.quota));
      if (authority_->IsShared(quota.dir))
        return authority_->RequestQuota(quota.dir, LimitedPart(growth, quota.quota));
      return Deny(quota.dir, growth);
    }
    tree_->Apply(changes);
    ++files;
  }

  void RemoveFile() {
    meta::UsageChange change = FileChange(--files);
    std::swap(change.before, change.after);
    tree_->Apply(std::array{change});
  }

  UsageTree& tree() override { return *tree_; }
  SteadyTime now() const override { return network_.now; }
  uint64_t incarnation() const override { return incarnation_; }
  InodeId ParentOf(InodeId) override { return ParentOfDirectory(partition_); }
  InodeId Lookup(InodeId, std::string_view) override { return {}; }
  meta::Allowance Reserved(InodeId) override { return {}; }
  bool Recall(InodeId) override { return true; }
  uint64_t CopysetOf(InodeId subject) override { return PartitionOf(subject).value + 1; }
  std::vector<uint64_t> OtherCopysets() override {
    return {(partition_ + 1) % kLeaders + 1, (partition_ + 2) % kLeaders + 1};
  }
  void Wake() override {}
  void Deny(InodeId, const meta::Allowance&) override { ++denials; }

  void Send(uint64_t copyset, proto::SyncUsageRequest request, SyncDone done) override {
    request.set_from_copyset_id(partition_ + 1);
    request.set_incarnation(incarnation_);
    const auto reply = [this, done, sent_by = incarnation_](const Result<proto::SyncUsageResponse>& result) {
      network_.After(network_.Latency(), [=, this] {
        if (sent_by == incarnation_) done(result);
      });
    };
    // A request that times out may still arrive, even after later ones.
    const bool times_out = network_.OneIn(30);
    if (times_out) reply(Fail(Code::kTimedOut));
    if (times_out && network_.OneIn(2)) return;
    network_.After(network_.Latency(), [=, this] {
      SimulatedLeader& peer = *network_.leaders[copyset - 1];
      if (request.poke()) peer.subscriber_->OnPoke(request.from_copyset_id(), request.incarnation());
      const auto response = request.poke() ? proto::SyncUsageResponse() : peer.authority_->Serve(request);
      if (!times_out) reply(response);
    });
  }

  uint64_t files = 0, denials = 0;

 private:
  meta::UsageChange FileChange(uint64_t number) const {
    return {MakeInodeId(PartitionId(partition_), 100 + number),
            {},
            {DirectoryOf(partition_), false, 10, meta::UserSubject(kUid), meta::GroupSubject(kUid)}};
  }

  UsageNetwork& network_;
  const uint32_t partition_;
  uint64_t incarnation_ = 0;
  std::optional<UsageTree> tree_;
  std::optional<UsageSubscriber> subscriber_;
  std::optional<UsageAuthority> authority_;
};

void RunQuotaScenario(uint64_t seed, InodeId subject, const meta::Quota& quota, uint32_t first_charged,
                      uint64_t max_files) {
  SCOPED_TRACE(seed);
  UsageNetwork network{.random = std::mt19937_64(seed), .quotas = {{subject, quota}}};
  for (uint32_t i = 0; i < kLeaders; ++i)
    network.leaders.push_back(std::make_unique<SimulatedLeader>(network, i));
  const auto charged = [&] {
    uint64_t sum = 0;
    for (uint32_t i = first_charged; i < kLeaders; ++i) sum += network.leaders[i]->files;
    return sum;
  };
  const auto run = [&](Duration time, const std::function<void(SimulatedLeader&)>& step) {
    for (const SteadyTime end = network.now + time; network.now < end; network.now += milliseconds(2)) {
      while (!network.events.empty() && network.events.begin()->first <= network.now)
        network.events.extract(network.events.begin()).mapped()();
      step(*network.leaders[first_charged + network.random() % (kLeaders - first_charged)]);
      for (const auto& leader : network.leaders) leader->Pump();
      ASSERT_LE(charged(), max_files);
    }
  };
  run(std::chrono::seconds(10), [&](SimulatedLeader& leader) {
    if (network.OneIn(1'000)) network.leaders[network.random() % kLeaders]->Restart();
    leader.files > 0 && network.OneIn(5) ? leader.RemoveFile() : leader.TryCreate();
  });
  // One copyset can use all that the others leave.
  SimulatedLeader& last = *network.leaders.back();
  for (const auto& leader : network.leaders) {
    for (uint64_t n = leader->files / 2; n > 0; --n) leader->RemoveFile();
  }
  last.denials = 0;
  run(std::chrono::seconds(6), [&](SimulatedLeader&) { last.TryCreate(); });
  EXPECT_EQ(charged(), max_files);
  EXPECT_GT(last.denials, 0u);
  last.RemoveFile();
  run(std::chrono::seconds(2), [](SimulatedLeader&) {});
  const Usage usage = network.leaders[PartitionOf(subject).value]->tree().Below(subject);
  EXPECT_EQ(usage.files, max_files - 1);
  EXPECT_EQ(usage.bytes, 10 * (max_files - 1));
}

TEST(UsageExchangeTest, DirectoryQuotaIsHardAndFullyUsable) {
  // Two directories count toward the first quota.
  for (uint64_t seed = 0; seed < 40 && !HasFailure(); ++seed) {
    RunQuotaScenario(seed, DirectoryOf(0), {.inodes = 502}, 0, 500);
    RunQuotaScenario(seed, DirectoryOf(1), {.bytes = 3'005}, 1, 300);
  }
}

TEST(UsageExchangeTest, UserQuotaIsHardAndFullyUsable) {
  for (uint64_t seed = 0; seed < 40 && !HasFailure(); ++seed)
    RunQuotaScenario(seed, meta::UserSubject(kUid), {.bytes = 9'000, .inodes = 400}, 0, 400);
}

}  // namespace
}  // namespace curvefs::metaserver
