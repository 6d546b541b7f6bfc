// Text helpers for help pages and usage errors.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

namespace curvefs::config {

// The maximum width of help text, in columns.
inline constexpr size_t kHelpWidth = 100;

// Returns the number of code points in UTF-8 text, as an approximation of its width on a terminal.
size_t DisplayWidth(std::string_view text);

// Wraps `text` at spaces so that lines fit in kHelpWidth. The first line starts with `prefix`, and the others
// with `indent` spaces. Newlines in `text` are preserved. The result ends with a newline.
std::string WrapText(std::string_view text, std::string_view prefix = "", size_t indent = 0);

// Returns "a", "a or b", "a, b or c", and so on.
std::string JoinAlternatives(const std::vector<std::string>& words);

// Returns "; did you mean 'X'?", where X is the candidate that `word` most likely misspells or abbreviates.
// Returns an empty string if no candidate is similar.
std::string DidYouMean(std::string_view word, const std::vector<std::string>& candidates);

}  // namespace curvefs::config
