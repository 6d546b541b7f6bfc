#include "client/local_state/mount_source.h"

#include <gtest/gtest.h>

namespace curvefs::fs {
namespace {

TEST(MountSource, ParsesNameForm) {
  auto source = ParseMountSource("mds://10.0.0.1:8300,[::1]:8300/home");
  ASSERT_TRUE(source) << source.error().ToString();
  EXPECT_EQ(source->servers.size(), 2u);
  EXPECT_EQ(source->fs, "home");
  EXPECT_EQ(source->ToString(), "mds://10.0.0.1:8300,[::1]:8300/home");
  for (const char* text : {"", "http://h:1/home", "mds://h:99999/home", "mds://h:1,,h:2/home", "mds://",
                           "mds:///home", "mds://h:1", "mds://h:1/", "mds://h/home", "mds://h:1,/home/"}) {
    auto bad = ParseMountSource(text);
    ASSERT_FALSE(bad) << text;
    EXPECT_NE(bad.error().message().find("mds://HOST:PORT"), std::string::npos) << bad.error().message();
  }
}

}  // namespace
}  // namespace curvefs::fs
