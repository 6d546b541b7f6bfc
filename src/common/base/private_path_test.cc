#include "common/base/private_path.h"

#include <gtest/gtest.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>
#include <fstream>

namespace curvefs {
namespace {

constexpr uid_t kOtherUser = 54321;

class PrivatePath : public testing::Test {
 protected:
  void SetUp() override {
    old_umask_ = ::umask(022);
    std::string name = (std::filesystem::temp_directory_path() / "curvefs-private-XXXXXX").string();
    ASSERT_NE(::mkdtemp(name.data()), nullptr);
    top_ = std::filesystem::canonical(name).string();
    std::filesystem::create_directories(top_ + "/parent/state/sub");
    state_ = top_ + "/parent/state";
    std::ofstream(state_ + "/sub/file") << "x";
  }
  void TearDown() override {
    std::filesystem::remove_all(top_);
    ::umask(old_umask_);
  }
  Code Check(const PrivateDirectoryOptions& options = {}) const {
    return CheckPrivateDirectory(Disk::Posix(), state_, options).code();
  }
  std::vector<std::string> Levels() const {
    return {top_ + "/parent", state_, state_ + "/sub", state_ + "/sub/file"};
  }

  std::string top_, state_;
  mode_t old_umask_ = 0;
};

TEST_F(PrivatePath, ResolvesLinksAndMissingComponents) {
  std::filesystem::create_symlink("parent/state", top_ + "/relative");
  std::filesystem::create_symlink(top_ + "/missing/x", top_ + "/dangling");
  std::filesystem::create_symlink("loop", top_ + "/loop");
  const auto accept = [](const std::string&, const struct stat*) { return Status(); };
  EXPECT_EQ(WalkPath(top_ + "/relative/..//./state/", accept).value(), state_);
  EXPECT_EQ(WalkPath(top_ + "/dangling/y", accept).value(), top_ + "/missing/x/y");
  EXPECT_EQ(WalkPath(top_ + "/missing/../relative", accept).value(), state_);
  EXPECT_EQ(WalkPath("/..", accept).value(), "/");
  EXPECT_FALSE(WalkPath(top_ + "/loop", accept).has_value());
}

TEST_F(PrivatePath, RefusesWorldWritableEntryAtAnyLevel) {
  EXPECT_EQ(Check(), Code::kOk);
  for (const std::string& path : Levels()) {
    std::filesystem::permissions(path, std::filesystem::perms::others_write,
                                 std::filesystem::perm_options::add);
    EXPECT_EQ(Check(), Code::kNotPermitted) << path;
    std::filesystem::permissions(path, std::filesystem::perms::others_write,
                                 std::filesystem::perm_options::remove);
  }
}

TEST_F(PrivatePath, RefusesForeignOwnerOrWritableGroupAtAnyLevel) {
  if (::geteuid() != 0) GTEST_SKIP() << "needs root";
  for (const std::string& path : Levels()) {
    ASSERT_EQ(::chown(path.c_str(), kOtherUser, 0), 0);
    EXPECT_EQ(Check(), Code::kNotPermitted) << path;
    ASSERT_EQ(::chown(path.c_str(), 0, 0), 0);
    std::filesystem::permissions(path, std::filesystem::perms::group_write,
                                 std::filesystem::perm_options::add);
    EXPECT_EQ(Check(), Code::kNotPermitted) << path;
    std::filesystem::permissions(path, std::filesystem::perms::group_write,
                                 std::filesystem::perm_options::remove);
  }
  EXPECT_EQ(Check(), Code::kOk);
}

TEST_F(PrivatePath, AcceptsStickyDirectoryOnlyAsAncestor) {
  ASSERT_EQ(::chmod((top_ + "/parent").c_str(), 01777), 0);
  EXPECT_EQ(Check(), Code::kOk);
  ASSERT_EQ(::chmod(state_.c_str(), 01777), 0);
  EXPECT_EQ(Check(), Code::kNotPermitted);
}

TEST_F(PrivatePath, RefusesLinkInsideDirectory) {
  std::filesystem::create_symlink("/etc/passwd", state_ + "/sub/LOCK");
  EXPECT_EQ(Check(), Code::kNotPermitted);
  EXPECT_EQ(Check({.depth = 1}), Code::kOk);
  EXPECT_EQ(Check({.skip = "sub"}), Code::kOk);
}

TEST_F(PrivatePath, FollowsLinkToDirectoryOnlyWhenTrusted) {
  const std::string link = top_ + "/link";
  std::filesystem::create_symlink(state_, link);
  EXPECT_TRUE(CheckPrivateDirectory(Disk::Posix(), link).ok());
  EXPECT_EQ(CheckPrivateDirectory(Disk::Posix(), link, {.follow_link = false}).code(), Code::kNotPermitted);
  if (::geteuid() != 0) GTEST_SKIP() << "needs root";
  ASSERT_EQ(::lchown(link.c_str(), kOtherUser, 0), 0);
  EXPECT_EQ(CheckTrustedPath(link + "/new").code(), Code::kNotPermitted);
  EXPECT_TRUE(CheckSharedPath(link).ok());
  ASSERT_EQ(::chmod(top_.c_str(), 01777), 0);
  EXPECT_EQ(CheckSharedPath(link).code(), Code::kNotPermitted);
}

TEST_F(PrivatePath, CreatesDirectoryWithMode0700) {
  ASSERT_TRUE(MakePrivateDirectory(Disk::Posix(), top_ + "/new").ok());
  EXPECT_EQ(std::filesystem::status(top_ + "/new").permissions(), std::filesystem::perms::owner_all);
  EXPECT_TRUE(MakePrivateDirectory(Disk::Posix(), top_ + "/new").ok());
  ASSERT_EQ(::chmod(state_.c_str(), 0777), 0);
  EXPECT_EQ(MakePrivateDirectory(Disk::Posix(), state_ + "/new").code(), Code::kNotPermitted);
  EXPECT_FALSE(std::filesystem::exists(state_ + "/new"));
}

TEST_F(PrivatePath, DiskDoesNotWriteOrLockThroughLink) {
  std::filesystem::create_symlink(top_ + "/victim", state_ + "/LOCK");
  EXPECT_FALSE(Disk::Posix().Lock(state_ + "/LOCK").has_value());
  EXPECT_FALSE(Disk::Posix().Open(state_ + "/LOCK", Disk::Mode::kCreate).has_value());
  EXPECT_FALSE(std::filesystem::exists(top_ + "/victim"));
  std::ofstream(top_ + "/victim") << "x";
  EXPECT_FALSE(Disk::Posix().LockShared(state_ + "/LOCK").has_value());
}

}  // namespace
}  // namespace curvefs
