#include "store/open_objects.h"

namespace curvefs::object {

std::shared_ptr<const OpenObject> OpenObjects::Find(const ObjectName& name) {
  const SteadyTime now = Clock::System().Steady();
  MutexLock lock(mu_);
  auto it = by_name_.find(name);
  if (it == by_name_.end()) return nullptr;
  lru_.splice(lru_.begin(), lru_, it->second);
  it->second->used = now;
  return it->second->object;
}

void OpenObjects::Insert(const ObjectName& name, std::shared_ptr<const OpenObject> object) {
  const SteadyTime now = Clock::System().Steady();
  std::shared_ptr<const OpenObject> closed;  // Closed after the lock is released.
  MutexLock lock(mu_);
  if (auto it = by_name_.find(name); it != by_name_.end()) {
    closed = std::exchange(it->second->object, std::move(object));
    it->second->used = now;
    lru_.splice(lru_.begin(), lru_, it->second);
    return;
  }
  lru_.push_front({name, std::move(object), now});
  by_name_[name] = lru_.begin();
  if (lru_.size() == 1) closer_.Schedule();
  if (lru_.size() <= limit_) return;
  closed = std::move(lru_.back().object);
  by_name_.erase(lru_.back().name);
  lru_.pop_back();
}

void OpenObjects::Erase(const ObjectName& name) {
  std::shared_ptr<const OpenObject> closed;
  MutexLock lock(mu_);
  auto it = by_name_.find(name);
  if (it == by_name_.end()) return;
  closed = std::move(it->second->object);
  lru_.erase(it->second);
  by_name_.erase(it);
}

void OpenObjects::CloseUnused() {
  const SteadyTime since = Clock::System().Steady() - idle_;
  std::list<Entry> closed;  // Closed after the lock is released.
  MutexLock lock(mu_);
  while (!lru_.empty() && lru_.back().used <= since) {
    by_name_.erase(lru_.back().name);
    closed.splice(closed.begin(), lru_, std::prev(lru_.end()));
  }
  if (!lru_.empty()) closer_.Schedule();
}

}  // namespace curvefs::object
