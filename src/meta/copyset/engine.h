// The storage engines for metadata (see meta/kv/store.h), and their names on the command line.
#pragma once

#include <string>
#include <string_view>

#include "common/base/format.h"
#include "common/base/status.h"

namespace curvefs::metaserver {

enum class MetaEngine { kMemory, kRocksdb };

constexpr std::string_view EngineName(MetaEngine engine) {
  return engine == MetaEngine::kRocksdb ? "rocksdb" : "memory";
}

// Fails with kInvalid for an unknown name.
inline Result<MetaEngine> ParseEngine(std::string_view name) {
  if (name == "memory") return MetaEngine::kMemory;
  if (name == "rocksdb") return MetaEngine::kRocksdb;
  return Fail(Code::kInvalid, fmt::format("unknown metadata engine '{}'; use memory or rocksdb", name));
}

}  // namespace curvefs::metaserver
