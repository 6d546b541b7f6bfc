#include "net/host_limit.h"

#include <sys/resource.h>

#include <algorithm>
#include <map>
#include <string>

#include "base/mutex.h"

namespace curvefs::net {

struct HostLimit::Rep {
  const size_t each, all;
  Mutex mu;  // a leaf
  size_t taken CURVEFS_GUARDED_BY(mu) = 0;
  std::map<std::string, size_t> hosts CURVEFS_GUARDED_BY(mu);  // none has 0
};

HostLimit::HostLimit(size_t each, size_t all) : rep_(std::make_shared<Rep>(each, all)) {}

HostLimit::Share HostLimit::Take(std::string_view peer, size_t amount, bool overdraw) const {
  amount = std::max<size_t>(amount, 1);
  const MutexLock lock(rep_->mu);
  if (amount > rep_->all - rep_->taken) return nullptr;
  const auto [host, first] = rep_->hosts.try_emplace(std::string(HostOf(peer)));
  if (!first && !overdraw && host->second + amount > rep_->each) return nullptr;
  host->second += amount;
  rep_->taken += amount;
  return {rep_.get(), [rep = rep_, host = host, amount](void*) {
            const MutexLock giving_back(rep->mu);
            rep->taken -= amount;
            if ((host->second -= amount) == 0) rep->hosts.erase(host);
          }};
}

std::string_view HostOf(std::string_view peer) {
  return peer.substr(0, peer.rfind(':'));
}

size_t MostConnections() {
  constexpr rlim_t kMost = 10'000;
  rlimit files{};
  return ::getrlimit(RLIMIT_NOFILE, &files) == 0 ? std::min(kMost, files.rlim_cur / 3) : kMost;
}

}  // namespace curvefs::net
