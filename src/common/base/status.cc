#include "common/base/status.h"

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>

#include "common/base/error_numbers.h"

namespace curvefs {
namespace {

struct CodeInfo {
  Code code;
  std::string_view name;
  int error_number;
  bool from_errno = false;  // Whether FromErrno returns this code for `error_number`.
};
constexpr CodeInfo kCodes[] = {
    {Code::kOk, "ok", 0},
    {Code::kNotFound, "not found", ENOENT, true},
    {Code::kExists, "exists", EEXIST, true},
    {Code::kNotDirectory, "not a directory", ENOTDIR, true},
    {Code::kIsDirectory, "is a directory", EISDIR, true},
    {Code::kNotEmpty, "directory not empty", ENOTEMPTY, true},
    {Code::kInvalid, "invalid", EINVAL, true},
    {Code::kNameTooLong, "name too long", ENAMETOOLONG, true},
    {Code::kTooManyLinks, "too many links", EMLINK, true},
    {Code::kNoSpace, "no space left", ENOSPC, true},
    {Code::kQuotaExceeded, "quota exceeded", EDQUOT, true},
    {Code::kNotPermitted, "not permitted", EPERM, true},
    {Code::kAccessDenied, "access denied", EACCES, true},
    {Code::kReadOnly, "read-only", EROFS, true},
    {Code::kLoop, "loop", EINVAL},
    {Code::kFileTooBig, "file too big", EFBIG, true},
    {Code::kNoAttribute, "no such attribute", ENODATA},
    {Code::kBufferTooSmall, "buffer too small", ERANGE},
    {Code::kTooBig, "too big", E2BIG},
    // ENOSYS would disable the operation for the rest of the mount.
    {Code::kNotSupported, "not supported", EOPNOTSUPP, true},
    {Code::kStale, "stale", ESTALE},
    {Code::kBusy, "busy", EBUSY, true},
    {Code::kIo, "input/output error", EIO},
    {Code::kCorrupt, "corrupt", EIO},
    {Code::kNotLeader, "not leader", EIO},
    {Code::kUnavailable, "unavailable", EIO},
    {Code::kTimedOut, "timed out", ETIMEDOUT},
    {Code::kInterrupted, "interrupted", EINTR, true},
    {Code::kWouldBlock, "would block", EAGAIN, true},
    {Code::kNoMemory, "out of memory", ENOMEM, true},
    {Code::kNoSuchExtent, "no such extent", ENXIO},
    {Code::kBadHandle, "bad handle", EBADF},
    {Code::kCrossDevice, "cross-device", EXDEV},
    {Code::kUnsupportedVersion, "unsupported version", EIO},
    {Code::kFenced, "fenced", EIO},
    {Code::kWrongPartition, "wrong partition", EXDEV},
    {Code::kLocked, "locked by a transaction", EBUSY},
    {Code::kNotOwner, "not the owner of the data store", EROFS},
};
static_assert([] {
  for (size_t i = 0; i <= std::to_underlying(kLastCode); ++i) {
    if (std::to_underlying(kCodes[i].code) != i) return false;
  }
  return true;
}());

}  // namespace

// A peer can send an unknown code.
std::string_view CodeName(Code code) {
  return code <= kLastCode ? kCodes[std::to_underlying(code)].name : "unknown code";
}

int ToErrno(Code code) {
  return code <= kLastCode ? kCodes[std::to_underlying(code)].error_number : EIO;
}

Status::Status(Code code, std::string message)
    : code_(code), message_(message.empty() ? nullptr : new std::string(std::move(message))) {}

Status::Status(const Status& other)
    : code_(other.code_), message_(other.message_ ? new std::string(*other.message_) : nullptr) {}

void Status::Deleter::operator()(std::string* message) const noexcept {
  delete message;
}

const std::string& Status::message() const {
  static const std::string* const none = new std::string();
  return message_ ? *message_ : *none;
}

std::string Status::ToString() const {
  std::string s(CodeName(code_));
  if (message_) s += ": " + *message_;
  return s;
}

Status FromErrno(int error, std::string_view what) {
  Code code = error == EMFILE || error == ENFILE ? Code::kNoMemory : Code::kIo;
  for (const CodeInfo& info : kCodes) {
    if (info.from_errno && info.error_number == error) code = info.code;
  }
  std::string message(what);
  message += ": ";
  message += std::strerror(error);
  return Status(code, std::move(message));
}

void CheckFailed(const char* file, int line, const char* condition, std::string_view detail) {
  std::fprintf(stderr, "%s:%d: check failed: %s %.*s\n", file, line, condition,
               static_cast<int>(detail.size()), detail.empty() ? "" : detail.data());
  std::abort();
}

}  // namespace curvefs
