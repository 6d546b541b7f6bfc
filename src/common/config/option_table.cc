#include "common/config/option_table.h"

#include <algorithm>
#include <cctype>
#include <charconv>
#include <type_traits>

#include "common/base/format.h"
#include "common/config/config_file.h"
#include "common/config/text.h"
#include "common/config/values.h"
#include "common/net/hello.h"

namespace curvefs::config {
namespace {

std::string WithDashes(std::string_view name) {
  std::string dashed(name);
  std::ranges::replace(dashed, '_', '-');
  return dashed;
}

std::vector<std::string> ChoicesOf(const Option& option) {
  std::string list(option.choices);
  std::ranges::replace(list, '|', ',');
  return SplitList(list);
}

std::string FormatRatio(uint64_t thousandths) {
  return fmt::format("{}", static_cast<double>(thousandths) / 1000);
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

template <typename Config>
Status ParseInto(Config* config, const Option& option, std::string_view text) {
  const Status out_of_range(Code::kInvalid, fmt::format("'{}' is out of range", text));
  switch (option.kind) {
    case OptionKind::kSwitch: {
      ASSIGN_OR_RETURN(config->*std::get<bool Config::*>(option.member), ParseBool(text));
      return {};
    }
    case OptionKind::kSize:
    case OptionKind::kRatio:
    case OptionKind::kCount: {
      ASSIGN_OR_RETURN(uint64_t value, option.kind == OptionKind::kSize    ? ParseSize(text)
                                       : option.kind == OptionKind::kRatio ? ParseRatio(text)
                                                                           : ParseCount(text));
      if (value < option.min || value > option.max) return out_of_range;
      config->*std::get<uint64_t Config::*>(option.member) = value;
      return {};
    }
    case OptionKind::kDuration: {
      ASSIGN_OR_RETURN(Duration value, ParseDuration(text));
      if (value < std::chrono::milliseconds(option.min) || value > std::chrono::milliseconds(option.max))
        return out_of_range;
      config->*std::get<Duration Config::*>(option.member) = value;
      return {};
    }
    case OptionKind::kChoice:
      if (std::ranges::count(ChoicesOf(option), text) == 0)
        return {Code::kInvalid, fmt::format("'{}' is not a valid value", text)};
      [[fallthrough]];
    case OptionKind::kText:
      config->*std::get<std::string Config::*>(option.member) = text;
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

Option Insecure(Option::Member member) {
  return Switch("insecure", member,
                "Allow listening without TLS on an address other than loopback. Every host that can reach "
                "the server can then administer the cluster, and read, change or delete all metadata.");
}

std::vector<Option> Table(std::initializer_list<Group> groups) {
  std::vector<Option> table;
  for (const Group& group : groups) {
    for (const Option& option : group.options) table.emplace_back(option).group = group.heading;
  }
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

template <typename Config>
std::string FormatValue(const Config& config, const Option& option) {
  return std::visit(
      [&]<typename T, typename Owner>(T Owner::* member) -> std::string {
        const T* field = nullptr;
        if constexpr (std::is_same_v<Owner, Config>) field = &(config.*member);
        CURVEFS_CHECK(field != nullptr);
        const T& value = *field;
        if constexpr (std::is_same_v<T, bool>) {
          return value ? "true" : "false";
        } else if constexpr (std::is_same_v<T, uint64_t>) {
          return option.kind == OptionKind::kSize    ? FormatSize(value)
                 : option.kind == OptionKind::kRatio ? FormatRatio(value)
                                                     : std::to_string(value);
        } else if constexpr (std::is_same_v<T, Duration>) {
          return FormatExactDuration(value);
        } else {
          return value;
        }
      },
      option.member);
}

template <typename Config>
Status SetOption(Config* config, const Option& option, std::string_view text) {
  if (const Status s = ParseInto(config, option, text); !s.ok())
    return {Code::kInvalid, fmt::format("{}: {} (valid: {})", option.name, s.message(), option.Values())};
  config->given.insert(std::string(option.name));
  config->from_environment.erase(std::string(option.name));
  return {};
}

template <typename Config>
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

template <typename Config>
Result<Config> LoadServerConfig(std::span<const Option> table, const GetEnv& getenv,
                                const OptionValues& flags) {
  constexpr std::string_view kConfigFlag = "config";
  Config config;
  for (const auto& [flag, path] : flags) {
    if (flag != kConfigFlag) continue;
    ASSIGN_OR_RETURN(const OptionValues values, ReadConfigFile(path));
    for (const auto& [name, text] : values) {
      const Option* option = FindOption(table, name);
      if (option == nullptr) {
        const std::string suggestion = SuggestOption(table, name);
        return Fail(Code::kInvalid, fmt::format("{}: unknown option '{}'{}", path, name,
                                                suggestion.empty() ? "; see --help" : suggestion));
      }
      if (const Status s = SetOption(&config, *option, text); !s.ok())
        return Fail(s.code(), fmt::format("{}: {}", path, s.message()));
    }
  }
  RETURN_IF_ERROR(ApplyEnvironment(&config, table, getenv));
  for (const auto& [name, text] : flags) {
    if (name == kConfigFlag) continue;
    const Option* option = FindOption(table, name);
    CURVEFS_CHECK(option != nullptr);
    if (const Status s = SetOption(&config, *option, text); !s.ok())
      return Fail(s.code(), "--" + s.message());
  }
  return config;
}

template std::string FormatValue(const MountConfig&, const Option&);
template Status SetOption(MountConfig*, const Option&, std::string_view);
template Status ApplyEnvironment(MountConfig*, std::span<const Option>, const GetEnv&);
template Result<MetaserverConfig> LoadServerConfig(std::span<const Option>, const GetEnv&,
                                                   const OptionValues&);
template Result<MdsConfig> LoadServerConfig(std::span<const Option>, const GetEnv&, const OptionValues&);

std::string Option::Environment() const {
  std::string variable = "CURVEFS_";
  for (char c : name)
    variable += c == '-' ? '_' : static_cast<char>(std::toupper(static_cast<unsigned char>(c)));
  return variable;
}

std::string Option::Default() const {
  return std::visit([this]<typename T, typename Owner>(T Owner::*) { return FormatValue(Owner(), *this); },
                    member);
}

std::string Option::Values() const {
  switch (kind) {
    case OptionKind::kSwitch:
      return "true or false";
    case OptionKind::kSize:
      return fmt::format("{} to {}", FormatSize(min), FormatSize(max));
    case OptionKind::kRatio:
      return fmt::format("{} to {}", FormatRatio(min), FormatRatio(max));
    case OptionKind::kCount:
      return fmt::format("{} to {}", min, max);
    case OptionKind::kDuration:
      return fmt::format("{} to {}", FormatExactDuration(std::chrono::milliseconds(min)),
                         FormatExactDuration(std::chrono::milliseconds(max)));
    case OptionKind::kChoice:
      return JoinAlternatives(ChoicesOf(*this));
    case OptionKind::kText:
      return "text";
  }
  return {};
}

Result<net::TlsFiles> MetricsTls(std::string_view scheme, const net::TlsFiles& tls) {
  if (scheme == "http") return net::TlsFiles();
  if (!tls.given())
    return Fail(Code::kInvalid, "--metrics-scheme https needs --tls-ca, --tls-cert and --tls-key");
  return tls;
}

Status CheckListenerIsSecure(std::string_view option, std::string_view host, const net::TlsFiles& tls,
                             bool insecure) {
  if (tls.given() || insecure || net::IsLoopbackHost(host)) return {};
  return {Code::kInvalid,
          fmt::format("refusing to listen on '{}' ({}) without authentication, because every host that can "
                      "reach it would control the cluster; set --tls-ca, --tls-cert and --tls-key ('curvefs "
                      "cluster init' creates them), or pass --insecure on a trusted network",
                      host, option)};
}

}  // namespace curvefs::config
