#include "client/host/mount_source.h"

#include <gtest/gtest.h>

namespace curvefs::fs {
namespace {

TEST(MountSource, ParsesCopysetForm) {
  auto source = ParseMountSource("meta://10.0.0.1:8200,host.example:8201/17");
  ASSERT_TRUE(source) << source.error().ToString();
  EXPECT_EQ(source->copyset, 17u);
  ASSERT_EQ(source->servers.size(), 2u);
  EXPECT_EQ(source->servers[1], (net::Address{"host.example", 8201}));
  EXPECT_EQ(source->ToString(), "meta://10.0.0.1:8200,host.example:8201/17");
  source = ParseMountSource("meta://h:1/17/4");
  EXPECT_EQ(source->tenant, 4u);
  EXPECT_EQ(source->ToString(), "meta://h:1/17/4");
}

TEST(MountSource, ErrorShowsExpectedSyntax) {
  for (const char* text :
       {"", "meta://", "meta:///1", "meta://h:1", "meta://h:1/", "meta://h:1/0", "meta://h:1/x",
        "meta://h:1/1x", "meta://h:1/1/", "meta://h:1/1/0", "meta://h/1", "meta://h:99999/1",
        "meta://h:1,,h:2/1", "http://h:1/1", "meta://h:1/18446744073709551616"}) {
    auto source = ParseMountSource(text);
    ASSERT_FALSE(source) << text;
    EXPECT_EQ(source.error().code(), Code::kInvalid) << text;
    EXPECT_NE(source.error().message().find("meta://HOST:PORT"), std::string::npos) << text;
  }
}

TEST(MountSource, ParsesNameForm) {
  auto source = ParseMountSource("mds://10.0.0.1:8300,[::1]:8300/home");
  ASSERT_TRUE(source) << source.error().ToString();
  EXPECT_TRUE(source->by_name());
  EXPECT_EQ(source->fs, "home");
  EXPECT_EQ(source->ToString(), "mds://10.0.0.1:8300,[::1]:8300/home");
  for (const char* text :
       {"mds://", "mds:///home", "mds://h:1", "mds://h:1/", "mds://h/home", "mds://h:1,/home/"}) {
    auto bad = ParseMountSource(text);
    ASSERT_FALSE(bad) << text;
    EXPECT_NE(bad.error().message().find("mds://HOST:PORT"), std::string::npos) << bad.error().message();
  }
}

}  // namespace
}  // namespace curvefs::fs
