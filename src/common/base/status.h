// Status and Result<T>, the types by which CurveFS functions report failure. No function throws.
//
// A Status has a code and an optional message that names the object, the cause and the remedy. Expected
// failures, such as the lookup of a missing name, have no message, so they do not allocate.
//
//   ASSIGN_OR_RETURN(auto inode, LoadInode(view, id));
//   RETURN_IF_ERROR(journal.Sync(seq));
#pragma once

#include <cstdint>
#include <expected>
#include <memory>
#include <string>
#include <string_view>
#include <utility>

namespace curvefs {

// The numbers are part of the wire protocol. Never renumber or reuse them.
enum class Code : uint8_t {
  kOk = 0,
  kNotFound = 1,             // The name, inode or object does not exist.
  kExists = 2,               // The name already exists.
  kNotDirectory = 3,         // A path component or the operand is not a directory.
  kIsDirectory = 4,          // The operand must not be a directory.
  kNotEmpty = 5,             // The directory is not empty.
  kInvalid = 6,              // An argument is invalid.
  kNameTooLong = 7,          // A name exceeds 255 bytes, or a link target 4095 bytes.
  kTooManyLinks = 8,         // The link count is at its limit.
  kNoSpace = 9,              // No space or no inodes are left.
  kQuotaExceeded = 10,       // A quota is exhausted.
  kNotPermitted = 11,        // The operation is not allowed (EPERM).
  kAccessDenied = 12,        // Permissions forbid the access (EACCES).
  kReadOnly = 13,            // The file system or file is read-only.
  kLoop = 14,                // A path is too deep, or a rename would move a directory below itself.
  kFileTooBig = 15,          // The offset exceeds the maximum file size.
  kNoAttribute = 16,         // The extended attribute does not exist.
  kBufferTooSmall = 17,      // The result does not fit into the caller's buffer (ERANGE).
  kTooBig = 18,              // A value exceeds its size limit (E2BIG).
  kNotSupported = 19,        // The operation is not supported.
  kStale = 20,               // The inode that a handle refers to no longer exists.
  kBusy = 21,                // The resource is in use.
  kIo = 22,                  // A device or the data store failed. A retry may succeed.
  kCorrupt = 23,             // Stored data differs from what was written.
  kNotLeader = 24,           // This server is not the leader. Retry on another server.
  kUnavailable = 25,         // The service is temporarily unavailable. Retry later.
  kTimedOut = 26,            // No reply arrived in time. The request may have taken effect.
  kInterrupted = 27,         // The caller stopped waiting.
  kWouldBlock = 28,          // The operation would block, and the caller asked not to wait.
  kNoMemory = 29,            // Memory or another bounded resource is exhausted.
  kNoSuchExtent = 30,        // SEEK_DATA or SEEK_HOLE found nothing (ENXIO).
  kBadHandle = 31,           // The handle is not open, or not open for this kind of access.
  kCrossDevice = 32,         // The source and the target are in different file systems.
  kUnsupportedVersion = 33,  // The data was written by a newer version.
  kFenced = 34,              // The session has ended. This request and later ones have no effect.
  kWrongPartition = 35,      // The request needs records of another copyset. It had no effect.
  kLocked = 36,              // A cross-partition transaction locks the records. No effect; retry.
  kNotOwner = 37,            // Another copy of the metadata owns the data store.
};
inline constexpr Code kLastCode = Code::kNotOwner;

// Returns true if a mutation that failed with `code` may have been applied, or may still be applied later.
// The caller must then not delete the objects that the mutation refers to.
constexpr bool MayHaveHappened(Code code) {
  return code == Code::kTimedOut || code == Code::kIo || code == Code::kInterrupted || code == Code::kCorrupt;
}

// Returns true if a quota or a disk is full. A retry fails until space is freed.
constexpr bool IsOutOfSpace(Code code) {
  return code == Code::kNoSpace || code == Code::kQuotaExceeded;
}

// Returns true if no reply arrived, or if the reply does not say whether the request took effect.
constexpr bool IsNoReply(Code code) {
  return code == Code::kTimedOut || code == Code::kUnavailable || code == Code::kIo ||
         code == Code::kInterrupted;
}

// The name of the code in lower case words, for example "not found".
std::string_view CodeName(Code code);

class [[nodiscard]] Status {
 public:
  Status() = default;                 // Success.
  Status(Code code) : code_(code) {}  // NOLINT: a code converts implicitly.
  Status(Code code, std::string message);
  Status(const Status& other);
  Status(Status&&) = default;
  Status& operator=(const Status& other) { return *this = Status(other); }
  Status& operator=(Status&&) = default;

  bool ok() const { return code_ == Code::kOk; }
  explicit operator bool() const { return ok(); }
  Code code() const { return code_; }
  const std::string& message() const;

  // Returns "CODE NAME: MESSAGE", or only the code's name if there is no message.
  std::string ToString() const;

  // Compares only the codes.
  friend bool operator==(const Status& a, const Status& b) { return a.code_ == b.code_; }

 private:
  // Most statements move or destroy a Status. Inlining the code of std::string there would slow down the
  // build.
  struct Deleter {
    void operator()(std::string* message) const noexcept;
  };

  Code code_ = Code::kOk;
  std::unique_ptr<std::string, Deleter> message_;  // Null if there is no message.
};

template <typename T>
using Result = std::expected<T, Status>;

// Returns an error that converts to any Result<T>.
inline std::unexpected<Status> Fail(Code code) {
  return std::unexpected(Status(code));
}
inline std::unexpected<Status> Fail(Code code, std::string message) {
  return std::unexpected(Status(code, std::move(message)));
}
inline std::unexpected<Status> Fail(Status status) {
  return std::unexpected(std::move(status));
}

// Discards the value of a result.
template <typename T>
Status StatusOnly(const Result<T>& result) {
  return result ? Status() : result.error();
}

// Converts the errno of a failed system call to a Status with the message "WHAT: STRERROR". The reverse
// conversion is in common/base/error_numbers.h.
Status FromErrno(int error, std::string_view what);

// Prints the failed condition and aborts. Use CURVEFS_CHECK instead of calling this directly.
[[noreturn]] void CheckFailed(const char* file, int line, const char* condition, std::string_view detail);

}  // namespace curvefs

#define CURVEFS_CONCAT_(a, b) a##b
#define CURVEFS_CONCAT(a, b) CURVEFS_CONCAT_(a, b)

// Aborts if `cond` is false, in release builds too. Use it for our own invariants, never to validate input.
#define CURVEFS_CHECK(cond)                                  \
  do {                                                       \
    if (!(cond)) [[unlikely]]                                \
      ::curvefs::CheckFailed(__FILE__, __LINE__, #cond, {}); \
  } while (0)

// If `expr` yields an error Status, returns it from the enclosing function, which returns Status or
// Result<T>.
#define RETURN_IF_ERROR(expr)                                                 \
  do {                                                                        \
    if (::curvefs::Status curvefs_s_ = (expr); !curvefs_s_.ok()) [[unlikely]] \
      return ::curvefs::internal::Propagate(std::move(curvefs_s_));           \
  } while (0)

// Declares or assigns `lhs` from a Result, or returns the error from the enclosing function.
#define ASSIGN_OR_RETURN(lhs, expr) CURVEFS_ASSIGN_OR_RETURN_(CURVEFS_CONCAT(curvefs_r_, __LINE__), lhs, expr)
#define CURVEFS_ASSIGN_OR_RETURN_(tmp, lhs, expr)                  \
  auto tmp = (expr);                                               \
  if (!tmp) [[unlikely]]                                           \
    return ::curvefs::internal::Propagate(std::move(tmp).error()); \
  lhs = *std::move(tmp)

namespace curvefs::internal {
// Converts to whatever the enclosing function returns: Status or any Result<T>.
struct Propagate {
  explicit Propagate(Status s) : status(std::move(s)) {}
  operator Status() && { return std::move(status); }  // NOLINT
  template <typename T>
  operator std::expected<T, Status>() && {  // NOLINT
    return std::unexpected(std::move(status));
  }
  Status status;
};
}  // namespace curvefs::internal
