// TimedDisk is a Disk whose calls have the time limits of timed_calls.h, including those of its files.
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "common/base/disk.h"
#include "common/base/timed_calls.h"

namespace curvefs {

// A call that exceeds its limit fails with kUnavailable. It may still take effect, but not after a later
// call. Files are closed in the background, and may outlive the disk.
class TimedDisk final : public Disk {
 public:
  // `inner` must outlive this object and all abandoned calls. `path` names the disk in messages.
  TimedDisk(Disk& inner, std::string path, DiskTimeouts timeouts, TimedCalls::Use use)
      : inner_(inner), calls_(std::make_shared<TimedCalls>(std::move(path), timeouts, use)) {}

  // Runs `call` with the inner disk as one call. It must own what it uses; see TimedCalls::Run.
  template <typename Call>
  auto Run(Call call, bool is_read = false) {
    return HideTimeout(
        calls_->Run([&inner = inner_, call = std::move(call)] { return call(inner); }, is_read));
  }
  // Makes Open fail with the error of `check` for a file that is only read. `check` gets the inner disk and
  // the path, and is part of the same call, which saves a switch of threads. Call it before any Open.
  using OpenCheck = std::function<Status(Disk&, const std::string&)>;
  void SetOpenCheck(OpenCheck check) { check_ = std::make_shared<OpenCheck>(std::move(check)); }
  const TimedCalls& calls() const { return *calls_; }

  Result<std::unique_ptr<File>> Open(const std::string& path, Mode mode) override;
  Status MakeDir(const std::string& path) override;
  Status Remove(const std::string& path) override;
  Status RemoveDir(const std::string& path) override;
  Status Rename(const std::string& from, const std::string& to) override;
  Status Link(const std::string& from, const std::string& to) override;
  Status SyncDir(const std::string& path) override;
  Result<std::vector<std::string>> List(const std::string& path) override;
  Result<bool> Exists(const std::string& path) override;
  Result<DiskSpace> Space(const std::string& path) override;
  Result<Timestamp> ModifiedAt(const std::string& path) override;
  Result<std::unique_ptr<File>> Lock(const std::string& path) override;
  Result<std::unique_ptr<File>> LockShared(const std::string& path) override;

 private:
  class TimedFile;
  static Status HideTimeout(Status s) {
    return s == Code::kTimedOut ? Status(Code::kUnavailable, s.message()) : std::move(s);
  }
  template <typename T>
  static Result<T> HideTimeout(Result<T> result) {
    if (result) return result;
    return Fail(HideTimeout(std::move(result).error()));
  }

  Disk& inner_;
  const std::shared_ptr<TimedCalls> calls_;
  std::shared_ptr<const OpenCheck> check_;
};

}  // namespace curvefs
