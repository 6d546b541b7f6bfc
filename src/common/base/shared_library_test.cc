#include "common/base/shared_library.h"

#include <gtest/gtest.h>
#include <unistd.h>

extern "C" void function_of_later_version();

namespace curvefs {
namespace {

template <bool kRequired>
struct SampleLibrary : SharedLibrary {
  explicit SampleLibrary(const char* file = "libc.so.6") : SharedLibrary(file) {}
  CURVEFS_IMPORT(function_of_later_version, kRequired);
  CURVEFS_IMPORT(getpid);
};

TEST(SharedLibrary, LoadsWhenOptionalFunctionIsMissing) {
  const auto& library = LoadOnce<SampleLibrary<false>>();
  ASSERT_TRUE(library.status().ok());
  EXPECT_EQ(library.function_of_later_version, nullptr);
  EXPECT_EQ(library.getpid(), ::getpid());
}

TEST(SharedLibrary, NamesWhatIsMissing) {
  EXPECT_TRUE(SampleLibrary<true>().status().message().contains("function_of_later_version"));
  EXPECT_TRUE(SampleLibrary<false>("libabsent.so.1").status().message().contains("libabsent.so.1"));
}

}  // namespace
}  // namespace curvefs
