#include "tools/devcluster/plan.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <set>

namespace curvefs::devcluster {
namespace {

ClusterPlan SamplePlan() {
  return {.name = "cluster-1", .base = 20000};
}

TEST(ClusterPlanTest, RoundTripsAndRejectsCorruptFiles) {
  ClusterPlan plan = SamplePlan();
  plan.mds = 1;
  auto read = ParsePlan(FormatPlan(plan));
  ASSERT_TRUE(read) << read.error().ToString();
  EXPECT_EQ(*read, plan);
  const ClusterPlan hosts{.base = 20000, .hosts = true};
  EXPECT_EQ(*ParsePlan(FormatPlan(hosts)), hosts);
  for (
      const char* text :
      {"", "{}", "[]", "nonsense", R"({"curvefs_cluster": 1})",
       R"({"curvefs_cluster": 1, "name": "x", "base_port": 20000, "etcd": 2, "mds": 3, "metaservers": 3})",
       R"({"curvefs_cluster": 1, "name": "x", "base_port": 99999, "etcd": 3, "mds": 3, "metaservers": 3})"}) {
    auto bad = ParsePlan(text);
    ASSERT_FALSE(bad) << text;
    EXPECT_EQ(bad.error().code(), Code::kCorrupt) << text;
  }
  EXPECT_EQ(ParsePlan(R"({"curvefs_cluster": 3})").error().code(), Code::kUnsupportedVersion);
}

TEST(ClusterPlanTest, RejectsInvalidCountsAndPorts) {
  EXPECT_TRUE(CheckPlan(SamplePlan()).ok());
  for (auto change : std::initializer_list<void (*)(ClusterPlan&)>{
           [](ClusterPlan& p) { p.etcd = 2; }, [](ClusterPlan& p) { p.etcd = 7; },
           [](ClusterPlan& p) { p.mds = 0; }, [](ClusterPlan& p) { p.metaservers = 0; },
           [](ClusterPlan& p) { p.metaservers = 10; }, [](ClusterPlan& p) { p.base = 80; },
           [](ClusterPlan& p) { p.base = 65530; }}) {
    ClusterPlan plan = SamplePlan();
    change(plan);
    EXPECT_EQ(CheckPlan(plan).code(), Code::kInvalid) << FormatPlan(plan);
  }
}

TEST(ClusterPlanTest, TlsCoversEveryServer) {
  ClusterPlan plan = SamplePlan();
  plan.tls = true;
  EXPECT_EQ(*ParsePlan(FormatPlan(plan)), plan);
  for (const ProcessPlan& p : PlanProcesses(plan, "/dir", "/bin")) {
    if (p.kind == ProcessKind::kConsole) continue;  // It is a client.
    auto has = [&](const std::string& text) { return std::ranges::find(p.command, text) != p.command.end(); };
    EXPECT_TRUE(has("/dir/tls/" + p.name + ".pem") && has("/dir/tls/" + p.name + ".key")) << p.name;
    for (const std::string& word : p.command) EXPECT_FALSE(word.contains("http://")) << p.name << " " << word;
    const bool etcd = p.kind == ProcessKind::kEtcd;
    EXPECT_EQ(etcd, has("--client-cert-auth") && has("--peer-client-cert-auth"));
    EXPECT_EQ(p.kind == ProcessKind::kMds, has("--etcd-ca"));
    EXPECT_EQ(!etcd, has("/dir/tls/cluster-ca.pem")) << p.name;
    EXPECT_EQ(p.kind != ProcessKind::kMetaserver, has("/dir/tls/etcd-ca.pem")) << p.name;
    EXPECT_EQ(p.kind == ProcessKind::kMds, has("/dir/tls/" + p.name + "-etcd.pem")) << p.name;
  }
}

TEST(ClusterPlanTest, ProcessesHaveDistinctPorts) {
  ClusterPlan plan = SamplePlan();
  plan.tls = true;
  plan.etcd = kMaxEtcdMembers;
  plan.mds = kMaxMdsServers;
  plan.metaservers = kMaxMetaservers;
  const auto all = PlanProcesses(plan, "/dir", "/bin");
  ASSERT_EQ(all.size(), kMaxEtcdMembers + kMaxMdsServers + kMaxMetaservers + 1);
  std::set<uint16_t> ports;
  size_t count = 0;
  for (const ProcessPlan& p : all) {
    for (uint16_t port : p.ports) {
      ports.insert(port);
      ++count;
      EXPECT_GE(port, plan.base);
      EXPECT_LT(port, plan.base + kPortCount);
    }
    EXPECT_NE(
        std::ranges::find_if(p.command, [&](const std::string& a) { return a.find(p.address) != a.npos; }),
        p.command.end());
  }
  EXPECT_EQ(ports.size(), count);
  EXPECT_EQ(all.front().name, "etcd1");
  EXPECT_EQ(all[all.size() - 2].name, "metaserver9");
  EXPECT_EQ(all.back().name, "console");
  EXPECT_EQ(all[kMaxEtcdMembers + 1].address, "127.0.0.1:20012");
}

}  // namespace
}  // namespace curvefs::devcluster
