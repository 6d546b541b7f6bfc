// Classifies the errors of FUSE requests.
#pragma once

#include "common/base/error_numbers.h"
#include "common/base/status.h"

namespace curvefs::fuse {

// Like ToErrno(), for fcntl(2) and flock(2), which report an exhausted lock table as ENOLCK.
int LockErrno(const Status& status);

// Returns whether `code` is a fault of the file system, not of the application, and should be logged.
bool IsUnexpected(Code code);

}  // namespace curvefs::fuse
