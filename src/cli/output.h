// Helpers for the output of commands. Results go to standard output, and warnings and progress to standard
// error.
#pragma once

#include <cstdint>
#include <cstdio>
#include <nlohmann/json.hpp>
#include <string>
#include <string_view>
#include <utility>

#include "base/clock.h"
#include "base/format.h"

namespace curvefs::cli {

using Json = nlohmann::ordered_json;

// Unlike fmt::print, this does not throw if the write fails. CurvefsMain checks standard output at the end.
template <typename... Args>
void Print(fmt::format_string<Args...> format, Args&&... args) {
  const std::string text = fmt::format(format, std::forward<Args>(args)...);
  std::fwrite(text.data(), 1, text.size(), stdout);
}

// Replaces invalid UTF-8 in strings with U+FFFD.
void PrintJson(const Json& document);
// Prints `document` if `json` is set, and otherwise `text` and a newline.
void PrintResult(bool json, const Json& document, std::string_view text);
void PrintWarning(const std::string& text);

// Returns, for example, "1 file" or "2 files". `plural` defaults to `singular` followed by "s".
std::string CountOf(uint64_t count, std::string_view singular, std::string_view plural = "");

// Rounds down to one unit, such as "350ms", "12s", "5m" or "3h".
std::string RoundedMilliseconds(uint64_t ms);

// A status line that is rewritten in place. It is shown only if standard error is a terminal. Not
// thread-safe.
class ProgressLine {
 public:
  ProgressLine();
  ~ProgressLine() { Clear(); }

  // Does nothing if the line was updated less than 200 ms ago.
  void Show(std::string_view text);
  // Shows "DONE of TOTAL WHAT". A total of 0 means that it is unknown.
  void ShowCount(uint64_t done, uint64_t total, std::string_view what);
  void Clear();

 private:
  bool IsUpdateDue() const { return terminal_ && Clock::System().Steady() >= next_update_; }

  const bool terminal_;
  bool shown_ = false;
  SteadyTime next_update_{};
};

}  // namespace curvefs::cli
