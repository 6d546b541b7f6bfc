#include "tools/cli/table.h"

#include <algorithm>

#include "common/config/text.h"
#include "tools/cli/output.h"

namespace curvefs::cli {

std::string Table::ToString() const {
  std::vector<std::string> headings;
  std::vector<size_t> widths;
  for (size_t i = 0; i < columns_.size(); ++i) {
    headings.push_back(columns_[i].heading);
    widths.push_back(config::DisplayWidth(headings[i]));
    for (const auto& row : rows_) widths[i] = std::max(widths[i], config::DisplayWidth(row[i]));
  }
  const auto format_row = [&](const std::vector<std::string>& row) {
    std::string line(indent_, ' ');
    for (size_t i = 0; i < row.size(); ++i) {
      const std::string padding(widths[i] - config::DisplayWidth(row[i]), ' ');
      line += (columns_[i].alignment == kRight ? padding + row[i] : row[i] + padding) + "  ";
    }
    line.erase(line.find_last_not_of(' ') + 1);
    return line + "\n";
  };
  std::string text;
  if (!std::ranges::all_of(headings, [](const std::string& h) { return h.empty(); }))
    text = format_row(headings);
  for (const auto& row : rows_) text += format_row(row);
  return text;
}

void Table::Print() const {
  cli::Print("{}", ToString());
}

}  // namespace curvefs::cli
