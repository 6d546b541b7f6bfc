#include "common/config/config.h"

#include <gtest/gtest.h>
#include <sys/mount.h>

#include <algorithm>
#include <fstream>
#include <iterator>
#include <map>

#include "test/support/paths.h"

namespace curvefs::config {
namespace {

Result<MountConfig> Make(std::map<std::string, std::string> environment, std::vector<std::string> lists,
                         OptionValues flags) {
  return MakeMountConfig(
      [&](const char* name) {
        auto found = environment.find(name);
        return found == environment.end() ? nullptr : found->second.c_str();
      },
      lists, flags);
}

// Returns a valid value that differs from the default.
std::string OtherValue(const Option& option) {
  switch (option.kind) {
    case OptionKind::kSwitch:
      return "true";
    case OptionKind::kSize:
      return std::to_string(option.min + 1024);
    case OptionKind::kCount:
      return std::to_string(option.min + 3);
    case OptionKind::kRatio:
      return "0.25";
    case OptionKind::kDuration:
      return std::to_string(option.max) + "ms";
    case OptionKind::kChoice:
      return std::string(option.choices.substr(option.choices.rfind('|') + 1));
    case OptionKind::kText:
      return "some text";
  }
  return {};
}

TEST(Config, EveryOptionCanBeSetByFlagListAndEnvironment) {
  const std::string defaults = ConfigText(MountConfig());
  for (const Option& option : MountOptionTable()) {
    const std::string name(option.name), value = OtherValue(option);
    auto from_environment = Make({{option.Environment(), value}}, {}, {});
    auto from_list = Make({}, {name + "=" + value}, {});
    auto from_flag = Make({}, {}, {{name, value}});
    ASSERT_TRUE(from_environment && from_list && from_flag) << name;
    EXPECT_NE(ConfigText(*from_flag), defaults) << name;
    EXPECT_EQ(ConfigText(*from_flag), ConfigText(*from_list)) << name;
    EXPECT_EQ(ConfigText(*from_flag), ConfigText(*from_environment)) << name;
    EXPECT_TRUE(from_flag->is_given(name));
  }
}

TEST(Config, DefaultsAreWithinTheirRange) {
  for (const Option& option : MountOptionTable()) {
    MountConfig config;
    EXPECT_TRUE(SetOption(&config, option, option.default_value).ok()) << option.name;
  }
}

TEST(Config, FlagsOverrideListsAndListsOverrideEnvironment) {
  auto config = Make({{"CURVEFS_COMMIT_INTERVAL", "3s"}, {"CURVEFS_ATIME", "strict"}},
                     {"commit-interval=2s,ro", "inline_max=0"}, {{"commit-interval", "1500ms"}});
  ASSERT_TRUE(config);
  EXPECT_EQ(config->commit_interval, std::chrono::milliseconds(1500));
  EXPECT_EQ(config->atime, "strict");
  EXPECT_TRUE(config->read_only);
  EXPECT_EQ(config->inline_max, 0u);
}

TEST(Config, AcceptsStandardMountOptions) {
  auto config =
      Make({},
           {"defaults,nosuid,nodev,noatime,_netdev,nofail,x-systemd.automount,comment=hi,rw,allow_other",
            "acl,user_xattr"},
           {});
  ASSERT_TRUE(config) << config.error().ToString();
  EXPECT_EQ(config->kernel_flags, uint64_t{MS_NOSUID | MS_NODEV | MS_NOATIME});
  EXPECT_EQ(config->atime, "noatime");
  EXPECT_TRUE(config->allow_other);
  EXPECT_FALSE(config->read_only);

  config = Make({}, {"noexec,ro,exec"}, {});
  EXPECT_EQ(config->kernel_flags, uint64_t{MS_RDONLY});
}

TEST(Config, RejectsUnknownOptionsAndInvalidValues) {
  for (const char* list :
       {"bogus", "bogus=1", "commit-interval", "commit-interval=", "commit-interval=1h", "ro=1", "remount",
        "cache-size=1", "threads=257", "threads=x", "atime=never", "sync-close=perhaps"}) {
    auto config = Make({}, {list}, {});
    ASSERT_FALSE(config) << list;
    EXPECT_FALSE(config.error().message().empty());
  }
  auto config = Make({{"CURVEFS_THREADS", "many"}}, {}, {});
  ASSERT_FALSE(config);
  EXPECT_NE(config.error().message().find("CURVEFS_THREADS"), std::string::npos);
}

TEST(Config, SuggestsOptionWhenNameIsMistyped) {
  const auto config = Make({}, {"cache-sise=1G"}, {});
  ASSERT_FALSE(config);
  EXPECT_TRUE(config.error().message().contains("did you mean 'cache-size'?")) << config.error().message();
}

TEST(Config, ReferencePageMatchesOptionTables) {
  std::ifstream file(test::SourcePath("docs/reference/configuration.md"));
  std::string page{std::istreambuf_iterator<char>(file), {}};
  EXPECT_EQ(page, ConfigMarkdown()) << "docs/reference/configuration.md is out of date; run 'make docs'";
}

TEST(Config, ReferencePageHasAtMost98OptionsAndNoTestSettings) {
  const std::string page = ConfigMarkdown();
  int listed = 0;
  for (const auto table : {MountOptionTable(), MetaserverOptionTable(), MdsOptionTable()}) {
    for (const Option& option : table) {
      EXPECT_NE(page.contains("| `--" + std::string(option.name) + "`"), option.hidden()) << option.name;
      listed += !option.hidden();
    }
  }
  EXPECT_LE(listed, 98);
}

TEST(Config, TextShowsTestSettingOnlyWhenSet) {
  EXPECT_FALSE(ConfigText(MountConfig()).contains("stage-max"));
  EXPECT_TRUE(ConfigText(*Make({}, {"stage-max=0"}, {})).contains("stage-max"));
}

TEST(Config, RateLimitIsOnByDefault) {
  EXPECT_EQ(MetaserverConfig().client_rate, 100'000u);
}

TEST(Config, EnvironmentVariablesAreUnique) {
  std::map<std::string, int> seen;
  for (const Option& option : MountOptionTable()) {
    EXPECT_EQ(++seen[option.Environment()], 1) << option.name;
    EXPECT_FALSE(option.help.empty());
  }
}

}  // namespace
}  // namespace curvefs::config
