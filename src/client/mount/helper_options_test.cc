#include "client/mount/helper_options.h"

#include <gtest/gtest.h>
#include <unistd.h>

#include <cstdio>
#include <fstream>

namespace curvefs::mount {
namespace {

using Words = std::vector<std::string>;

Words Removed(const Words& command, const std::string& mount_point = "/mnt") {
  return OptionsRemovedByMount(command, "mds://host:1/fs", mount_point);
}

TEST(HelperOptions, RecoversOptionsFromCommandLine) {
  EXPECT_EQ(Removed({"mount", "-t", "curvefs", "-o", "ro,suid,dev", "src", "/mnt"}), (Words{"suid", "dev"}));
  EXPECT_EQ(Removed({"mount", "src", "/mnt", "-vodev"}), Words{"dev"});
  EXPECT_EQ(Removed({"mount", "--options=suid", "--options", "ro", "src", "/mnt"}), Words{"suid"});
  EXPECT_EQ(Removed({"mount", "-o", "defaults,nosuid,nodev,_netdev", "suid", "dev"}), Words{});
  EXPECT_EQ(Removed({"mount", "-O", "suid", "src", "/mnt", "-o"}), Words{});
  EXPECT_EQ(Removed({}), Words{});
}

TEST(HelperOptions, ReadsFstabOnlyWhenMountDoes) {
  const std::string fstab = testing::TempDir() + "helper_options_fstab." + std::to_string(::getpid());
  std::ofstream(fstab) << "# comment\n"
                          "mds://host:1/other /mnt curvefs dev 0 0\n"
                          "mds://host:1/fs /plain curvefs defaults 0 0\n"
                          "mds://host:1/fs /mnt curvefs suid,_netdev 0 0\n";
  EXPECT_EQ(Removed({"mount", "-T", fstab, "/mnt"}), Words{"suid"});
  EXPECT_EQ(Removed({"mount", "-a", "-t", "curvefs", "--fstab=" + fstab}), Words{"suid"});
  EXPECT_EQ(Removed({"mount", "-T", fstab, "-o", "dev", "--target", "/mnt"}), (Words{"suid", "dev"}));
  EXPECT_EQ(Removed({"mount", "-T", fstab, "/plain"}, "/plain"), Words{});
  EXPECT_EQ(Removed({"mount", "-T", fstab, "mds://host:1/fs", "/mnt"}), Words{});
  std::remove(fstab.c_str());
}

}  // namespace
}  // namespace curvefs::mount
