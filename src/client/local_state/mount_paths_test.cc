#include <gtest/gtest.h>

#include <cstdlib>
#include <filesystem>

#include "client/local_state/mount_table.h"

namespace curvefs::fs {
namespace {

namespace stdfs = std::filesystem;

class MountPoint : public testing::Test {
 protected:
  void SetUp() override {
    std::string name = (stdfs::temp_directory_path() / "curvefs-mount-point-XXXXXX").string();
    ASSERT_NE(::mkdtemp(name.data()), nullptr);
    top_ = stdfs::canonical(name).string();
    mount_point_ = top_ + "/mnt";
    stdfs::create_directory(mount_point_);
  }
  void TearDown() override { stdfs::remove_all(top_); }

  std::string top_, mount_point_;
};

TEST_F(MountPoint, RefusesEveryPathThatPassesThroughIt) {
  stdfs::create_symlink("mnt", top_ + "/alias");
  stdfs::create_symlink("mnt/missing/file", top_ + "/dangling");
  stdfs::create_symlink(top_, mount_point_ + "/exit");
  for (const char* path :
       {"/mnt", "/mnt/a/b", "/alias/a", "/dangling", "/mnt/exit/log", "/mnt/../log", "/missing/../mnt/a"})
    EXPECT_EQ(CheckOutsideMount("the log file", top_ + path, mount_point_).code(), Code::kInvalid) << path;
}

TEST_F(MountPoint, AcceptsSiblingsAndParent) {
  for (const char* path : {"", "/mnt2", "/missing/mnt"})
    EXPECT_TRUE(CheckOutsideMount("the log file", top_ + path, mount_point_).ok()) << path;
}

TEST_F(MountPoint, RefusesDataDirectoryThatContainsIt) {
  stdfs::create_symlink(top_, top_ + "/alias");
  EXPECT_EQ(CheckDisjointFromMount("the data directory", top_ + "/alias", mount_point_).code(),
            Code::kInvalid);
  EXPECT_TRUE(CheckDisjointFromMount("the data directory", top_ + "/data", mount_point_).ok());
}

}  // namespace
}  // namespace curvefs::fs
