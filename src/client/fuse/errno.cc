#include "client/fuse/errno.h"

#include <cerrno>

namespace curvefs::fuse {

int LockErrno(const Status& status) {
  return status.code() == Code::kNoMemory ? ENOLCK : ToErrno(status.code());
}

bool IsUnexpected(Code code) {
  switch (code) {
    case Code::kIo:
    case Code::kCorrupt:
    case Code::kNotLeader:
    case Code::kUnavailable:
    case Code::kTimedOut:
    case Code::kNoMemory:
    case Code::kUnsupportedVersion:
    case Code::kFenced:
      return true;
    default:
      return false;
  }
}

}  // namespace curvefs::fuse
