// The control command "warmup", which loads the objects of files into a cache, checks whether they are
// cached, or evicts them.
#pragma once

#include "client/control/control_server.h"
#include "client/meta/meta_client.h"
#include "common/base/status.h"
#include "store/cache/warmable.h"

namespace curvefs::fs {

inline constexpr uint64_t kMaxWarmupThreads = 64;

// The arguments are "inodes" (files and tops of trees), the flags "check" and "evict", and "threads"
// (the number of concurrent reads). The progress lines and the result have these totals, which
// may be absent if they are 0:
//
//   files, objects, bytes         The files that were found, and the objects that they reference.
//   done                          The objects that have been processed.
//   cached_objects, cached_bytes  Those that are in the cache afterward.
//   changed                       Those that were loaded or evicted.
//   failed, failure               The number of errors, and the first message.
//
// Returns kNotSupported if `cache` is null.
Result<ControlFields> Warmup(client::MetaClient& meta, store::Warmable* cache, const ControlFields& arguments,
                             ControlProgress& progress);

}  // namespace curvefs::fs
