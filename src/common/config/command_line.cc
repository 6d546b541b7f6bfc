#include "common/config/command_line.h"

#include <CLI/CLI.hpp>
#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <list>

#include "common/base/format.h"
#include "common/config/exit_code.h"
#include "common/config/text.h"
#include "common/config/values.h"

namespace curvefs::config {
namespace {

using Request = ParsedCommandLine::Request;

// Receives the text that CLI11 finds for one argument.
struct RawArgument {
  Argument* argument = nullptr;
  CLI::Option* option = nullptr;
  bool flag = false;
  std::string value;
  std::vector<std::string> values;
};

void RegisterArgument(CLI::App& app, RawArgument* raw) {
  const Argument& argument = *raw->argument;
  // CLI11 2.4 rejects names such as "[SOURCE] MNT".
  const std::string names = argument.kind == Argument::Kind::kPositional
                                ? fmt::format("argument{}", app.get_options().size())
                                : argument.names;
  if (argument.kind == Argument::Kind::kFlag) {
    raw->option = app.add_flag(names, raw->flag);
  } else if (argument.max_values == 1) {
    raw->option = app.add_option(names, raw->value);
    // Only a switch can omit its value.
    if (argument.min_values == 0) raw->option->expected(0, 1)->default_str("true");
  } else {
    raw->option = app.add_option(names, raw->values);
    if (argument.kind == Argument::Kind::kPositional) return;
    if (argument.repeated) {
      raw->option->allow_extra_args(false);
    } else {
      raw->option->expected(static_cast<int>(argument.min_values), static_cast<int>(argument.max_values));
    }
  }
}

Status UnexpectedWord(Command& command, const std::string& word) {
  if (word.size() < 2 || word[0] != '-')
    return {Code::kInvalid, fmt::format("unexpected argument '{}'", word)};
  std::vector<std::string> names = {"--help"};
  if (command.HasAdvancedOptions()) names.emplace_back("--help-all");
  if (!command.version().empty()) names.emplace_back("--version");
  for (const Argument& argument : command.arguments()) {
    if (argument.kind != Argument::Kind::kPositional && !argument.hidden) names.push_back(argument.name());
  }
  const std::string option = word.substr(0, word.find('='));
  return {Code::kInvalid, fmt::format("unknown option '{}'{}", option, DidYouMean(option, names))};
}

Status StoreValue(const Argument& argument, const std::string& text) {
  if (!argument.choices.empty() && std::ranges::count(argument.choices, text) == 0) {
    return {Code::kInvalid, fmt::format("'{}' is not {}{}", text, JoinAlternatives(argument.choices),
                                        DidYouMean(text, argument.choices))};
  }
  if (argument.range) {
    const auto [min, max] = *argument.range;
    ASSIGN_OR_RETURN(const uint64_t value, ParseCount(text));
    if (value < min) return {Code::kInvalid, fmt::format("{} is less than the minimum of {}", value, min)};
    if (value > max) return {Code::kInvalid, fmt::format("{} is more than the maximum of {}", value, max)};
  }
  return argument.sink.Store(text);
}

Status StoreArgument(Command& command, const RawArgument& raw) {
  const Argument& argument = *raw.argument;
  const auto is_given = [&](const std::string& name) {
    return std::ranges::any_of(command.arguments(),
                               [&](const Argument& other) { return other.given && other.name() == name; });
  };
  std::vector<std::string> values = raw.values;
  if (argument.given) {
    if (!argument.needs.empty() && !is_given(argument.needs))
      return {Code::kInvalid, fmt::format("{} requires {}", argument.name(), argument.needs)};
    if (!argument.excludes.empty() && is_given(argument.excludes))
      return {Code::kInvalid, fmt::format("{} cannot be used with {}", argument.name(), argument.excludes)};
    if (argument.kind == Argument::Kind::kFlag) return raw.flag ? argument.sink.Store("true") : Status();
    if (argument.max_values == 1) values = {raw.value};
    if (values.size() > argument.max_values) return UnexpectedWord(command, values[argument.max_values]);
  } else if (argument.required) {
    return {Code::kInvalid, fmt::format("{} is required", argument.name())};
  } else if (!argument.variable.empty()) {
    if (const char* text = std::getenv(argument.variable.c_str()); text != nullptr && *text != '\0')
      values = {text};
  }
  for (const std::string& text : values) {
    if (const Status s = StoreValue(argument, text); !s.ok())
      return {Code::kInvalid, fmt::format("{}: {}", argument.name(), s.message())};
  }
  return {};
}

// Parses the words that follow the name of `command`. CLI11 only assigns the words to arguments; values and
// constraints are checked here, for uniform messages.
Result<Request> ParseArguments(Command& command, std::vector<std::string> words) {
  CLI::App app;
  app.allow_extras();
  bool version = false, help_all = false;
  if (command.HasAdvancedOptions()) app.add_flag("--help-all", help_all);
  if (!command.version().empty()) app.add_flag("--version", version);
  std::list<RawArgument> raw_arguments;
  for (Argument& argument : command.arguments())
    RegisterArgument(app, &raw_arguments.emplace_back(RawArgument{.argument = &argument}));

  Status syntax_error;
  try {
    std::ranges::reverse(words);  // CLI11 consumes the vector from the back.
    app.parse(words);
  } catch (const CLI::CallForHelp&) {
    return Request::kHelp;
  } catch (const CLI::ParseError& e) {
    syntax_error = {Code::kInvalid, e.what()};
  }
  // An unknown option is reported first, because its value tends to cause further errors.
  std::vector<std::string> unexpected = app.remaining();
  std::erase(unexpected, "--");
  const auto option =
      std::ranges::find_if(unexpected, [](const auto& word) { return word.starts_with('-'); });
  if (option != unexpected.end()) return Fail(UnexpectedWord(command, *option));
  RETURN_IF_ERROR(syntax_error);
  if (!unexpected.empty()) return Fail(UnexpectedWord(command, unexpected.front()));
  if (help_all) return Request::kHelpAll;
  if (version) return Request::kVersion;
  if (!command.commands().empty()) return Request::kMissingCommand;

  for (const RawArgument& raw : raw_arguments) raw.argument->given = raw.option->count() > 0;
  for (const RawArgument& raw : raw_arguments) RETURN_IF_ERROR(StoreArgument(command, raw));
  return Request::kRun;
}

Result<Command*> FindSubcommand(Command& parent, const std::string& name) {
  std::vector<std::string> names;
  for (Command& command : parent.commands()) {
    if (command.name() == name) return &command;
    names.push_back(command.name());
  }
  if (!names.empty()) names.emplace_back("help");
  return Fail(Code::kInvalid, fmt::format("unknown command '{}'{}", name, DidYouMean(name, names)));
}

}  // namespace

ParsedCommandLine ParseCommandLine(Command& root, std::vector<std::string> words) {
  ParsedCommandLine parsed{.command = &root};
  bool help = false;
  while (!words.empty() && !words.front().starts_with('-') && (help || !parsed.command->commands().empty())) {
    if (words.front() == "help") {
      help = true;
    } else if (const auto found = FindSubcommand(*parsed.command, words.front())) {
      parsed.command = *found;
    } else if (!help && !parsed.command->default_command().empty() &&
               (words.size() > 1 || words.front().contains('/'))) {
      break;
    } else {
      parsed.error = found.error();
      return parsed;
    }
    words.erase(words.begin());
  }
  if (!help && !words.empty() && !words.front().starts_with("--help") && words.front() != "-h")
    parsed.command =
        FindSubcommand(*parsed.command, parsed.command->default_command()).value_or(parsed.command);
  if (help) {
    parsed.request = Request::kHelp;
  } else if (parsed.command->forwarder()) {
    parsed.request = Request::kForward;
    parsed.forwarded = std::move(words);
  } else if (const auto request = ParseArguments(*parsed.command, std::move(words))) {
    parsed.request = *request;
  } else {
    parsed.error = request.error();
  }
  return parsed;
}

int RunCommandLine(Command& root, int argc, char** argv) {
  ParsedCommandLine parsed =
      ParseCommandLine(root, std::vector<std::string>(argv + std::min(argc, 1), argv + argc));
  const Command& command = *parsed.command;
  if (!parsed.error.ok()) {
    const std::string message =
        fmt::format("{}\nRun '{} --help' for usage.", parsed.error.message(), command.full_name());
    return ReportError(command.path(), {Code::kInvalid, message}, kExitUsage);
  }
  switch (parsed.request) {
    case Request::kHelp:
    case Request::kHelpAll:
      std::fputs(command.Help(parsed.request == Request::kHelpAll).c_str(), stdout);
      return kExitOk;
    case Request::kVersion:
      std::printf("curvefs %s\n", command.version().c_str());
      return kExitOk;
    case Request::kMissingCommand:
      std::fputs(command.Help().c_str(), stderr);
      return kExitUsage;
    case Request::kForward:
      return command.forwarder()(std::move(parsed.forwarded));
    case Request::kRun:
      break;
  }
  const Result<int> exit_code = command.action()();
  return exit_code ? *exit_code : ReportStatus(command.path(), exit_code.error());
}

}  // namespace curvefs::config
