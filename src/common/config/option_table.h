// Building blocks for the option tables, and the functions that apply them. Internal to this directory.
#pragma once

#include <cstdint>
#include <initializer_list>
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

// The option --insecure, which the MDS and the metaserver share.
Option Insecure(Option::Member member);

struct Group {
  std::string_view heading;
  std::vector<Option> options;
};
// Concatenates the groups and sets Option::group.
std::vector<Option> Table(std::initializer_list<Group> groups);

}  // namespace row

// Returns null if `table` has no such option. Underscores in `name` match dashes.
const Option* FindOption(std::span<const Option> table, std::string_view name);
// Returns "; did you mean 'NAME'?" if `table` has an option with a similar name, or else an empty string.
std::string SuggestOption(std::span<const Option> table, std::string_view name);

// The templates below are instantiated in option_table.cc for the three configuration structs. The options
// must belong to the table of `Config`.

// Returns the current value of an option as a user would write it.
template <typename Config>
std::string FormatValue(const Config& config, const Option& option);

// Parses `text`, sets the option and adds it to `config->given`. Error messages start with the option's name.
template <typename Config>
Status SetOption(Config* config, const Option& option, std::string_view text);

// Sets each option whose environment variable is not empty.
template <typename Config>
Status ApplyEnvironment(Config* config, std::span<const Option> table, const GetEnv& getenv);

// Implements MakeMetaserverConfig and MakeMdsConfig.
template <typename Config>
Result<Config> LoadServerConfig(std::span<const Option> table, const GetEnv& getenv,
                                const OptionValues& flags);

// Returns the section of the reference page that lists the standard options of mount(8).
std::string StandardMountOptionsMarkdown();

}  // namespace curvefs::config
