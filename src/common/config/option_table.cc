#include "common/config/option_table.h"

#include <absl/strings/ascii.h>
#include <absl/strings/str_replace.h>
#include <absl/strings/str_split.h>

#include <algorithm>
#include <charconv>

#include "common/base/format.h"
#include "common/config/text.h"
#include "common/config/values.h"

namespace curvefs::config {
namespace {

std::string WithDashes(std::string_view name) {
  return absl::StrReplaceAll(std::string(name), {{"_", "-"}});
}

std::vector<std::string> ChoicesOf(const Option& option) {
  return absl::StrSplit(std::string(option.choices), '|');
}

// `number` has the unit of Option::min.
std::string FormatNumber(OptionKind kind, uint64_t number) {
  if (kind == OptionKind::kSize) return FormatSize(number);
  if (kind == OptionKind::kRatio) return fmt::format("{}", static_cast<double>(number) / 1000);
  if (kind == OptionKind::kDuration) return FormatExactDuration(std::chrono::milliseconds(number));
  return std::to_string(number);
}

// Returns thousandths.
Result<uint64_t> ParseRatio(std::string_view text) {
  double value = 0;
  auto [end, error] =
      std::from_chars(text.data(), text.data() + text.size(), value, std::chars_format::fixed);
  if (error != std::errc() || end != text.data() + text.size() || !(value >= 0 && value <= 1))
    return Fail(Code::kInvalid, fmt::format("'{}' is not a fraction between 0 and 1, such as 0.1", text));
  return static_cast<uint64_t>(value * 1000 + 0.5);
}

Status ParseInto(Config* config, const Option& option, std::string_view text) {
  const Status out_of_range(Code::kInvalid, fmt::format("'{}' is out of range", text));
  switch (option.kind) {
    case OptionKind::kSwitch: {
      ASSIGN_OR_RETURN(config->*std::get<bool Config::*>(option.member.pointer), ParseBool(text));
      return {};
    }
    case OptionKind::kSize:
    case OptionKind::kRatio:
    case OptionKind::kCount: {
      ASSIGN_OR_RETURN(uint64_t value, option.kind == OptionKind::kSize    ? ParseSize(text)
                                       : option.kind == OptionKind::kRatio ? ParseRatio(text)
                                                                           : ParseCount(text));
      if (value < option.min || value > option.max) return out_of_range;
      config->*std::get<uint64_t Config::*>(option.member.pointer) = value;
      return {};
    }
    case OptionKind::kDuration: {
      ASSIGN_OR_RETURN(Duration value, ParseDuration(text));
      if (value < std::chrono::milliseconds(option.min) || value > std::chrono::milliseconds(option.max))
        return out_of_range;
      config->*std::get<Duration Config::*>(option.member.pointer) = value;
      return {};
    }
    case OptionKind::kChoice:
      if (std::ranges::count(ChoicesOf(option), text) == 0)
        return {Code::kInvalid, fmt::format("'{}' is not a valid value", text)};
      [[fallthrough]];
    case OptionKind::kText:
      config->*std::get<std::string Config::*>(option.member.pointer) = text;
      return {};
  }
  return Code::kInvalid;
}

}  // namespace

namespace row {

Option Switch(std::string_view name, Option::Member member, std::string_view help) {
  return {name, OptionKind::kSwitch, member, 0, 0, "", "BOOL", help};
}
Option Size(std::string_view name, Option::Member member, uint64_t min, uint64_t max, std::string_view help) {
  return {name, OptionKind::kSize, member, min, max, "", "SIZE", help};
}
Option Count(std::string_view name, Option::Member member, uint64_t min, uint64_t max,
             std::string_view help) {
  return {name, OptionKind::kCount, member, min, max, "", "N", help};
}
Option Ratio(std::string_view name, Option::Member member, uint64_t min, uint64_t max,
             std::string_view help) {
  return {name, OptionKind::kRatio, member, min, max, "", "RATIO", help};
}
Option Time(std::string_view name, Option::Member member, uint64_t min, uint64_t max, std::string_view help) {
  return {name, OptionKind::kDuration, member, min, max, "", "TIME", help};
}
Option Choice(std::string_view name, Option::Member member, std::string_view choices, std::string_view help) {
  return {name, OptionKind::kChoice, member, 0, 0, choices, "VALUE", help};
}
Option Text(std::string_view name, Option::Member member, std::string_view value_name,
            std::string_view help) {
  return {name, OptionKind::kText, member, 0, 0, "", value_name, help};
}

Option Basic(Option option) {
  option.basic = true;
  return option;
}

std::vector<Option> Table(const Config& defaults, const std::vector<Group>& groups) {
  std::vector<Option> table;
  for (const Group& group : groups) {
    for (const Option& option : group.options) table.emplace_back(option).group = group.heading;
  }
  for (Option& option : table) option.default_value = FormatValue(defaults, option);
  return table;
}

}  // namespace row

const Option* FindOption(std::span<const Option> table, std::string_view name) {
  const auto found = std::ranges::find(table, WithDashes(name), &Option::name);
  return found == table.end() ? nullptr : &*found;
}

std::string SuggestOption(std::span<const Option> table, std::string_view name) {
  std::vector<std::string> names;
  for (const Option& option : table) {
    if (!option.hidden()) names.emplace_back(option.name);
  }
  return DidYouMean(WithDashes(name), names);
}

std::string FormatValue(const Config& config, const Option& option) {
  const auto* member = &option.member.pointer;
  if (const auto* flag = std::get_if<bool Config::*>(member)) return config.**flag ? "true" : "false";
  if (const auto* time = std::get_if<Duration Config::*>(member)) return FormatExactDuration(config.**time);
  if (const auto* text = std::get_if<std::string Config::*>(member)) return config.**text;
  return FormatNumber(option.kind, config.*std::get<uint64_t Config::*>(*member));
}

Status SetOption(Config* config, const Option& option, std::string_view text) {
  if (const Status s = ParseInto(config, option, text); !s.ok())
    return {Code::kInvalid, fmt::format("{}: {} (valid: {})", option.name, s.message(), option.Values())};
  config->given.insert(std::string(option.name));
  config->from_environment.erase(std::string(option.name));
  return {};
}

Status ApplyEnvironment(Config* config, std::span<const Option> table, const GetEnv& getenv) {
  for (const Option& option : table) {
    const std::string variable = option.Environment();
    const char* text = getenv(variable.c_str());
    if (text == nullptr || *text == '\0') continue;
    if (const Status s = SetOption(config, option, text); !s.ok())
      return {s.code(), fmt::format("environment variable {}: {}", variable, s.message())};
    config->from_environment.insert(std::string(option.name));
  }
  return {};
}

Status ApplyFlags(Config* config, std::span<const Option> table, const OptionValues& flags) {
  for (const auto& [name, text] : flags) {
    const Option* option = FindOption(table, name);
    CURVEFS_CHECK(option != nullptr);
    if (const Status s = SetOption(config, *option, text); !s.ok()) return {s.code(), "--" + s.message()};
  }
  return {};
}

std::string Option::Environment() const {
  return "CURVEFS_" + absl::AsciiStrToUpper(absl::StrReplaceAll(std::string(name), {{"-", "_"}}));
}

std::string Option::Values() const {
  if (kind == OptionKind::kSwitch) return "true or false";
  if (kind == OptionKind::kChoice) return JoinAlternatives(ChoicesOf(*this));
  if (kind == OptionKind::kText) return "text";
  return fmt::format("{} to {}", FormatNumber(kind, min), FormatNumber(kind, max));
}

}  // namespace curvefs::config
