// Helpers that compare a result of the model with that of the real file system.
#pragma once

#include <string>

#include "common/base/status.h"

namespace curvefs::test {

// Formats a mismatch for a failure message.
inline std::string Differ(const std::string& what, const std::string& want, const std::string& got) {
  return what + ":\n    model: " + want + "\n    real:  " + got;
}

inline std::string CodeText(const Status& s) {
  return s.ok() ? "ok" : std::string(CodeName(s.code()));
}

// Returns an empty string if the codes are equal.
inline std::string CompareStatus(const Status& want, const Status& got) {
  if (want.code() == got.code()) return {};
  return Differ("result", CodeText(want), got.ok() ? "ok" : got.ToString());
}

template <typename T>
Status StatusOf(const Result<T>& r) {
  return StatusOnly(r);
}

}  // namespace curvefs::test
