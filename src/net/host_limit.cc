#include "net/call_limit.h"

namespace curvefs::net {
namespace {

std::string_view HostOf(std::string_view peer) {
  return peer.substr(0, peer.rfind(':'));
}

}  // namespace

Status CallLimit::Begin(std::string_view peer, size_t bytes) {
  const MutexLock lock(mu_);
  Load& load = hosts_[std::string(HostOf(peer))];
  if (load.calls >= kMostCalls || load.bytes >= kMostBytes)
    return {Code::kUnavailable, "too many requests of that machine wait already; try again"};
  ++load.calls;
  load.bytes += bytes;
  return {};
}

void CallLimit::End(std::string_view peer, size_t bytes) {
  const MutexLock lock(mu_);
  const auto host = hosts_.find(HostOf(peer));
  CURVEFS_CHECK(host != hosts_.end());
  host->second.bytes -= bytes;
  if (--host->second.calls == 0) hosts_.erase(host);
}

}  // namespace curvefs::net
