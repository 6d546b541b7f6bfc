#include <gtest/gtest.h>

#include "server/metaserver/process/servers_fixture_test.h"

namespace curvefs::metaserver {
namespace {

using Inspection = ThreeServers;

TEST_F(Inspection, ReportsAgesOfTransactionAndPin) {
  StartAll();
  MakeCopyset(1);
  const auto report = [&] {
    proto::ListCopysetsRequest list;
    list.set_with_report(true);
    return Call<proto::ListCopysetsResponse>(Leader(1), Admin("ListCopysets"), list).status(0).file_system(0);
  };
  EXPECT_EQ(report().oldest_transaction_ms() + report().oldest_pin_ms(), 0u);

  proto::PrepareTransactionRequest prepare;
  prepare.set_transaction(std::string(16, 't'));
  prepare.mutable_part()->add_locked(meta::InodeKey(FsId(1), kRootInode));
  ASSERT_EQ(CodeOf(CallLeader<proto::PrepareTransactionResponse>(1, Meta("PrepareTransaction"), prepare)),
            Code::kOk);
  EXPECT_TRUE(Eventually([&] { return report().oldest_transaction_ms() > 0; }));

  ASSERT_EQ(CodeOf(CallLeader<proto::PinStateResponse>(1, Meta("PinState"), proto::PinStateRequest())),
            Code::kOk);
  EXPECT_TRUE(Eventually([&] { return report().oldest_pin_ms() > 0; }));
}

}  // namespace
}  // namespace curvefs::metaserver
