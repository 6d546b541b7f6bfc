// DescriptorTable maps the descriptors of a library client to open files. Thread-safe.
//
// A number is reused only after all others have been, so the use of a closed descriptor fails instead of
// accessing another file. A call that is in progress keeps its file open.
#pragma once

#include <absl/container/flat_hash_map.h>

#include <memory>

#include "client/library/open_file.h"
#include "common/base/mutex.h"

namespace curvefs::library {

class DescriptorTable {
 public:
  // Returns the new descriptor, or kNoMemory if kMaxOpenFiles are open.
  Result<int> Add(const std::shared_ptr<OpenFile>& file);
  // Returns kBadHandle if `fd` is not open, or the reason why it could not be inherited.
  Result<std::shared_ptr<OpenFile>> Find(int fd);
  // Removes the descriptor, and returns the result of flushing its file.
  Status Close(int fd);
  // Closes every descriptor, and returns the first error.
  Status CloseAll();
  // In a child process, fills this empty table from the one that the parent had at the time of fork(2).
  void InheritFrom(DescriptorTable& parent, Context& context);

 private:
  using Files = absl::flat_hash_map<int, Result<std::shared_ptr<OpenFile>>>;

  Mutex mu_;  // A leaf lock. It is held only under a ForkGuard, so that a child finds the table consistent.
  Files files_ CURVEFS_GUARDED_BY(mu_);
  int last_ CURVEFS_GUARDED_BY(mu_) = 0;
};

}  // namespace curvefs::library
