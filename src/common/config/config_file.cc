#include "common/config/config_file.h"

#include <sstream>

#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/base/toml.h"

namespace curvefs::config {
namespace {

constexpr size_t kMaxConfigFileBytes = 1 << 20;

}  // namespace

Result<OptionValues> ParseConfigFile(std::string_view text, const std::string& path) {
  const toml::parse_result parsed = toml::parse(text);
  if (!parsed) {
    return Fail(Code::kInvalid, fmt::format("{}, line {}: {}", path, parsed.error().source().begin.line,
                                            parsed.error().description()));
  }
  OptionValues values;
  for (const auto& [key, node] : parsed.table()) {
    const std::string name(key.str());
    if (const auto* s = node.as_string()) {
      values.emplace_back(name, s->get());
    } else if (node.is_integer() || node.is_boolean() || node.is_floating_point()) {
      std::ostringstream out;
      node.visit([&out](const auto& n) { out << n; });
      values.emplace_back(name, out.str());
    } else {
      return Fail(Code::kInvalid,
                  fmt::format("{}, line {}: '{}' must be a string, a number or a boolean; write each option "
                              "as NAME = VALUE, without tables or arrays",
                              path, node.source().begin.line, name));
    }
  }
  return values;
}

Result<OptionValues> ReadConfigFile(const std::string& path) {
  auto text = Disk::Posix().ReadWholeFile(path, kMaxConfigFileBytes);
  if (!text) return Fail(Code::kInvalid, fmt::format("cannot read the --config file: {}", text.error()));
  return ParseConfigFile(*text, path);
}

}  // namespace curvefs::config
