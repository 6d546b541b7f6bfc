// Building blocks for the option tables, and the functions that apply them. Internal to this directory.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"
#include "common/config/config.h"

namespace curvefs::config {

// Constructors of table rows. See Option for the units of `min` and `max`.
namespace row {

inline constexpr uint64_t kMiB = uint64_t{1} << 20;
inline constexpr uint64_t kTiB = uint64_t{1} << 40;

Option Switch(std::string_view name, Option::Member member, std::string_view help);
Option Size(std::string_view name, Option::Member member, uint64_t min, uint64_t max, std::string_view help);
Option Count(std::string_view name, Option::Member member, uint64_t min, uint64_t max, std::string_view help);
Option Ratio(std::string_view name, Option::Member member, uint64_t min, uint64_t max, std::string_view help);
Option Time(std::string_view name, Option::Member member, uint64_t min, uint64_t max, std::string_view help);
Option Choice(std::string_view name, Option::Member member, std::string_view choices, std::string_view help);
Option Text(std::string_view name, Option::Member member, std::string_view value_name, std::string_view help);

// Sets Option::basic.
Option Basic(Option option);

struct Group {
  std::string_view heading;
  std::vector<Option> options;
};
// Concatenates the groups and sets Option::group and Option::default_value.
std::vector<Option> Table(const Config& defaults, const std::vector<Group>& groups);

}  // namespace row

// Returns null if `table` has no such option. Underscores in `name` match dashes.
const Option* FindOption(std::span<const Option> table, std::string_view name);
// Returns "; did you mean 'NAME'?" if `table` has an option with a similar name, or else an empty string.
std::string SuggestOption(std::span<const Option> table, std::string_view name);

// In the following functions, the options must be from the table of `config`.

// Returns the current value of an option as a user would write it.
std::string FormatValue(const Config& config, const Option& option);
// Sets each option whose environment variable is not empty.
Status ApplyEnvironment(Config* config, std::span<const Option> table, const GetEnv& getenv);
// Every name in `flags` must be in `table`.
Status ApplyFlags(Config* config, std::span<const Option> table, const OptionValues& flags);

// Returns the section of the reference page that lists the standard options of mount(8).
std::string StandardMountOptionsMarkdown();

}  // namespace curvefs::config
