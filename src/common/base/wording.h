// Building blocks of the messages that users read. scripts/lint/tidy.py checks that messages use them.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/status.h"

namespace curvefs {

// Returns, for example, "1 file" or "2 files". `plural` defaults to `singular` followed by "s". Both may
// include a verb: CountOf(n, "file was", "files were").
inline std::string CountOf(uint64_t count, std::string_view singular, std::string_view plural = "") {
  std::string text = std::to_string(count) + " ";
  if (count == 1) return text.append(singular);
  return plural.empty() ? text.append(singular).append("s") : text.append(plural);
}

// Returns the message of `error`, or the name of its code if it has none. Use it to quote one error in
// another. Status::ToString() and fmt prefix the name of the code, which suits only logs and tests.
inline std::string ErrorText(const Status& error) {
  return error.message().empty() ? std::string(CodeName(error.code())) : error.message();
}

}  // namespace curvefs
