#include "client/options/mount_request.h"

#include <gtest/gtest.h>

#include <filesystem>

namespace curvefs::setup {
namespace {

TEST(Mount, ResolvesRelativePathsAgainstWorkingDirectory) {
  const std::string here = std::filesystem::current_path().string();
  MountRequest r{.dir = "fs", .cluster = {}, .mount_point = "mnt", .config = {}};
  config::MountConfig& c = r.config;
  c.encrypt_passphrase_file = "pass";
  c.encrypt_rsa_key = "sub/key.pem";
  c.s3_ca = "ca";
  c.tls_ca = "a";
  c.tls_cert = "b";
  c.tls_key = "/c";
  c.log_file = "log";
  c.data = "dir:objects";
  c.cache_dir = "one:/two::three";
  MakePathsAbsolute(&r);
  EXPECT_EQ(r.dir, here + "/fs");
  EXPECT_EQ(r.mount_point, here + "/mnt");
  EXPECT_EQ(c.encrypt_passphrase_file, here + "/pass");
  EXPECT_EQ(c.encrypt_rsa_key, here + "/sub/key.pem");
  EXPECT_EQ(c.s3_ca, here + "/ca");
  EXPECT_EQ(c.tls_ca, here + "/a");
  EXPECT_EQ(c.tls_cert, here + "/b");
  EXPECT_EQ(c.tls_key, "/c");
  EXPECT_EQ(c.log_file, here + "/log");
  EXPECT_EQ(c.data, "dir:" + here + "/objects");
  EXPECT_EQ(c.cache_dir, here + "/one:/two:" + here + "/three");
}

TEST(Mount, CacheSizeAppliesOnlyToDiskCache) {
  MountRequest r;
  ASSERT_TRUE(config::ApplyMountOptions(&r.config, "cache-size=1G").ok());
  EXPECT_TRUE(CheckOptions(r).message().contains("--cache-dir"));
  const fs::FileSystemOptions options = ToFileSystemOptions(r, "");
  EXPECT_EQ(options.stack.cache_bytes, 1u << 30);
  EXPECT_EQ(options.data.read_cache_bytes, r.config.memory_cache_size / 2);
}

TEST(Mount, LeavesValuesThatAreNotPathsUnchanged) {
  MountRequest r;
  for (const char* log : {"-", "syslog", ""}) {
    r.config.log_file = log;
    r.config.data = "s3://bucket/prefix";
    MakePathsAbsolute(&r);
    EXPECT_EQ(r.config.log_file, log);
    EXPECT_EQ(r.config.data, "s3://bucket/prefix");
    EXPECT_EQ(r.config.s3_ca + r.config.cache_dir + r.dir + r.mount_point, "");
  }
}

}  // namespace
}  // namespace curvefs::setup
