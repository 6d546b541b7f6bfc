// Applies root or all squashing to the requests of the kernel (docs/design/client.md).
//
// The kernel checks permissions for the real user, and lets root pass. The mount must therefore check them
// again for the anonymous user. As on a local file system, a handle needs no check once it is open.
#pragma once

#include "client/fuse/decode.h"
#include "client/vfs/vfs.h"
#include "common/base/status.h"
#include "meta/model/squash.h"

namespace curvefs::fuse {

// Returns `request` as the mapped user would have sent it, or kAccessDenied or kNotPermitted if that user may
// not. Requests for the virtual files are not mapped, so that root can still manage the mount. Reads metadata
// through `vfs`, and may block. Thread-safe.
Result<Request> SquashRequest(vfs::Vfs& vfs, const meta::Squash& squash, InodeId root, Request request);

}  // namespace curvefs::fuse
