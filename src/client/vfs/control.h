// The control file (kControlName) is a virtual file in the root of a mount through which tools send commands
// to the mount process.
//
// A tool opens the file for reading and writing, writes one request, and reads lines until end of file. Each
// open is a separate exchange, and offsets are ignored. The request ends at its first newline or at the first
// read. A read-only mount cannot be opened for writing, so there the tool sends the request with ioctl(2), in
// ControlParts. Such a request cannot change the file system.
//
// While the command runs, reads periodically return an empty line, so that the tool can handle signals.
// Closing the file cancels the command. The ControlService defines the format of requests and replies (see
// client/control/control_server.h).
#pragma once

#include <sys/ioctl.h>

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <thread>
#include <vector>

#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs::vfs {

// One piece of a request, for ioctl(fd, kControlIoctl, &part).
struct ControlPart {
  uint32_t bytes = 0;
  char text[4092] = {};
};
inline constexpr unsigned long kControlIoctl = _IOW('C', 1, ControlPart);

// A sender who is neither root nor the user who mounted the file system.
struct ControlUser {
  uint32_t uid = 0;
  std::vector<uint32_t> groups;
};

// The stream of reply lines for one request.
class ControlReply {
 public:
  virtual ~ControlReply() = default;
  // Appends a line, given without its newline. Blocks while the buffer is full. Returns false if the command
  // was cancelled.
  virtual bool Send(std::string_view line) = 0;
  // Returns true once the tool has closed the file or the mount is stopping. The command should then return.
  virtual bool cancelled() const = 0;
  // Returns nullopt for root and for the user who mounted the file system.
  virtual std::optional<ControlUser> user() const { return std::nullopt; }
  // Returns whether the kernel let the sender open the file for writing, which a read-only bind mount
  // refuses.
  virtual bool opened_for_writing() const { return false; }
  virtual bool in_container() const { return false; }  // See IsInContainer.
  // Declares that an upgrade of the mount may end the command instead of waiting for it.
  virtual void AllowInterruption() {}
};

// Executes a request, on a dedicated thread. It may block, but must not access the mount through the kernel.
using ControlService = std::function<void(const std::string& request, ControlReply& reply)>;

// The open handles of the control file. Thread-safe.
class ControlFiles {
 public:
  static constexpr size_t kMaxRequest = 1 << 20;                 // In bytes.
  static constexpr size_t kMaxOpen = 8;                          // Concurrent exchanges.
  static constexpr size_t kMaxUnreadBytes = 64 << 10;            // Reply bytes that the tool has not read.
  static constexpr std::chrono::milliseconds kMaxReadWait{100};  // The longest time that a read blocks.

  explicit ControlFiles(ControlService service) : service_(std::move(service)) {}
  ~ControlFiles() { Stop(); }

  bool enabled() const { return static_cast<bool>(service_); }
  // Returns kBusy if too many are open. Unprivileged users can take only half of them.
  Status Open(uint64_t handle, std::optional<ControlUser> user = std::nullopt, bool for_writing = false,
              bool in_container = false);
  Status Write(uint64_t handle, std::string_view part);
  Result<std::string> Read(uint64_t handle, size_t n);  // An empty result means end of file.
  void Close(uint64_t handle);
  // Returns whether exiting now would lose a command or its reply. The commands of unprivileged users count
  // only with `of_all_users`.
  bool HasCommands(bool of_all_users);
  // Cancels all commands and waits for them. Later calls to Open() fail.
  void Stop();

 private:
  class Exchange;
  std::shared_ptr<Exchange> Find(uint64_t handle);
  void Begin(const std::shared_ptr<Exchange>& exchange);
  void Reap();

  const ControlService service_;
  Mutex mu_;  // Acquired before the mutex of an Exchange.
  bool stopped_ CURVEFS_GUARDED_BY(mu_) = false;
  std::map<uint64_t, std::shared_ptr<Exchange>> open_ CURVEFS_GUARDED_BY(mu_);
  struct Running {
    std::shared_ptr<Exchange> exchange;
    std::thread thread;
  };
  std::list<Running> running_ CURVEFS_GUARDED_BY(mu_);  // Threads that have not been joined.
};

}  // namespace curvefs::vfs
