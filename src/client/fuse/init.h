// Negotiates the protocol version and features in the INIT request.
#pragma once

#include "client/fuse/abi.h"
#include "client/fuse/decode.h"
#include "client/fuse/options.h"
#include "common/base/status.h"

namespace curvefs::fuse {

// The limit on background requests (read-ahead and writeback) in flight. The kernel's default of 12 cannot
// keep eight workers busy.
inline constexpr uint16_t kMaxBackground = 64;

struct Negotiated {
  fuse_init_out reply{};
  uint64_t flags = 0;  // The FUSE_* flags that are enabled.
  Dialect dialect;
};

// `flags` are the enabled FUSE_* flags.
Dialect DialectOf(uint64_t flags);

// Enables the wanted features that the kernel offers. Returns kUnsupportedVersion for protocols before 7.27
// (Linux 4.18), and if the kernel lacks ID-mapped mounts although `options` allow them.
Result<Negotiated> Negotiate(const Init& offer, const SessionOptions& options);

}  // namespace curvefs::fuse
