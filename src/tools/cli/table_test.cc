#include "tools/cli/table.h"

#include <gtest/gtest.h>

namespace curvefs::cli {
namespace {

TEST(Table, AlignsColumnsToWidestCell) {
  Table table({{"ID", Table::kRight}, {"NAME"}, {"STATE"}});
  table.AddRow(7, "scratch", "ready");
  table.AddRow(1234, "a", "");
  EXPECT_EQ(table.ToString(),
            "  ID  NAME     STATE\n"
            "   7  scratch  ready\n"
            "1234  a\n");
}

TEST(Table, PrintsHeadingsWhenThereAreNoRows) {
  EXPECT_EQ(Table({{"ID", Table::kRight}, {"NAME"}}).ToString(), "ID  NAME\n");
}

TEST(Table, PropertiesAreIndentedAndHaveNoHeadings) {
  Table table = Table::Properties(2);
  table.AddRow("name", "home");
  table.AddRow("capacity", 10);
  EXPECT_EQ(table.ToString(), "  name      home\n  capacity  10\n");
}

TEST(Table, MeasuresCodePointsInsteadOfBytes) {
  Table table = Table::Properties();
  table.AddRow("äö", 1);
  table.AddRow("abc", 2);
  EXPECT_EQ(table.ToString(), "äö   1\nabc  2\n");
}

}  // namespace
}  // namespace curvefs::cli
