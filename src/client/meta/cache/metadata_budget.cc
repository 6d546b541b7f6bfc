#include "client/meta/cache/metadata_budget.h"

#include <map>
#include <utility>

namespace curvefs::client {

MetadataBudget::Account::Account(std::shared_ptr<MetadataBudget> budget, Mutex& mu,
                                 std::function<void()> clear)
    : budget_(std::move(budget)), mu_(mu), clear_(std::move(clear)) {
  const MutexLock lock(budget_->mu_);
  budget_->accounts_.push_back(this);
}

MetadataBudget::Account::~Account() {
  const MutexLock lock(budget_->mu_);
  std::erase(budget_->accounts_, this);
  budget_->cached_bytes_ -= bytes_;
}

void MetadataBudget::Account::SetBytes(uint64_t bytes) {
  changed_at_ = ++budget_->changes_;
  if ((budget_->cached_bytes_ += bytes - bytes_.exchange(bytes)) > budget_->half_bytes_)
    budget_->Evict(*this);
}

// A cache that is in use is skipped. Its thread may be waiting for `mu_`, so waiting for it could deadlock.
void MetadataBudget::Evict(Account& locked) {
  const MutexLock lock(mu_);
  std::map<uint64_t, Account*> by_age;
  for (Account* account : accounts_) by_age[account->changed_at_] = account;
  const auto clear = [this](Account& account) {
    account.clear_();
    cached_bytes_ -= account.bytes_.exchange(0);
  };
  for (const auto& [changed_at, account] : by_age) {
    if (cached_bytes_ <= half_bytes_) return;
    if (account == &locked) {
      clear(locked);
    } else if (account->mu_.TryLock()) {
      clear(*account);
      account->mu_.Unlock();
    }
  }
}

}  // namespace curvefs::client
