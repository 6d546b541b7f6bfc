#include "client/vfs/control.h"

#include <algorithm>
#include <atomic>
#include <chrono>
#include <utility>
#include <vector>

#include "common/base/format.h"

namespace curvefs::vfs {

class ControlFiles::Exchange final : public ControlReply {
 public:
  Exchange(std::optional<ControlUser> user, bool for_writing, bool in_container)
      : user_(user), for_writing_(for_writing), in_container_(in_container) {}
  bool in_container() const override { return in_container_; }
  bool opened_for_writing() const override { return for_writing_; }
  std::optional<ControlUser> user() const override { return user_; }
  void AllowInterruption() override { interruptible_ = true; }
  bool interruptible() const { return interruptible_; }

  bool Send(std::string_view line) override {
    MutexLock lock(mu_);
    while (!cancelled_ && waiting_.size() >= kMaxUnreadBytes) drained_.Wait(mu_);
    if (cancelled_) return false;
    waiting_.append(line).push_back('\n');
    lines_.NotifyAll();
    return true;
  }
  bool cancelled() const override {
    MutexLock lock(mu_);
    return cancelled_;
  }

  Status Add(std::string_view part) {
    MutexLock lock(mu_);
    if (begun_)
      return {Code::kBusy, ".curvefs.control accepts one request per open; open it again to send another"};
    if (part.size() > kMaxRequest - request_.size())
      return {Code::kTooBig,
              fmt::format("a request to .curvefs.control is limited to {} bytes", kMaxRequest)};
    request_ += part;
    return {};
  }
  bool complete() const {
    MutexLock lock(mu_);
    return !begun_ && request_.find('\n') != std::string::npos;
  }
  // Returns true, and the request, to the first caller only.
  bool Claim(std::string* request) {
    MutexLock lock(mu_);
    if (std::exchange(begun_, true)) return false;
    *request = std::move(request_);
    request->resize(std::min(request->size(), request->find('\n')));
    return true;
  }
  std::string ReadReply(size_t n) {
    MutexLock lock(mu_);
    const auto until = std::chrono::steady_clock::now() + kMaxReadWait;
    while (!cancelled_ && !ended_ && waiting_.empty() && lines_.WaitUntil(mu_, until)) {
    }
    if (waiting_.empty()) return cancelled_ || ended_ ? std::string() : std::string("\n").substr(0, n);
    std::string part = waiting_.substr(0, n);
    waiting_.erase(0, n);
    drained_.NotifyAll();
    return part;
  }
  void Cancel() {
    MutexLock lock(mu_);
    cancelled_ = true;
    lines_.NotifyAll();
    drained_.NotifyAll();
  }
  void End() {
    MutexLock lock(mu_);
    ended_ = true;
    lines_.NotifyAll();
  }
  bool ended() const {
    MutexLock lock(mu_);
    return ended_;
  }

 private:
  const std::optional<ControlUser> user_;
  const bool for_writing_, in_container_;
  std::atomic<bool> interruptible_ = false;
  mutable Mutex mu_;
  CondVar lines_, drained_;
  std::string request_ CURVEFS_GUARDED_BY(mu_), waiting_ CURVEFS_GUARDED_BY(mu_);
  bool begun_ CURVEFS_GUARDED_BY(mu_) = false, ended_ CURVEFS_GUARDED_BY(mu_) = false,
              cancelled_ CURVEFS_GUARDED_BY(mu_) = false;
};

Status ControlFiles::Open(uint64_t handle, std::optional<ControlUser> user, bool for_writing,
                          bool in_container) {
  Reap();
  MutexLock lock(mu_);
  if (stopped_) return {Code::kBusy, "the mount is shutting down"};
  const size_t limit = user ? kMaxOpen / 2 : kMaxOpen;
  if (open_.size() >= limit || running_.size() >= limit)
    return {Code::kBusy,
            fmt::format("{} commands are running on this mount; retry when one has finished", limit)};
  open_.emplace(handle, std::make_shared<Exchange>(user, for_writing, in_container));
  return {};
}

std::shared_ptr<ControlFiles::Exchange> ControlFiles::Find(uint64_t handle) {
  MutexLock lock(mu_);
  auto found = open_.find(handle);
  return found == open_.end() ? nullptr : found->second;
}

void ControlFiles::Begin(const std::shared_ptr<Exchange>& exchange) {
  MutexLock lock(mu_);
  std::string request;
  if (stopped_ || !exchange->Claim(&request)) return;
  std::thread thread([this, exchange, request = std::move(request)] {
    service_(request, *exchange);
    exchange->End();
  });
  running_.push_back({exchange, std::move(thread)});
}

// Joins the threads of finished commands.
void ControlFiles::Reap() {
  MutexLock lock(mu_);
  running_.remove_if([](Running& r) {
    if (!r.exchange->ended()) return false;
    r.thread.join();
    return true;
  });
}

Status ControlFiles::Write(uint64_t handle, std::string_view part) {
  auto exchange = Find(handle);
  if (exchange == nullptr) return Code::kBadHandle;
  RETURN_IF_ERROR(exchange->Add(part));
  if (exchange->complete()) Begin(exchange);
  return {};
}

Result<std::string> ControlFiles::Read(uint64_t handle, size_t n) {
  auto exchange = Find(handle);
  if (exchange == nullptr) return Fail(Code::kBadHandle);
  Begin(exchange);
  return exchange->ReadReply(n);
}

void ControlFiles::Close(uint64_t handle) {
  {
    MutexLock lock(mu_);
    auto found = open_.find(handle);
    if (found == open_.end()) return;
    found->second->Cancel();
    open_.erase(found);
  }
  Reap();
}

bool ControlFiles::HasCommands(bool of_all_users) {
  Reap();
  const auto counts = [&](const std::shared_ptr<Exchange>& exchange) {
    return !exchange->interruptible() && (of_all_users || !exchange->user());
  };
  MutexLock lock(mu_);
  return std::ranges::any_of(open_, [&](const auto& open) { return counts(open.second); }) ||
         std::ranges::any_of(running_, counts, &Running::exchange);
}

void ControlFiles::Stop() {
  std::list<Running> running;
  {
    MutexLock lock(mu_);
    stopped_ = true;
    for (auto& [handle, exchange] : open_) exchange->Cancel();
    running.swap(running_);
    for (Running& r : running) r.exchange->Cancel();
  }
  for (Running& r : running) r.thread.join();
}

}  // namespace curvefs::vfs
