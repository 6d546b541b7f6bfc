#include "cli/output.h"

#include <unistd.h>

namespace curvefs::cli {

void PrintJson(const Json& document) {
  Print("{}\n", document.dump(2, ' ', false, Json::error_handler_t::replace));
}

void PrintResult(bool json, const Json& document, std::string_view text) {
  if (json) return PrintJson(document);
  Print("{}\n", text);
}

void PrintWarning(const std::string& text) {
  std::fprintf(stderr, "warning: %s\n", text.c_str());
}

std::string CountOf(uint64_t count, std::string_view singular, std::string_view plural) {
  if (count != 1 && !plural.empty()) return fmt::format("{} {}", count, plural);
  return fmt::format("{} {}{}", count, singular, count == 1 ? "" : "s");
}

std::string RoundedMilliseconds(uint64_t ms) {
  const uint64_t seconds = ms / 1000;
  if (seconds == 0) return fmt::format("{}ms", ms);
  if (seconds < 120) return fmt::format("{}s", seconds);
  if (seconds < 2 * 3600) return fmt::format("{}m", seconds / 60);
  return fmt::format("{}h", seconds / 3600);
}

ProgressLine::ProgressLine() : terminal_(::isatty(STDERR_FILENO) != 0) {}

void ProgressLine::Show(std::string_view text) {
  if (!IsUpdateDue()) return;
  next_update_ = Clock::System().Steady() + std::chrono::milliseconds(200);
  shown_ = true;
  std::fputs(fmt::format("\r\033[K{}", text).c_str(), stderr);
}

void ProgressLine::ShowCount(uint64_t done, uint64_t total, std::string_view what) {
  if (!IsUpdateDue()) return;
  Show(total > 0 ? fmt::format("{} of {} {}", done, total, what) : fmt::format("{} {}", done, what));
}

void ProgressLine::Clear() {
  if (std::exchange(shown_, false)) std::fputs("\r\033[K", stderr);
}

}  // namespace curvefs::cli
