#include "tools/cli/table.h"

#include <algorithm>

#include "common/config/text.h"
#include "common/config/values.h"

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

std::string FieldText(const Json& object, const std::string& name) {
  const Json& value = object.at(name);
  if (value.is_null() || value == "") return "-";
  if (name == "time") return value.get<std::string>().substr(0, 19) + "Z";  // Omits the fraction.
  if (value.is_string()) return value.get<std::string>();
  if (name.ends_with("bytes")) return config::RoundedSize(value.get<uint64_t>());
  if (name.ends_with("_seconds")) return FormatDuration(std::chrono::duration<double>(value.get<double>()));
  if (name.ends_with("bytes_per_second")) return ByteRate(value.get<double>());
  if (name.ends_with("_ratio")) return fmt::format("{:.0f}%", 100 * value.get<double>());
  return value.is_number_float() ? RoundedRate(value.get<double>()) : value.dump();
}

std::string FormatRows(const Json& rows, std::initializer_list<JsonColumn> columns) {
  std::vector<Table::Column> headings;
  for (const JsonColumn& column : columns) {
    const bool numeric =
        column.field != nullptr && !rows.empty() && !rows.front().at(column.field).is_string();
    headings.push_back({column.heading, numeric ? Table::kRight : Table::kLeft});
  }
  Table table(std::move(headings));
  for (const Json& row : rows) {
    std::vector<std::string> cells;
    for (const JsonColumn& column : columns)
      cells.push_back(column.field != nullptr ? FieldText(row, column.field) : column.text(row));
    table.AddCells(std::move(cells));
  }
  return table.ToString();
}

void PrintRows(bool json, const Json& rows, std::initializer_list<JsonColumn> columns) {
  json ? PrintJson(rows) : Print("{}", FormatRows(rows, columns));
}

}  // namespace curvefs::cli
