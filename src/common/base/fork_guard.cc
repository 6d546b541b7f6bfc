#include "common/base/fork_guard.h"

#include <pthread.h>
#include <unistd.h>

#include <atomic>
#include <set>

namespace curvefs {
namespace {

std::atomic<bool> fork_guards_installed{false};
// glibc's default lock prefers readers. Nested guards rely on that, as does a holder that waits for a mutex
// whose owner is about to create a guard.
pthread_rwlock_t fork_lock = PTHREAD_RWLOCK_INITIALIZER;

Mutex close_on_fork_mu;
std::set<int>& close_on_fork CURVEFS_GUARDED_BY(close_on_fork_mu) = *new std::set<int>;

void ResetInChild() {
  ::pthread_rwlock_init(&fork_lock, nullptr);
  const MutexLock lock(close_on_fork_mu);
  for (const int fd : close_on_fork) ::close(fd);
  close_on_fork.clear();
}

}  // namespace

void InstallForkGuards() {
  ::pthread_atfork([] { ::pthread_rwlock_wrlock(&fork_lock); }, [] { ::pthread_rwlock_unlock(&fork_lock); },
                   &ResetInChild);
  fork_guards_installed = true;
}

ForkGuard::ForkGuard() : held_(fork_guards_installed && ::pthread_rwlock_rdlock(&fork_lock) == 0) {}

ForkGuard::~ForkGuard() {
  if (held_) ::pthread_rwlock_unlock(&fork_lock);
}

CloseOnFork::CloseOnFork(int fd) : fd_(fd) {
  const ForkSafeLock lock(close_on_fork_mu);
  close_on_fork.insert(fd_);
}

CloseOnFork::~CloseOnFork() {
  const ForkSafeLock lock(close_on_fork_mu);
  close_on_fork.erase(fd_);
}

}  // namespace curvefs
