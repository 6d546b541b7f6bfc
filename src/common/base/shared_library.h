// Loads a system library at run time, so that the programs also start on machines that lack it.
#pragma once

#include <dlfcn.h>

#include "common/base/fork_guard.h"
#include "common/base/format.h"
#include "common/base/status.h"

namespace curvefs {

// A struct derives from this class, and lists the functions that it needs:
//
//   struct Zlib : SharedLibrary {
//     Zlib() : SharedLibrary("libz.so.1") {}
//     CURVEFS_IMPORT(inflate);
//   };
//
// The library is never unloaded. The object is thread-safe once it is constructed.
class SharedLibrary {
 public:
  // kNotSupported if the library or an imported function is missing. No function may be called then.
  const Status& status() const { return status_; }

 protected:
  explicit SharedLibrary(const char* file) : handle_(::dlopen(file, RTLD_NOW | RTLD_LOCAL)) {
    if (handle_ == nullptr) RecordFailure();
  }

  // Returns null if the function is missing.
  template <typename Function>
  Function* Import(const char* name, bool required = true) {
    if (!status_.ok()) return nullptr;
    void* function = ::dlsym(handle_, name);
    if (function == nullptr && required) RecordFailure();
    return reinterpret_cast<Function*>(function);
  }

 private:
  void RecordFailure() {
    status_ = {Code::kNotSupported, fmt::format("{}; install or upgrade this library", ::dlerror())};
  }

  void* const handle_;
  Status status_;
};

#define CURVEFS_IMPORT(name, ...) \
  decltype(&::name) const name = Import<decltype(::name)>(#name __VA_OPT__(, ) __VA_ARGS__)

// Returns the process's instance of `Library`, and loads it at the first call. Thread-safe.
template <typename Library>
const Library& LoadOnce() {
  const ForkGuard guard;
  static const Library* const library = new Library;
  return *library;
}

}  // namespace curvefs
