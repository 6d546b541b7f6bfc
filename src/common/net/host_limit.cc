#include "common/net/host_limit.h"

#include <sys/resource.h>

#include <algorithm>
#include <map>
#include <string>

#include "common/base/mutex.h"

namespace curvefs::net {

struct HostLimit::Rep {
  const size_t per_host, total;
  Mutex mu;  // A leaf lock.
  size_t used CURVEFS_GUARDED_BY(mu) = 0;
  std::map<std::string, size_t> hosts CURVEFS_GUARDED_BY(mu);  // Usage by host. Entries are erased at 0.
};

HostLimit::HostLimit(size_t per_host, size_t total) : rep_(std::make_shared<Rep>(per_host, total)) {}

HostLimit::Share HostLimit::TryAcquire(std::string_view peer, size_t amount, bool overdraw) const {
  amount = std::max<size_t>(amount, 1);
  const MutexLock lock(rep_->mu);
  if (amount > rep_->total - rep_->used) return nullptr;
  const auto [host, first] = rep_->hosts.try_emplace(std::string(HostOf(peer)));
  if (!first && !overdraw && host->second + amount > rep_->per_host) return nullptr;
  host->second += amount;
  rep_->used += amount;
  return {rep_.get(), [rep = rep_, host = host, amount](void*) {
            const MutexLock release_lock(rep->mu);
            rep->used -= amount;
            if ((host->second -= amount) == 0) rep->hosts.erase(host);
          }};
}

std::string_view HostOf(std::string_view peer) {
  return peer.substr(0, peer.rfind(':'));
}

size_t DefaultMaxConnections() {
  constexpr rlim_t kMaxDefault = 24'000;
  rlimit files{};
  return ::getrlimit(RLIMIT_NOFILE, &files) == 0 ? std::min(kMaxDefault, files.rlim_cur / 3) : kMaxDefault;
}

}  // namespace curvefs::net
