#include "client/options/mount_environment.h"

#include <gtest/gtest.h>

#include <map>

#include "client/local_state/fs_dir.h"
#include "test/support/sim_disk.h"

namespace curvefs::setup {
namespace {

using Names = std::set<std::string>;

class MountEnvironment : public testing::Test {
 protected:
  // Returns the names of the options that are in effect.
  Names Resolve(const std::string& dir, const std::vector<std::string>& option_lists = {}) {
    const auto getenv = [this](const char* name) {
      const auto found = environment_.find(name);
      return found == environment_.end() ? nullptr : found->second.c_str();
    };
    const auto config = ResolveMountConfig(disk_, dir, getenv, option_lists, {});
    EXPECT_TRUE(config) << config.error().ToString();
    return config ? config->given : Names{"error"};
  }

  test::SimDisk disk_;
  std::map<std::string, std::string> environment_;
};

TEST_F(MountEnvironment, EachKindOfMountIgnoresTheVariablesOfTheOther) {
  environment_ = {{"CURVEFS_TLS_CA", "/ca"}, {"CURVEFS_TRASH", "7d"}, {"CURVEFS_THREADS", "4"}};
  EXPECT_EQ(Resolve("/fs"), (Names{"trash", "threads"}));
  EXPECT_EQ(Resolve(""), (Names{"tls-ca", "threads"}));
  EXPECT_EQ(Resolve("/fs", {"tls-ca=/ca"}), (Names{"tls-ca", "trash", "threads"}))
      << "an explicit option is retained, so that the mount can reject it";
}

TEST_F(MountEnvironment, InvalidValueOfIgnoredVariableAndEmptyVariableAreNoError) {
  environment_ = {{"CURVEFS_TIMEOUT", "soon"}, {"CURVEFS_THREADS", ""}};
  EXPECT_EQ(Resolve("/fs"), Names());
}

TEST_F(MountEnvironment, StoreAndEngineVariablesApplyOnlyToThatStoreAndEngine) {
  environment_ = {{"CURVEFS_S3_ENDPOINT", "http://host"}, {"CURVEFS_METADATA_CACHE_SIZE", "1G"}};
  EXPECT_EQ(Resolve("/fs"), Names());
  EXPECT_EQ(Resolve("/fs", {"data=s3://b/p,meta-engine=rocksdb"}),
            (Names{"data", "meta-engine", "metadata-cache-size", "s3-endpoint"}));
}

TEST_F(MountEnvironment, CreationVariablesDoNotApplyToExistingFileSystem) {
  environment_ = {{"CURVEFS_COMPRESS", "lz4"}, {"CURVEFS_DATA", "s3://b/p"}, {"CURVEFS_S3_REGION", "r"}};
  EXPECT_EQ(Resolve("/fs"), (Names{"compress", "data", "s3-region"}));
  fs::FsDescription description{.uuid = "01234567-89ab-4def-8123-456789abcdef", .name = "fs"};
  description.state = fs::FsDescription::State::kReady;
  ASSERT_TRUE(disk_.MakeDir("/fs").ok());
  disk_.SetContent("/fs/curvefs.toml", fs::FormatDescription(description));
  EXPECT_EQ(Resolve("/fs"), Names());
}

TEST_F(MountEnvironment, KeyOnCommandLineReplacesKeyInEnvironment) {
  environment_ = {{"CURVEFS_ENCRYPT_PASSPHRASE_FILE", "/passphrase"}};
  EXPECT_EQ(Resolve("", {"encrypt-rsa-key=/key"}), Names{"encrypt-rsa-key"});
}

}  // namespace
}  // namespace curvefs::setup
