#include <gtest/gtest.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>
#include <fstream>

#include "common/config/config.h"
#include "test/support/paths.h"

namespace curvefs::config {
namespace {

const char* Nothing(const char*) {
  return nullptr;
}

TEST(ConfigFileTest, ParsesScalarsAndRejectsOtherValues) {
  auto values =
      ParseConfigFile("# a comment\ndir = \"/srv\"\nid = 7\nread-lease = false\nratio = 0.1\n", "f");
  ASSERT_TRUE(values) << values.error().ToString();
  EXPECT_EQ(values->size(), 4u);
  for (const char* bad : {"dir = ", "dir = [1]", "[server]\ndir = \"/srv\"", "a b"}) {
    auto wrong = ParseConfigFile(bad, "f");
    ASSERT_FALSE(wrong) << bad;
    EXPECT_EQ(wrong.error().code(), Code::kInvalid);
    EXPECT_TRUE(wrong.error().message().starts_with("f, line")) << wrong.error().message();
  }
}

TEST(ConfigFileTest, FlagsAndEnvironmentOverrideFile) {
  const std::string path = testing::TempDir() + "/curvefs-config-" + std::to_string(::getpid()) + ".toml";
  std::ofstream(path) << "listen = \"1.1.1.1:1\"\nloops = 2\nsession_timeout = \"9s\"\n";
  auto config = MakeMetaserverConfig(
      [](const char* name) -> const char* {
        return std::string_view(name) == "CURVEFS_LOOPS" ? "3" : nullptr;
      },
      {{"listen", "2.2.2.2:2"}, {"config", path}});
  ASSERT_TRUE(config) << config.error().ToString();
  EXPECT_EQ(config->listen, "2.2.2.2:2");
  EXPECT_EQ(config->loops, 3u);
  EXPECT_EQ(config->session_timeout, std::chrono::seconds(9));
  std::ofstream(path) << "listens = \"1.1.1.1:1\"\n";
  auto wrong = MakeMetaserverConfig(Nothing, {{"config", path}});
  ASSERT_FALSE(wrong);
  EXPECT_NE(wrong.error().message().find("'listens'"), std::string::npos);
  std::filesystem::remove(path);
  EXPECT_FALSE(MakeMetaserverConfig(Nothing, {{"config", path}}));
}

TEST(ConfigFileTest, ExampleFilesAreValid) {
  auto mds = MakeMdsConfig(Nothing, {{"config", test::SourcePath("deploy/systemd/mds.toml")}});
  ASSERT_TRUE(mds) << mds.error().ToString();
  EXPECT_EQ(mds->listen, "10.0.0.1:8300");
  auto metaserver =
      MakeMetaserverConfig(Nothing, {{"config", test::SourcePath("deploy/systemd/metaserver.toml")}});
  ASSERT_TRUE(metaserver) << metaserver.error().ToString();
  EXPECT_EQ(metaserver->zone, "rack1");
  EXPECT_FALSE(metaserver->mds.empty()) << "the example must register with the MDS";
}

}  // namespace
}  // namespace curvefs::config
