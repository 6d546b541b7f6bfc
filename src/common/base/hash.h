// XXH3-64, the checksum of all stored data except objects, which use CRC-32C (common/base/crc32c.h).
#pragma once

#include <cstdint>
#include <memory>
#include <string_view>

namespace curvefs {

uint64_t Xxh3(std::string_view bytes);
uint64_t Xxh3(std::string_view bytes, uint64_t seed);

// Computes Xxh3 incrementally. Not thread-safe.
class Xxh3Stream {
 public:
  Xxh3Stream();
  void Update(std::string_view bytes);
  uint64_t Digest() const;  // The hash of the bytes so far. Update may be called again.

 private:
  struct State;
  struct Free {
    void operator()(State* state) const;
  };
  std::unique_ptr<State, Free> state_;
};

}  // namespace curvefs
