// Golden files pin a serialization format: the code must still produce and parse exactly these bytes.
//
//   EXPECT_TRUE(MatchesGolden("snapshot-v1.bin", bytes));
//
// To change a format, add a new version and a new golden file, and keep the old file to test that it can be
// read. To regenerate a file, run its test with CURVEFS_UPDATE_GOLDEN=1.
#pragma once

#include <gtest/gtest.h>

#include <cstdlib>
#include <string>
#include <string_view>

#include "common/base/disk.h"
#include "test/support/paths.h"

namespace curvefs::test {

inline std::string GoldenPath(const std::string& name) {
  return SourcePath("test/support/golden/" + name);
}

inline std::string ReadGolden(const std::string& name) {
  auto bytes = Disk::Posix().ReadWholeFile(GoldenPath(name));
  EXPECT_TRUE(bytes.has_value()) << bytes.error().ToString();
  return bytes.value_or(std::string());
}

inline testing::AssertionResult MatchesGolden(const std::string& name, std::string_view bytes) {
  if (std::getenv("CURVEFS_UPDATE_GOLDEN") != nullptr) {
    Status written = Disk::Posix().WriteFileAtomically(GoldenPath(name), bytes);
    if (!written.ok()) return testing::AssertionFailure() << written.ToString();
  }
  std::string golden = ReadGolden(name);
  if (golden == bytes) return testing::AssertionSuccess();
  size_t at = 0;
  while (at < golden.size() && at < bytes.size() && golden[at] == bytes[at]) ++at;
  return testing::AssertionFailure() << name << " differs at byte " << at << " (the golden file has "
                                     << golden.size() << " bytes, the new data " << bytes.size() << ")";
}

}  // namespace curvefs::test
