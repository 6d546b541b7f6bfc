// A *fuzzer* covers one kind of input, and consists of *targets*. The first byte of an input is the number of
// the target that receives the rest. A target aborts if a property does not hold. See docs/testing.md.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"

namespace curvefs::fuzz {

// A global of this type registers a target. The corpus depends on `number`.
struct Target {
  Target(std::string_view fuzzer, uint8_t number, void (*run)(std::string_view input));
};

// Records that the input got past validation. The replay requires this of the files named *.ok, so that a
// change of a format cannot silently make the corpus useless.
void NoteAccepted();

// Removes and returns the first *piece* of `input`. Pieces are separated by "\n--\n", because a length prefix
// would not survive insertions.
std::string TakePiece(std::string_view* input);

// Corrects the checksums in an encoded kv::WriteBatch.
void SealBatch(std::string* bytes);

inline uint8_t ByteAt(std::string_view input, size_t index) {
  return static_cast<uint8_t>(input[index]);
}

// Checks that `bytes` is rejected, or decodes to a value whose encoding is stable.
void RoundTrip(std::string_view bytes, auto decode, auto encode) {
  const auto value = decode(bytes);
  if (!value) return;
  const std::string written = encode(*value);
  const auto again = decode(written);
  CURVEFS_CHECK(again && encode(*again) == written);
}

}  // namespace curvefs::fuzz
