// Parses JSON that comes from outside the process.
#pragma once

#include <nlohmann/json.hpp>
#include <string_view>

namespace curvefs {

// Returns a discarded value if `text` is malformed or deeply nested. The library has no limit of its own, and
// copies, compares and prints values recursively.
template <typename Json = nlohmann::json>
Json ParseJson(std::string_view text) {
  constexpr int kMaxDepth = 8;
  int depth = 0;
  bool quoted = false;
  for (size_t i = 0; i < text.size(); ++i) {
    if (text[i] == '"') quoted = !quoted;
    if (quoted) {
      i += text[i] == '\\';
    } else if (text[i] == '[' || text[i] == '{') {
      if (++depth > kMaxDepth) return Json(Json::value_t::discarded);
    } else if (text[i] == ']' || text[i] == '}') {
      --depth;
    }
  }
  return Json::parse(text, nullptr, /*allow_exceptions=*/false);
}

}  // namespace curvefs
