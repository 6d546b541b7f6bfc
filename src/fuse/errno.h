// Maps status codes to the error numbers that applications see.
#pragma once

#include "base/status.h"

namespace curvefs::fuse {

// Returns the positive errno for `code`, or 0 for kOk.
int ToErrno(Code code);
// Like ToErrno(), for fcntl(2) and flock(2), which report an exhausted lock table as ENOLCK.
int LockErrno(const Status& status);

// Returns whether `code` is a fault of the file system, not of the application, and should be logged.
bool IsUnexpected(Code code);

}  // namespace curvefs::fuse
