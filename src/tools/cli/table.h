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

#include "common/base/format.h"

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
    CURVEFS_CHECK(sizeof...(cells) == columns_.size());
    rows_.push_back(std::vector<std::string>{fmt::format("{}", cells)...});
  }

  // Every line ends with a newline and has no trailing spaces.
  std::string ToString() const;
  void Print() const;

 private:
  std::vector<Column> columns_;
  size_t indent_;
  std::vector<std::vector<std::string>> rows_;
};

}  // namespace curvefs::cli
