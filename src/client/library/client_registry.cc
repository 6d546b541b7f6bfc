#include "client/library/client_registry.h"

#include <pthread.h>

#include <cstdlib>
#include <map>
#include <thread>
#include <vector>

#include "common/base/fork_guard.h"
#include "common/base/log.h"
#include "common/base/wording.h"

namespace curvefs::library {
namespace {

using Clients = std::map<curvefs_t*, std::shared_ptr<Client>>;

struct Registry {
  Mutex mu;  // A leaf lock.
  Clients clients CURVEFS_GUARDED_BY(mu);
  uintptr_t last_handle CURVEFS_GUARDED_BY(mu) = 0xcf5'0000'0000;
  std::vector<std::shared_ptr<Client>> abandoned CURVEFS_GUARDED_BY(mu);  // Those of ancestor processes.
};
Registry& registry =
    *new Registry;  // Never destroyed, because other threads may call the library during exit.

void AbandonParentSessions() {
  const MutexLock lock(registry.mu);
  for (auto& [handle, client] : registry.clients)
    registry.abandoned.push_back(std::exchange(client, client->CloneAfterFork()));
}

void DisconnectAll() {
  if (CallScope::active()) return;
  Clients clients;
  {
    const ForkSafeLock lock(registry.mu);
    clients.swap(registry.clients);
  }
  // exit(3) has already destroyed the thread-local objects of this thread, which the data path uses.
  for (const auto& [handle, client] : clients) {
    std::thread([&client] {
      if (const Status status = client->Disconnect(); !status.ok())
        LogError("failed to store all data when the process exited", {{"error", status}});
    }).join();
  }
}

}  // namespace

Status Client::Reconnect() {
  const WriterLock lock(mu_);
  if (disconnected_) return {Code::kBadHandle, "the client has been disconnected"};
  if (session_ != nullptr) return {};
  auto session = Session::Open(*settings_, inherited_);
  if (!session) {
    // The code must not suggest that the path of the call is at fault.
    const Code code = session.error().code();
    return {code == Code::kBusy || code == Code::kNotSupported ? code : Code::kIo,
            "cannot open a new session after fork: " + ErrorText(session.error())};
  }
  session_ = *std::move(session);
  std::atexit(&DisconnectAll);
  return {};
}

Status Client::Disconnect() {
  disconnected_ = true;
  {
    const ReaderLock lock(mu_);
    if (session_ == nullptr) return {};
    session_->context().locks.CancelWaits();
  }
  const WriterLock lock(mu_);
  return std::exchange(session_, nullptr)->Close();
}

std::shared_ptr<Client> Client::CloneAfterFork() {
  return std::make_shared<Client>(settings_, nullptr, session_ != nullptr ? session_.get() : inherited_);
}

void PrepareProcess() {
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  ::pthread_once(&once, [] {
    InstallForkGuards();
    ::pthread_atfork(nullptr, nullptr, &AbandonParentSessions);
  });
}

curvefs_t* RegisterClient(std::shared_ptr<Client> client) {
  // Exit handlers run in reverse order. Opening a session can initialize libraries such as OpenSSL, which
  // register their cleanup, so this handler is registered again each time.
  std::atexit(&DisconnectAll);
  const ForkSafeLock lock(registry.mu);
  auto* handle = reinterpret_cast<curvefs_t*>(++registry.last_handle);
  registry.clients[handle] = std::move(client);
  return handle;
}

std::shared_ptr<Client> FindClient(curvefs_t* handle) {
  const ForkSafeLock lock(registry.mu);
  const auto found = registry.clients.find(handle);
  return found != registry.clients.end() ? found->second : nullptr;
}

std::shared_ptr<Client> UnregisterClient(curvefs_t* handle) {
  const ForkSafeLock lock(registry.mu);
  const auto removed = registry.clients.extract(handle);
  return removed.empty() ? nullptr : removed.mapped();
}

}  // namespace curvefs::library
