// Maps status codes to the error numbers that applications see.
#pragma once

#include "common/base/status.h"

namespace curvefs {

// Returns the positive errno for `code`, or 0 for kOk.
int ToErrno(Code code);

}  // namespace curvefs
