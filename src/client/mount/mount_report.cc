#include "client/mount/mount_report.h"

#include <fcntl.h>
#include <linux/capability.h>
#include <poll.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <set>
#include <sstream>
#include <utility>

#include "client/fuse/reply.h"
#include "client/local_state/mount_table.h"
#include "common/base/hash.h"

namespace curvefs::mount {
namespace {

constexpr const char* kName = "curvefs-mount";
constexpr size_t kBytes = 4096;  // fixed size, so that one write replaces the whole report

constexpr size_t kMaxLineBytes = 1000;

// Four lines, padded with spaces:
//   device 0:50
//   mounted | storing | waiting OBJECTS BYTES | ended CODE MESSAGE
//   hash of the mount point, then hashes of the lock names
//   REOPENS CODE MESSAGE
struct Text {
  std::string device, state, resources, reopened;
};

// The report has three pages, with one writer each: the text above, "ID PROGRAM\0" of an upgrade request, and
// "ID CODE MESSAGE" of its result.
enum Page : off_t { kStatePage, kRequestPage, kResultPage };

std::istringstream ReadPage(int fd, Page page) {
  std::array<char, kBytes> bytes{};
  const ssize_t n = ::pread(fd, bytes.data(), bytes.size(), page * off_t{kBytes});
  return std::istringstream(std::string(bytes.data(), n > 0 ? static_cast<size_t>(n) : 0));
}

bool WritePage(int fd, Page page, std::string text) {
  text.resize(kBytes, ' ');
  return ::pwrite(fd, text.data(), text.size(), page * off_t{kBytes}) > 0;
}

// Returns the first number of a line in proc_pid_status(5), or 0 if the process has exited.
uint64_t StatusField(int64_t pid, std::string_view label, int base = 10) {
  std::ifstream status("/proc/" + std::to_string(pid) + "/status");
  for (std::string line; std::getline(status, line);) {
    if (line.starts_with(label)) return std::strtoull(line.c_str() + label.size(), nullptr, base);
  }
  return 0;
}

// Returns whether all threads have exited. `process` is a descriptor of /proc/PID.
bool HasExited(int process) {
  std::ifstream status("/proc/self/fd/" + std::to_string(process) + "/status");
  for (std::string line; std::getline(status, line);) {
    if (line.starts_with("State:") && !line.contains("zombie")) return false;
    if (line.starts_with("Threads:") && line != "Threads:\t1") return false;
  }
  return true;
}

MountProcess::Role RoleOf(const std::filesystem::path& process) {
  std::string name;
  std::getline(std::ifstream(process / "comm"), name);
  return name == fuse::kWaitingChildName ? MountProcess::Role::kWaitingChild
                                         : MountProcess::Role::kSupervisor;
}

// Root in a container has uid 0 as well, and can gain all capabilities in a user namespace of its own.
bool IsAbleToMount(int64_t pid) {
  std::error_code ignored;
  return (StatusField(pid, "CapPrm:", 16) >> CAP_SYS_ADMIN & 1) != 0 &&
         std::filesystem::read_symlink("/proc/" + std::to_string(pid) + "/ns/user", ignored) ==
             std::filesystem::read_symlink("/proc/self/ns/user", ignored);
}

// Returns -1 unless `link` leads to a memfd that `uid` has created. A set-user-id program inherits the
// descriptors of its caller, including files on which open(2) or stat(2) would block.
int OpenMemfdOf(uint64_t uid, const std::string& link) {
  const int path = ::open(link.c_str(), O_PATH | O_CLOEXEC), sample = ::memfd_create("sample", MFD_CLOEXEC);
  struct statx file{};
  struct stat memfd{};
  const bool genuine = ::statx(path, "", AT_EMPTY_PATH | AT_STATX_DONT_SYNC, STATX_UID, &file) == 0 &&
                       ::fstat(sample, &memfd) == 0 && file.stx_uid == uid &&
                       makedev(file.stx_dev_major, file.stx_dev_minor) == memfd.st_dev;
  const int fd =
      genuine ? ::open(("/proc/self/fd/" + std::to_string(path)).c_str(), O_RDONLY | O_NONBLOCK | O_CLOEXEC)
              : -1;
  for (const int other : {path, sample}) {
    if (other >= 0) ::close(other);
  }
  return fd;
}

uint32_t OwnerOfMount(const fs::MountEntry& mount) {
  constexpr std::string_view kOption = ",user_id=";
  const size_t at = mount.options.find(kOption);
  return at == std::string::npos
             ? 0
             : static_cast<uint32_t>(std::strtoul(&mount.options[at + kOption.size()], nullptr, 10));
}

Text ReadText(int fd) {
  std::istringstream in = ReadPage(fd, kStatePage);
  Text text;
  std::getline(in, text.device);
  std::getline(in, text.state);
  std::getline(in, text.resources);
  std::getline(in, text.reopened);
  return text;
}

std::string Hash(const std::string& name) {
  return std::to_string(Xxh3(name));
}

std::string FormatResources(const MountResources& resources) {
  std::string text = Hash(resources.mount_point);
  for (const std::string& lock : resources.locks) text += " " + Hash(lock);
  return text;
}

std::string FormatStatus(const Status& status) {
  std::string message = status.message();
  std::ranges::replace(message, '\n', ' ');
  return std::to_string(static_cast<int>(status.code())) + " " + message;
}

Status ParseStatus(std::istream& in) {
  int code = 0;
  std::string message;
  in >> code >> std::ws;
  std::getline(in, message);
  return {static_cast<Code>(code), std::move(message)};
}

// The process may be in another mount namespace, so its own mount table decides.
bool IsAttached(int64_t pid, const std::string& device, const std::string& mount_point_hash) {
  std::ostringstream table;
  table << std::ifstream("/proc/" + std::to_string(pid) + "/mountinfo").rdbuf();
  return std::ranges::any_of(fs::ParseMountInfo(table.str()), [&](const fs::MountEntry& mount) {
    return mount.device == device && mount.type == fs::kFsType && Hash(mount.mount_point) == mount_point_hash;
  });
}

}  // namespace

void AwaitPreviousMounts(const MountResources& resources, bool uploads) {
  // The longer limit is below systemd's default timeout for mount units.
  constexpr Duration kStoringLimit = std::chrono::seconds(80), kShortLimit = std::chrono::seconds(5);
  std::set<std::string> own_locks;
  for (const std::string& lock : resources.locks) own_locks.insert(Hash(lock));
  const auto is_own = [&](const std::string& lock) { return own_locks.contains(lock); };
  const SteadyTime start = Clock::System().Steady();
  for (const MountProcess& process : MountProcess::List(::geteuid(), MountProcess::Role::kSupervisor)) {
    if (process.pid() == ::getpid()) continue;
    std::istringstream hashes(ReadText(process.report_).resources);
    std::string mount_point;
    hashes >> mount_point;
    const std::vector<std::string> locks{std::istream_iterator<std::string>(hashes), {}};
    const bool conflicts = std::ranges::any_of(locks, is_own);
    if (!conflicts && (resources.mount_point.empty() || mount_point != Hash(resources.mount_point))) continue;
    do {
      const Text text = ReadText(process.report_);
      if (text.state.empty()) break;  // it is starting
      bool serving = false;
      if (text.state == "mounted") {
        const std::string device = text.device.substr(text.device.find(' ') + 1);
        if (IsAttached(process.pid(), device, mount_point)) break;
        // The superblock outlives the mount point after a lazy unmount or with bind mounts.
        serving = ::access(("/sys/class/bdi/" + device).c_str(), F_OK) == 0;
      }
      if (uploads && conflicts && text.state.starts_with("waiting") && std::ranges::all_of(locks, is_own))
        process.Signal(SIGUSR1);
      if (Clock::System().Steady() - start >= (conflicts && !serving ? kStoringLimit : kShortLimit)) break;
    } while (!process.AwaitExit(std::chrono::milliseconds(100)));
  }
}

std::optional<UpgradeRequest> ReadUpgradeRequest(int report) {
  std::istringstream in = ReadPage(report, kRequestPage);
  UpgradeRequest request;
  if (!(in >> request.id >> std::ws) || !std::getline(in, request.program, '\0')) return std::nullopt;
  return request;
}

void PublishUpgradeResult(int report, uint64_t id, const Status& result) {
  WritePage(report, kResultPage,
            std::to_string(id) + " " + FormatStatus(result).substr(0, kMaxLineBytes) + "\n");
}

int MountReport::Create() {
  return ::memfd_create(kName, MFD_CLOEXEC);
}

MountReport::MountReport(int fd, const MountResources& resources)
    : fd_(fd), resources_(FormatResources(resources)) {
  fuse::IdentifyWaitingChildrenBy(fd_);
  // A restarted process continues the count.
  std::istringstream(ReadText(fd_).reopened) >> reopens_;
}

MountReport::~MountReport() {
  if (fd_ >= 0) ::close(fd_);
}

void MountReport::Write() {
  if (fd_ < 0) return;
  std::string text;
  for (const std::string& line :
       {"device " + device_, state_, resources_, std::to_string(reopens_) + " " + FormatStatus(reopened_)})
    text += line.substr(0, kMaxLineBytes) + "\n";
  WritePage(fd_, kStatePage, std::move(text));
}

void MountReport::SetState(std::string state) {
  const MutexLock lock(mu_);
  state_ = std::move(state);
  Write();
}

void MountReport::Mounted(const std::string& device) {
  const MutexLock lock(mu_);
  device_ = device;
  state_ = "mounted";
  Write();
}

void MountReport::Unmounted() {
  SetState("storing");
}

void MountReport::Waiting(uint64_t objects, uint64_t bytes) {
  SetState("waiting " + std::to_string(objects) + " " + std::to_string(bytes));
}

void MountReport::Ended(const Status& stored) {
  SetState("ended " + FormatStatus(stored));
}

void MountReport::Reopened(const Status& result) {
  const MutexLock lock(mu_);
  ++reopens_;
  reopened_ = result;
  Write();
}

std::optional<MountProcess> MountProcess::Find(const fs::MountEntry& mount, Role role) {
  const std::string& device = mount.device;
  std::optional<MountProcess> detached;
  for (MountProcess& process : List(OwnerOfMount(mount), role)) {
    const Text text = ReadText(process.report_);
    if (text.device != "device " + device || text.state != "mounted") continue;
    // A process that has not yet noticed its unmount still reports a device number that may be reused.
    const std::string mount_point = text.resources.substr(0, text.resources.find(' '));
    if (IsAttached(process.pid(), device, mount_point)) return std::move(process);
    detached.emplace(std::move(process));
  }
  return detached;
}

std::vector<MountProcess> MountProcess::List(uint32_t owner, Role role) {
  namespace fs = std::filesystem;
  std::vector<MountProcess> processes;
  std::error_code ignored;
  for (const fs::directory_entry& process : fs::directory_iterator("/proc", ignored)) {
    const std::string pid = process.path().filename();
    if (pid.find_first_not_of("0123456789") != pid.npos) continue;
    // The directory is opened first, so that it cannot refer to a later process with the same pid.
    const int handle = ::open(process.path().c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (handle < 0) continue;
    MountProcess found(std::stoi(pid), handle, -1);
    const uint64_t uid = StatusField(found.pid(), "Uid:");
    if (uid == 0 ? !IsAbleToMount(found.pid()) : uid != owner) continue;
    std::error_code denied;
    for (fs::directory_iterator fd(process.path() / "fd", denied), end; !denied && fd != end;
         fd.increment(denied)) {
      const std::string target = fs::read_symlink(fd->path(), ignored);
      if (!target.starts_with("/memfd:" + std::string(kName))) continue;
      // The link's mode is that of the descriptor. A reader of the report never has it open in both
      // directions.
      struct stat link{};
      if (::lstat(fd->path().c_str(), &link) != 0 || (link.st_mode & 0600) != 0600) continue;
      found.report_ = OpenMemfdOf(uid, fd->path());
      if (found.report_ < 0) continue;
      if (RoleOf(process.path()) == role) processes.push_back(std::move(found));
      break;
    }
  }
  std::set<int64_t> pids;
  for (const MountProcess& process : processes) pids.insert(process.pid());
  std::vector<MountProcess> supervisors;
  for (MountProcess& process : processes) {
    if (!pids.contains(static_cast<int64_t>(StatusField(process.pid(), "PPid:"))))
      supervisors.push_back(std::move(process));
  }
  return supervisors;
}

MountProcess::MountProcess(MountProcess&& other) noexcept
    : pid_(other.pid_),
      handle_(std::exchange(other.handle_, -1)),
      report_(std::exchange(other.report_, -1)) {}

MountProcess::~MountProcess() {
  if (handle_ >= 0) ::close(handle_);
  if (report_ >= 0) ::close(report_);
}

MountProcess::State MountProcess::Read() const {
  State state;
  const Text text = ReadText(report_);
  std::istringstream in(text.state);
  std::string word;
  in >> word;
  if (word == "waiting") in >> state.waiting_objects >> state.waiting_bytes;
  if (word == "ended") state.stored = ParseStatus(in);
  std::istringstream reopened(text.reopened);
  reopened >> state.reopens;
  state.reopened = ParseStatus(reopened);
  return state;
}

bool MountProcess::AwaitExit(Duration timeout) const {
  const SteadyTime start = Clock::System().Steady();
  while (!HasExited(handle_)) {
    const Duration waited = Clock::System().Steady() - start;
    if (waited >= timeout) return false;
    ::poll(nullptr, 0, waited < std::chrono::milliseconds(100) ? 1 : 10);
  }
  return true;
}

Status MountProcess::RequestUpgrade(const UpgradeRequest& request) const {
  const int fd = ::open(("/proc/self/fd/" + std::to_string(report_)).c_str(), O_WRONLY | O_CLOEXEC);
  const bool written =
      fd >= 0 && WritePage(fd, kRequestPage, std::to_string(request.id) + " " + request.program + '\0');
  const Status status = written ? Status() : FromErrno(errno, "send the request to the mount's supervisor");
  if (fd >= 0) ::close(fd);
  return status;
}

std::optional<Status> MountProcess::UpgradeResult(uint64_t id) const {
  std::istringstream in = ReadPage(report_, kResultPage);
  uint64_t finished = 0;
  in >> finished;
  return finished == id ? std::optional(ParseStatus(in)) : std::nullopt;
}

void MountProcess::Signal(int signal) const {
  constexpr long kPidfdSendSignal = 424;  // A system call of Linux 5.1, which has one number everywhere.
  if (::syscall(kPidfdSendSignal, handle_, signal, nullptr, 0) != 0 && !HasExited(handle_))
    ::kill(static_cast<pid_t>(pid_), signal);
}

}  // namespace curvefs::mount
