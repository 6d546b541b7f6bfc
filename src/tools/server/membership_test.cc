#include "tools/server/membership.h"

#include <gtest/gtest.h>

#include <random>

#include "common/base/format.h"

namespace curvefs::server {
namespace {

using proto::Host;

// Hosts, and an etcd that accepts every change while it has a majority.
struct HostModel {
  HostModel() {
    auto& first = *members.Add();
    first.set_id(++last_id);
    first.add_peerurls("https://" + EtcdPeerAddress(Join()));
    RecordEtcdMembers(members, &membership);
  }

  Host& Join() {
    Host& host = *membership.add_host();
    host.set_address(fmt::format("host{}:8300", ++last_id));
    host.set_zone(host.address());
    SetRunning(host, true);
    return host;
  }

  static void SetRunning(Host& host, bool running) {
    host.mutable_report()->set_heard(true);
    host.mutable_report()->set_silent(!running);
    host.mutable_report()->set_ready(running);
  }

  int Voters() const {
    return static_cast<int>(std::ranges::count(members, false, &etcdserverpb::Member::islearner));
  }
  bool HasMajority() const {
    int working = 0;
    for (const auto& member : members) {
      for (const Host& host : membership.host())
        working += !member.islearner() && host.etcd_id() == member.id() && !host.report().silent();
    }
    return 2 * working > Voters();
  }

  void Step() {
    for (Host& host : *membership.mutable_host()) host.mutable_report()->set_role(host.role());
    const EtcdChange change = NextEtcdChange(members, membership);
    const auto member = std::ranges::find(members, change.id, &etcdserverpb::Member::id);
    if (change.kind == EtcdChange::kRemove) members.erase(member);
    if (change.kind == EtcdChange::kPromote) member->set_islearner(false);
    if (change.kind == EtcdChange::kAddLearner) {
      auto& added = *members.Add();
      added.set_id(++last_id);
      added.set_islearner(true);
      added.add_peerurls("https://" + change.peer);
    }
    RecordEtcdMembers(members, &membership);
  }

  proto::Membership membership;
  EtcdMembers members;
  uint64_t last_id = 0;
};

TEST(Membership, SecondHostStaysALearnerUntilThereIsAThird) {
  HostModel model;
  for (const int voters : {1, 3, 3}) {
    model.Join();
    for (int i = 0; i < 10; ++i) model.Step();
    EXPECT_EQ(model.Voters(), voters);
    EXPECT_EQ(model.members.size(), std::min(model.membership.host_size(), 3));
  }
}

TEST(Membership, NoStepCostsTheMajorityAndAllStepsEnd) {
  for (unsigned seed = 0; seed < 300; ++seed) {
    SCOPED_TRACE(seed);
    std::mt19937 random(seed);
    HostModel model;
    auto& hosts = *model.membership.mutable_host();
    const auto staying = [&] { return std::ranges::count(hosts, false, &Host::leaving); };
    for (int i = 0; i < 40; ++i) {
      Host& host = hosts[static_cast<int>(random() % static_cast<unsigned>(hosts.size()))];
      const auto event = random() % 8;
      if (event == 0) model.Join();
      if (event == 1 && staying() > 1) host.set_leaving(true);
      if (event == 2 || event == 3) HostModel::SetRunning(host, event == 2);
      if (event == 4 && EtcdCanSpare(model.membership, host) && model.Voters() == 3) {
        host.mutable_report()->set_lost_etcd_id(host.etcd_id());
        RecordEtcdMembers(model.members, &model.membership);
      }
      if (!model.HasMajority()) continue;
      model.Step();
      ASSERT_TRUE(model.HasMajority());
      ASSERT_LE(model.members.size() - model.Voters(), 1) << "etcd allows one learner";
    }
    for (Host& host : hosts) HostModel::SetRunning(host, true);
    for (int i = 0; i < 20; ++i) model.Step();
    EXPECT_EQ(NextEtcdChange(model.members, model.membership).kind, EtcdChange::kNone);
    for (const Host& host : hosts) EXPECT_TRUE(!host.leaving() || host.role() == Host::METASERVER);
    EXPECT_EQ(model.members.size(), std::min<int64_t>(staying(), 3));
    EXPECT_EQ(model.Voters() == 3, staying() >= 3);
  }
}

TEST(Membership, OnlyEtcdWaitsForASilentVoterAndRestartsWaitForHealth) {
  HostModel model;
  for (int i = 0; i < 3; ++i) model.Join();
  for (int i = 0; i < 10; ++i) model.Step();
  proto::Membership& m = model.membership;
  m.set_refresh_s(45);
  m.set_now_s(1000);
  for (int i = 0; i < 2; ++i) ASSERT_TRUE(ReplaceAuthorities(&m).ok());
  const auto report = [&](int host) { return m.mutable_host(host)->mutable_report(); };
  for (const int host : {2, 3}) HostModel::SetRunning(*m.mutable_host(host), false);
  for (const int host : {0, 1}) report(host)->set_generation(2);
  bool settled = false;
  const auto advance = [&] { return AdvanceRotation(&m, [&] { return settled; }); };
  m.set_now_s(1044);
  EXPECT_FALSE(advance()) << "a client may not know yet";
  m.set_now_s(1045);
  EXPECT_TRUE(advance());
  EXPECT_EQ(m.authorities().cluster().previous_roots(), "");
  EXPECT_FALSE(advance()) << "the third voter is down";
  EXPECT_NE(m.authorities().etcd().previous_roots(), "");
  HostModel::SetRunning(*m.mutable_host(2), true);
  report(2)->set_generation(2);
  EXPECT_TRUE(advance());
  EXPECT_EQ(m.authorities().etcd().previous_roots(), "");
  for (const int host : {0, 1, 2}) {
    settled = false;
    advance();
    EXPECT_EQ(m.restarting_host(), "");
    settled = true;
    EXPECT_TRUE(advance());
    EXPECT_EQ(m.restarting_host(), m.host(host).address());
    report(host)->set_sole_generation(2);
  }
  EXPECT_EQ(DescribeRotation(m), "");
}

}  // namespace
}  // namespace curvefs::server
