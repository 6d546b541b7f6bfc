#include "server/metaserver/process/registration.h"

#include <gtest/gtest.h>

#include "test/support/sim_disk.h"

namespace curvefs::metaserver {
namespace {

TEST(Registration, SurvivesPowerFailure) {
  test::SimDisk disk;
  const std::string uuid = Registration::LoadOrCreate(disk, "/new").value().uuid;
  disk.Crash(1, test::SimDisk::Keep::kNothing);
  EXPECT_EQ(Registration::LoadOrCreate(disk, "/new").value().uuid, uuid);
}

}  // namespace
}  // namespace curvefs::metaserver
