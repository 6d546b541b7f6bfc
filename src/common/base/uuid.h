// Random (version 4) UUIDs, as defined by RFC 9562. All functions are thread-safe.
//
// The text form is 36 lower-case characters, "0f8fad5b-d9cb-469f-a165-70867728950e". The binary form is the
// same 16 bytes in the same order.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/status.h"

namespace curvefs {

// Returns a new UUID in text form, from the operating system's random number generator.
std::string NewUuid();

// Returns the UUID, in text form, that is made of the given random bits. Code that takes its randomness as a
// parameter uses this function, so that simulations are reproducible.
std::string UuidFromBits(uint64_t high, uint64_t low);

// Converts the binary form to the text form. `bytes` must have 16 bytes.
std::string UuidText(std::string_view bytes);

// Converts the text form to the binary form. Returns kInvalid if `text` is not a UUID.
Result<std::string> UuidBytes(std::string_view text);

}  // namespace curvefs
