#include "common/config/log.h"

#include <fcntl.h>
#include <spdlog/details/null_mutex.h>
#include <spdlog/sinks/base_sink.h>
#include <spdlog/sinks/stdout_sinks.h>
#include <spdlog/sinks/syslog_sink.h>
#include <spdlog/spdlog.h>
#include <syslog.h>
#include <unistd.h>

#include <cerrno>
#include <cstdio>
#include <filesystem>
#include <memory>
#include <optional>
#include <utility>

#include "common/base/log.h"
#include "common/base/mutex.h"
#include "common/base/private_path.h"

namespace curvefs::config {
namespace {

constexpr off_t kLogBytes = 10 << 20;

Result<int> OpenLogFile(const std::string& path) {
  const bool descriptor = IsDescriptorPath(path);
  const auto check = [&](const struct stat& st) -> Status {
    Status status = CheckPrivateEntry(path, st);
    if (status.ok() && S_ISREG(st.st_mode) && st.st_nlink > 1)
      status = {Code::kNotPermitted, path + " has more than one hard link; choose a different path"};
    return status.ok() ? status : Status(status.code(), "refusing to use the log file: " + status.message());
  };
  struct stat st{};
  if (!descriptor) {
    RETURN_IF_ERROR(CheckTrustedPath(path));
    if (::lstat(path.c_str(), &st) == 0) RETURN_IF_ERROR(check(st));
  }
  // O_NONBLOCK: opening a FIFO without a reader must not hang.
  const int flags = O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC | O_NOCTTY | O_NONBLOCK;
  const int fd = ::open(path.c_str(), descriptor ? flags : flags | O_NOFOLLOW, 0600);
  if (fd < 0) return Fail(FromErrno(errno, "open the log file " + path));
  (void)::fcntl(fd, F_SETFL, O_APPEND);
  if (descriptor) return fd;
  // In a sticky directory, another user may have created the file since the first check.
  const Status status = ::fstat(fd, &st) == 0 ? check(st) : FromErrno(errno, "stat " + path);
  if (status.ok()) return fd;
  ::close(fd);
  return Fail(status);
}

using LogFileId = std::optional<std::pair<dev_t, ino_t>>;

LogFileId IdentifyLogFile(int fd) {
  struct stat st{};
  if (::fstat(fd, &st) != 0) return std::nullopt;
  return std::pair(st.st_dev, st.st_ino);
}

// spdlog's file sinks follow symbolic links and cannot be reopened.
class FileSink final : public spdlog::sinks::base_sink<spdlog::details::null_mutex> {
 public:
  FileSink(std::string path, int fd) : path_(std::move(path)), fd_(fd), file_id_(IdentifyLogFile(fd)) {}
  ~FileSink() override {
    if (OwnsDescriptor()) ::close(fd_);
  }

  Status Reopen() {
    const MutexLock lock(mu_);
    return ReopenLocked();
  }

  void RedirectStderr() {
    const MutexLock lock(mu_);
    owns_stderr_ = true;
    ::dup2(fd_, STDERR_FILENO);
  }

 private:
  // A program that uses the library may close all descriptors after fork, and then reuse their numbers.
  bool OwnsDescriptor() const CURVEFS_REQUIRES(mu_) { return IdentifyLogFile(fd_) == file_id_; }

  void sink_it_(const spdlog::details::log_msg& message) override {
    const MutexLock lock(mu_);
    if (!OwnsDescriptor()) {
      fd_ = -1;
      if (IsDescriptorPath(path_) || !ReopenLocked().ok()) return;
    }
    spdlog::memory_buf_t line;
    formatter_->format(message, line);
    struct stat st{};
    if (::fstat(fd_, &st) == 0 && S_ISREG(st.st_mode) && !IsDescriptorPath(path_) &&
        st.st_size + static_cast<off_t>(line.size()) > kLogBytes)
      Rotate();
    (void)!::write(fd_, line.data(), line.size());
  }
  void flush_() override {}

  // Renames NAME.log to NAME.1.log. Errors cannot be logged from here; the next message retries.
  void Rotate() CURVEFS_REQUIRES(mu_) {
    std::filesystem::path older(path_);
    older.replace_extension(".1" + older.extension().string());
    (void)::rename(path_.c_str(), older.c_str());
    (void)ReopenLocked();
  }

  Status ReopenLocked() CURVEFS_REQUIRES(mu_) {
    if (IsDescriptorPath(path_)) return {};
    ASSIGN_OR_RETURN(const int fd, OpenLogFile(path_));
    if (fd_ >= 0) ::close(fd_);
    fd_ = fd;
    file_id_ = IdentifyLogFile(fd);
    if (owns_stderr_) ::dup2(fd_, STDERR_FILENO);
    return {};
  }

  const std::string path_;
  Mutex mu_;  // Held during file I/O.
  int fd_ CURVEFS_GUARDED_BY(mu_);
  LogFileId file_id_ CURVEFS_GUARDED_BY(mu_);
  bool owns_stderr_ CURVEFS_GUARDED_BY(mu_) = false;
};

Mutex file_sink_mu;
std::weak_ptr<FileSink> file_sink CURVEFS_GUARDED_BY(file_sink_mu);  // The logger owns the sink.

std::shared_ptr<FileSink> CurrentFileSink() {
  const MutexLock lock(file_sink_mu);
  return file_sink.lock();
}

}  // namespace

Status StartLog(const std::string& target, std::string_view level) {
  spdlog::sink_ptr sink;
  if (target == "-") {
    sink = std::make_shared<spdlog::sinks::stderr_sink_mt>();
  } else if (target == "syslog") {
    sink = std::make_shared<spdlog::sinks::syslog_sink_mt>("curvefs", LOG_PID, LOG_DAEMON,
                                                           /*enable_formatting=*/false);
  } else {
    ASSIGN_OR_RETURN(const int fd, OpenLogFile(target));
    auto file = std::make_shared<FileSink>(target, fd);
    sink = file;
    const MutexLock lock(file_sink_mu);
    file_sink = file;
  }
  sink->set_pattern("%Y-%m-%dT%H:%M:%S.%e%z %l [%P] %v");
  auto logger = std::make_shared<spdlog::logger>("curvefs", std::move(sink));
  logger->set_level(spdlog::level::from_str(std::string(level)));
  logger->flush_on(spdlog::level::debug);
  SetLogSink([logger](LogLevel severity, const std::string& message) {
    static constexpr spdlog::level::level_enum kLevels[] = {spdlog::level::debug, spdlog::level::info,
                                                            spdlog::level::warn, spdlog::level::err};
    logger->log(kLevels[static_cast<int>(severity)], message);
  });
  return {};
}

void ReopenLog() {
  const auto file = CurrentFileSink();
  if (!file) return;
  if (const Status status = file->Reopen(); status.ok()) {
    LogInfo("reopened the log file");
  } else {
    LogError("failed to reopen the log file", {{"error", status}});
  }
}

void RedirectStderrToLog() {
  if (const auto file = CurrentFileSink()) file->RedirectStderr();
}

void StopLog() {
  SetLogSink(nullptr);
}

}  // namespace curvefs::config
