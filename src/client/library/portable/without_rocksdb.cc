// Replaces the RocksDB engine in the portable libcurvefs.so. See docs/architecture.md.
#include <cstdlib>

#include "meta/kv/store.h"

namespace curvefs {

namespace library {
bool HasRocksDb() {
  return false;
}
}  // namespace library

std::unique_ptr<kv::KVStore> kv::MakeRocksStore(std::string, RocksOptions) {
  std::abort();  // Session::Open refuses the engine.
}

}  // namespace curvefs
