#include "client/meta/cache/metadata_budget.h"

#include <gtest/gtest.h>

namespace curvefs::client {
namespace {

struct BudgetedCache {
  void Resize(uint64_t size) {
    const MutexLock lock(mu);
    account.SetBytes(bytes = size);
  }

  std::shared_ptr<MetadataBudget> budget;
  uint64_t bytes = 0;
  Mutex mu{};
  MetadataBudget::Account account{budget, mu, [this] { bytes = 0; }};
};

TEST(MetadataBudget, BusyCacheDisplacesOthersBeforeItself) {
  const auto budget = std::make_shared<MetadataBudget>(200);
  BudgetedCache busy{budget}, older{budget}, newer{budget};
  older.Resize(10);
  newer.Resize(10);
  busy.Resize(90);
  EXPECT_EQ(std::tuple(older.bytes, newer.bytes, busy.bytes), std::tuple(0u, 10u, 90u));
  busy.Resize(100);
  EXPECT_EQ(std::tuple(newer.bytes, busy.bytes), std::tuple(0u, 100u));
  busy.Resize(101);
  EXPECT_EQ(busy.bytes, 0u);
}

TEST(MetadataBudget, DestroyedCacheReturnsItsPart) {
  const auto budget = std::make_shared<MetadataBudget>(200);
  BudgetedCache{budget}.Resize(100);
  BudgetedCache next{budget};
  next.Resize(100);
  EXPECT_EQ(next.bytes, 100u);
}

}  // namespace
}  // namespace curvefs::client
