#include "common/config/text.h"

#include <algorithm>
#include <cstdint>

#include "common/base/format.h"

namespace curvefs::config {
namespace {

// The optimal string alignment distance: insertions, deletions, substitutions and swaps of adjacent
// characters each count as one edit.
size_t EditDistance(std::string_view a, std::string_view b) {
  std::vector<std::vector<size_t>> d(a.size() + 1, std::vector<size_t>(b.size() + 1));
  for (size_t i = 0; i <= a.size(); ++i) {
    for (size_t j = 0; j <= b.size(); ++j) {
      if (i == 0 || j == 0) {
        d[i][j] = i + j;
        continue;
      }
      d[i][j] = std::min({d[i - 1][j] + 1, d[i][j - 1] + 1, d[i - 1][j - 1] + (a[i - 1] != b[j - 1])});
      if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
        d[i][j] = std::min(d[i][j], d[i - 2][j - 2] + 1);
    }
  }
  return d[a.size()][b.size()];
}

std::string_view WithoutLeadingDashes(std::string_view word) {
  return word.substr(std::min(word.find_first_not_of('-'), word.size()));
}

}  // namespace

size_t DisplayWidth(std::string_view text) {
  return static_cast<size_t>(std::ranges::count_if(text, [](char c) { return (c & 0xc0) != 0x80; }));
}

std::string WrapText(std::string_view text, std::string_view prefix, size_t indent) {
  std::string wrapped;
  std::string line(prefix);
  bool has_words = false;
  const auto end_line = [&] {
    line.erase(line.find_last_not_of(' ') + 1);
    wrapped += line + "\n";
    line.assign(indent, ' ');
    has_words = false;
  };
  while (!text.empty()) {
    const size_t end = std::min(text.find_first_of(" \n"), text.size());
    if (const std::string_view word = text.substr(0, end); !word.empty()) {
      if (has_words && DisplayWidth(line) + 1 + DisplayWidth(word) > kHelpWidth) end_line();
      if (has_words) line += ' ';
      line += word;
      has_words = true;
    }
    if (end < text.size() && text[end] == '\n') end_line();
    text.remove_prefix(std::min(end + 1, text.size()));
  }
  if (has_words || wrapped.empty()) end_line();
  return wrapped;
}

std::string JoinAlternatives(const std::vector<std::string>& words) {
  std::string text;
  for (size_t i = 0; i < words.size(); ++i) {
    if (i > 0) text += i + 1 == words.size() ? " or " : ", ";
    text += words[i];
  }
  return text;
}

std::string DidYouMean(std::string_view word, const std::vector<std::string>& candidates) {
  const std::string_view typed = WithoutLeadingDashes(word);
  const size_t max_edits = typed.size() < 2 ? 0 : typed.size() <= 4 ? 1 : 2;
  const std::string* best = nullptr;
  size_t best_edits = SIZE_MAX;
  for (const std::string& candidate : candidates) {
    const std::string_view name = WithoutLeadingDashes(candidate);
    const size_t edits = EditDistance(typed, name);
    const bool similar = edits <= max_edits || (typed.size() >= 3 && name.starts_with(typed));
    if (similar && edits < best_edits) {
      best = &candidate;
      best_edits = edits;
    }
  }
  return best == nullptr ? std::string() : fmt::format("; did you mean '{}'?", *best);
}

}  // namespace curvefs::config
