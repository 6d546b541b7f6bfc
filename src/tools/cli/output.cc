#include "tools/cli/output.h"

#include <sys/ioctl.h>
#include <unistd.h>

#include <cmath>

#include "common/config/values.h"

namespace curvefs::cli {

void PrintJson(const Json& document) {
  Print("{}\n", document.dump(2, ' ', false, Json::error_handler_t::replace));
}

void PrintJsonLine(const Json& document) {
  Print("{}\n", document.dump(-1, ' ', false, Json::error_handler_t::replace));
}

void PrintScreen(std::string_view text) {
  ::isatty(STDOUT_FILENO) == 1 ? Print("\033[H\033[J{}", text) : Print("{}\n", text);
}

void PrintResult(bool json, const Json& document, std::string_view text) {
  if (json) return PrintJson(document);
  Print("{}{}", text, text.ends_with('\n') ? "" : "\n");
}

void PrintWarning(const std::string& text) {
  // A progress line may be showing.
  std::fprintf(stderr, "%swarning: %s\n", ::isatty(STDERR_FILENO) == 1 ? "\r\033[K" : "", text.c_str());
}

std::string RoundedRate(double per_second) {
  return fmt::format("{:.{}f}", per_second, per_second > 0 && per_second < 0.95 ? 1 : 0);
}

std::string ByteRate(double bytes_per_second) {
  return config::RoundedSize(static_cast<uint64_t>(bytes_per_second)) + "/s";
}

ProgressLine::ProgressLine(std::string activity)
    : terminal_(::isatty(STDERR_FILENO) == 1), activity_(std::move(activity)), thread_([this] { Run(); }) {}

ProgressLine::~ProgressLine() {
  {
    const MutexLock lock(mu_);
    stop_ = true;
    stopping_.NotifyOne();
  }
  thread_.join();
  Clear();
}

void ProgressLine::SetActivity(std::string activity) {
  const MutexLock lock(mu_);
  activity_ = std::move(activity);
  unit_.clear();
}

void ProgressLine::ShowCount(uint64_t done, uint64_t total, std::string_view unit) {
  const MutexLock lock(mu_);
  if (unit_ != unit || done < done_) {
    unit_ = unit;
    first_done_ = done;
    counting_since_ = Clock::System().Steady();
  }
  done_ = done;
  total_ = total;
}

void ProgressLine::Clear() {
  const MutexLock lock(mu_);
  if (std::exchange(shown_, false)) std::fputs("\r\033[K", stderr);
}

std::string ProgressLine::Text(SteadyTime now) const {
  const auto time_text = [](double seconds) {
    return FormatDuration(std::chrono::duration<double>(std::ceil(seconds)));
  };
  const std::string elapsed = time_text(std::chrono::duration<double>(now - began_).count()) + " elapsed";
  if (unit_.empty()) return fmt::format("{}, {}", activity_, elapsed);
  const bool bytes = unit_ == "bytes";
  const auto amount = [&](uint64_t n) { return bytes ? config::RoundedSize(n) : std::to_string(n); };
  const double rate = static_cast<double>(done_ - first_done_) /
                      std::max(std::chrono::duration<double>(now - counting_since_).count(), 1e-3);
  std::string text = fmt::format("{}: {}", activity_, amount(done_));
  if (total_ > 0) text += " of " + amount(total_);
  if (!bytes) text += " " + unit_;
  if (total_ > 0) text += fmt::format(" ({}%)", std::min(done_, total_) * 100 / total_);
  if (rate > 0) text += ", " + (bytes ? ByteRate(rate) : RoundedRate(rate) + "/s");
  const bool predictable = rate > 0 && total_ > done_;
  return text + ", " +
         (predictable ? time_text(static_cast<double>(total_ - done_) / rate) + " left" : elapsed);
}

void ProgressLine::Run() {
  const Duration pause = terminal_ ? std::chrono::milliseconds(250) : std::chrono::seconds(30);
  const MutexLock lock(mu_);
  for (SteadyTime next = began_ + std::max<Duration>(pause, std::chrono::milliseconds(500));;
       next = Clock::System().Steady() + pause) {
    while (!stop_ && stopping_.WaitUntil(mu_, next)) {
    }
    if (stop_) return;
    std::string text = Text(Clock::System().Steady());
    // A line that wraps cannot be rewritten.
    if (winsize size{}; terminal_ && ::ioctl(STDERR_FILENO, TIOCGWINSZ, &size) == 0 && size.ws_col > 1)
      text = text.substr(0, size.ws_col - 1u);
    std::fputs((terminal_ ? "\r\033[K" + text : text + "\n").c_str(), stderr);
    shown_ = terminal_;
  }
}

}  // namespace curvefs::cli
