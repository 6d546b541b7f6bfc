// Prints rows of text in aligned columns.
//
//   Table table({{"ID", Table::kRight}, {"NAME"}});
//   table.AddRow(7, "home");
//   table.Print();
#pragma once

#include <cstddef>
#include <string>
#include <utility>
#include <vector>

#include "tools/cli/output.h"

namespace curvefs::cli {

// Each column is as wide as its widest cell, and columns are separated by two spaces. Cells are never
// truncated.
class Table {
 public:
  enum Alignment { kLeft, kRight };
  struct Column {
    std::string heading;
    Alignment alignment = kLeft;
  };

  // The heading line is omitted if all headings are empty. Every line starts with `indent` spaces.
  explicit Table(std::vector<Column> columns, size_t indent = 0)
      : columns_(std::move(columns)), indent_(indent) {}
  // Returns a table of two columns without headings, for names and values.
  static Table Properties(size_t indent = 0) { return Table(std::vector<Column>(2), indent); }

  // Takes one cell per column, of any type that fmt can format.
  template <typename... Cells>
  void AddRow(const Cells&... cells) {
    AddCells(std::vector<std::string>{fmt::format("{}", cells)...});
  }
  void AddCells(std::vector<std::string> cells) {
    CURVEFS_CHECK(cells.size() == columns_.size());
    rows_.push_back(std::move(cells));
  }

  // Every line ends with a newline and has no trailing spaces.
  std::string ToString() const;
  void Print() const;

 private:
  std::vector<Column> columns_;
  size_t indent_;
  std::vector<std::vector<std::string>> rows_;
};

// Returns the text form of a field of a command's JSON output. The end of the name gives the unit: "bytes",
// "_seconds", "_per_second" or "_ratio". A null or empty value becomes "-". The field must exist.
std::string FieldText(const Json& object, const std::string& name);

// A column that shows a field, or else the result of `text`. Numeric fields are aligned to the right.
struct JsonColumn {
  JsonColumn(const char* title, const char* name) : heading(title), field(name) {}
  JsonColumn(const char* title, std::string (*format)(const Json& row)) : heading(title), text(format) {}

  const char* heading;
  const char* field = nullptr;
  std::string (*text)(const Json& row) = nullptr;
};

// Returns an array of objects as a table.
std::string FormatRows(const Json& rows, std::initializer_list<JsonColumn> columns);
// Prints `rows` as they are if `json` is set, and otherwise as a table.
void PrintRows(bool json, const Json& rows, std::initializer_list<JsonColumn> columns);

}  // namespace curvefs::cli
