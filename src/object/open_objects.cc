#include "object/open_objects.h"

namespace curvefs::object {

std::shared_ptr<const OpenObject> OpenObjects::Find(const ObjectName& name) {
  const SteadyTime now = Clock::System().Steady();
  MutexLock lock(mu_);
  auto it = by_name_.find(name);
  if (it == by_name_.end()) return nullptr;
  by_use_.splice(by_use_.begin(), by_use_, it->second);
  it->second->used = now;
  return it->second->object;
}

void OpenObjects::Insert(const ObjectName& name, std::shared_ptr<const OpenObject> object) {
  const SteadyTime now = Clock::System().Steady();
  std::shared_ptr<const OpenObject> closed;  // outside the lock
  MutexLock lock(mu_);
  if (auto it = by_name_.find(name); it != by_name_.end()) {
    closed = std::exchange(it->second->object, std::move(object));
    it->second->used = now;
    by_use_.splice(by_use_.begin(), by_use_, it->second);
    return;
  }
  by_use_.push_front({name, std::move(object), now});
  by_name_[name] = by_use_.begin();
  if (by_use_.size() == 1) closer_.Schedule();
  if (by_use_.size() <= limit_) return;
  closed = std::move(by_use_.back().object);
  by_name_.erase(by_use_.back().name);
  by_use_.pop_back();
}

void OpenObjects::Erase(const ObjectName& name) {
  std::shared_ptr<const OpenObject> closed;
  MutexLock lock(mu_);
  auto it = by_name_.find(name);
  if (it == by_name_.end()) return;
  closed = std::move(it->second->object);
  by_use_.erase(it->second);
  by_name_.erase(it);
}

void OpenObjects::CloseUnused() {
  const SteadyTime since = Clock::System().Steady() - idle_;
  std::list<Entry> closed;  // outside the lock
  MutexLock lock(mu_);
  while (!by_use_.empty() && by_use_.back().used <= since) {
    by_name_.erase(by_use_.back().name);
    closed.splice(closed.begin(), by_use_, std::prev(by_use_.end()));
  }
  if (!by_use_.empty()) closer_.Schedule();
}

}  // namespace curvefs::object
