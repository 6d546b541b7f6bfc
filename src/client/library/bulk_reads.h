// The library calls that read many files. Thread-safe.
#pragma once

#include <span>
#include <vector>

#include "client/library/context.h"
#include "curvefs/curvefs.h"

namespace curvefs::library {

// Implements curvefs_read_files. Returns the number of bytes or the error of each request, and leaves their
// `result` fields to the caller.
//
// The calling thread works through the requests, and a further thread starts whenever one is about to wait.
// Cached files therefore cost no thread switch. All threads have exited when the function returns.
std::vector<Result<size_t>> ReadFiles(Context& context, std::span<curvefs_read_request> requests);

// Implements curvefs_warmup.
Status WarmCache(Context& context, const meta::Inode& top);

}  // namespace curvefs::library
