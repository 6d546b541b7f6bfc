// Helpers for the output of commands. Results go to standard output, and warnings and progress to standard
// error.
#pragma once

#include <cstdint>
#include <cstdio>
#include <nlohmann/json.hpp>
#include <string>
#include <string_view>
#include <thread>
#include <utility>

#include "common/base/clock.h"
#include "common/base/format.h"
#include "common/base/mutex.h"
#include "common/base/wording.h"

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
// Prints the document on one line, for a command that streams.
void PrintJsonLine(const Json& document);
// On a terminal, replaces the previous screen with `text`. Otherwise prints it and an empty line.
void PrintScreen(std::string_view text);
// Prints `document` if `json` is set, and otherwise `text` and a newline.
void PrintResult(bool json, const Json& document, std::string_view text);
void PrintWarning(const std::string& text);

// Returns, for example, "0.5", "1200" or "1.5MiB/s".
std::string RoundedRate(double per_second);
std::string ByteRate(double bytes_per_second);

// Shows on standard error that a command is working, with its rate and its remaining time where they are
// known. On a terminal, one line is rewritten several times a second. Otherwise a line is printed every 30
// seconds. A command that finishes quickly shows nothing. Thread-safe.
class ProgressLine {
 public:
  explicit ProgressLine(std::string activity);
  ~ProgressLine();

  // Starts a phase whose progress cannot be measured.
  void SetActivity(std::string activity);
  // Shows "DONE of TOTAL UNIT". A total of 0 means that it is unknown. The unit "bytes" is shown as a size.
  // The rate starts over when `done` decreases.
  void ShowCount(uint64_t done, uint64_t total, std::string_view unit);
  // Erases the line until the next update. Call it before printing anything else.
  void Clear();

 private:
  std::string Text(SteadyTime now) const CURVEFS_REQUIRES(mu_);
  void Run();

  const bool terminal_;
  const SteadyTime began_ = Clock::System().Steady();
  Mutex mu_;
  CondVar stopping_;
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false, shown_ CURVEFS_GUARDED_BY(mu_) = false;
  std::string activity_ CURVEFS_GUARDED_BY(mu_), unit_ CURVEFS_GUARDED_BY(mu_);
  uint64_t first_done_ CURVEFS_GUARDED_BY(mu_) = 0, done_ CURVEFS_GUARDED_BY(mu_) = 0,
                       total_ CURVEFS_GUARDED_BY(mu_) = 0;
  SteadyTime counting_since_ CURVEFS_GUARDED_BY(mu_){};
  std::thread thread_;
};

}  // namespace curvefs::cli
