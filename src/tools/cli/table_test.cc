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

TEST(Table, FormatsJsonFieldsByTheirUnit) {
  const Json rows = Json::parse(R"([{"name": "a", "used_bytes": 1536, "age_seconds": 0.25},
                                    {"name": "", "used_bytes": null, "age_seconds": 90}])");
  EXPECT_EQ(FormatRows(rows, {{"NAME", "name"}, {"USED", "used_bytes"}, {"AGE", "age_seconds"}}),
            "NAME    USED    AGE\n"
            "a     1.5KiB  250ms\n"
            "-          -   1.5m\n");
}

TEST(Table, MeasuresCodePointsInsteadOfBytes) {
  Table table = Table::Properties();
  table.AddRow("äö", 1);
  table.AddRow("abc", 2);
  EXPECT_EQ(table.ToString(), "äö   1\nabc  2\n");
}

}  // namespace
}  // namespace curvefs::cli
