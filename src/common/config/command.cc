#include "common/config/command.h"

#include <absl/strings/ascii.h>
#include <absl/strings/str_replace.h>
#include <absl/strings/str_split.h>

#include <algorithm>

#include "common/base/format.h"
#include "common/config/exit_code.h"
#include "common/config/text.h"
#include "common/config/values.h"

namespace curvefs::config {
namespace {

// The description of an option never starts to the right of this column. A longer name gets its own line.
constexpr size_t kMaxDescriptionColumn = 32;

template <typename T>
ValueSink::Function StoreParsed(T* variable, Result<uint64_t> (*parse)(std::string_view)) {
  return [=](const std::string& text) -> Status {
    if (text.empty()) return {};
    ASSIGN_OR_RETURN(*variable, parse(text));
    return {};
  };
}

HelpEntry HelpEntryOf(const Argument& argument) {
  HelpEntry entry{argument.section, argument.names, argument.help};
  if (const size_t comma = entry.name.find(','); comma != std::string::npos)
    entry.name.insert(comma + 1, " ");
  if (!argument.value_name.empty()) entry.name += " " + argument.value_name;
  if (!argument.choices.empty())
    entry.text += fmt::format(" Values: {}.", JoinAlternatives(argument.choices));
  if (argument.required && argument.kind == Argument::Kind::kOption) {
    entry.text += " Required.";
  } else if (!argument.required && !argument.sink.initial_value().empty()) {
    entry.text += fmt::format(" Default: {}.", argument.sink.initial_value());
  }
  if (!argument.variable.empty()) entry.text += fmt::format(" [${}]", argument.variable);
  return entry;
}

// Returns the sections in the order in which they first occur in `entries`.
std::vector<std::string> SectionsOf(const std::vector<HelpEntry>& entries) {
  std::vector<std::string> sections;
  for (const HelpEntry& entry : entries) {
    if (std::ranges::count(sections, entry.section) == 0) sections.push_back(entry.section);
  }
  return sections;
}

// Escapes text so that roff prints it literally, with ASCII quotes and hyphens that can be pasted into a
// shell.
std::string Roff(std::string_view text) {
  return "\\&" + absl::StrReplaceAll(std::string(text), {{"\\", "\\e"},
                                                         {"-", "\\-"},
                                                         {"'", "\\(aq"},
                                                         {"~", "\\(ti"},
                                                         {"`", "\\(ga"},
                                                         {"\n", "\n.br\n\\&"}});
}

std::string FormatSections(const std::vector<HelpEntry>& entries) {
  size_t column = 0;
  for (const HelpEntry& entry : entries) {
    if (const size_t end = DisplayWidth(entry.name) + 4; end <= kMaxDescriptionColumn)
      column = std::max(column, end);
  }
  std::string text;
  for (const std::string& section : SectionsOf(entries)) {
    text += fmt::format("\n{}:\n", section);
    for (const HelpEntry& entry : entries) {
      if (entry.section != section) continue;
      std::string prefix = "  " + entry.name;
      if (DisplayWidth(prefix) + 2 > column) text += std::exchange(prefix, "") + "\n";
      prefix.append(column - DisplayWidth(prefix), ' ');
      text += WrapText(entry.text, prefix, column);
    }
  }
  return text;
}

// Breaks a long shell command with backslashes, only in front of an option or an operator.
std::string FormatExample(std::string_view command_line) {
  std::string text, line = "  ";
  for (bool first = true; !command_line.empty(); first = false) {
    const size_t end = std::min({command_line.find(" --", 1), command_line.find(" && ", 1),
                                 command_line.find(" | ", 1), command_line.size()});
    const std::string_view part = command_line.substr(0, end);
    command_line.remove_prefix(end);
    const size_t continuation = command_line.empty() ? 0 : 2;
    if (!first && DisplayWidth(line) + DisplayWidth(part) + continuation > kHelpWidth)
      text += std::exchange(line, "     ") + " \\\n";
    line += part;
  }
  return text + line + "\n";
}

}  // namespace

ValueSink::ValueSink(std::string* text)
    : store_([text](const std::string& value) {
        *text = value;
        return Status();
      }),
      initial_value_(*text) {}

ValueSink::ValueSink(std::optional<std::string>* text)
    : store_([text](const std::string& value) {
        if (!value.empty()) *text = value;
        return Status();
      }) {}

ValueSink::ValueSink(std::vector<std::string>* texts)
    : store_([texts](const std::string& value) {
        texts->push_back(value);
        return Status();
      }) {}

ValueSink::ValueSink(uint32_t* count)
    : store_([count](const std::string& text) -> Status {
        ASSIGN_OR_RETURN(const uint64_t value, ParseCount(text));
        if (value > UINT32_MAX) return {Code::kInvalid, fmt::format("'{}' is too large", text)};
        *count = static_cast<uint32_t>(value);
        return {};
      }),
      initial_value_(*count == 0 ? "" : std::to_string(*count)) {}

ValueSink::ValueSink(uint64_t* count)
    : store_([count](const std::string& text) -> Status {
        ASSIGN_OR_RETURN(*count, ParseCount(text));
        return {};
      }),
      initial_value_(*count == 0 ? "" : std::to_string(*count)) {}

ValueSink::ValueSink(std::optional<uint64_t>* count) : store_(StoreParsed(count, &ParseCount)) {}

ValueSink::ValueSink(Duration* duration)
    : store_([duration](const std::string& text) -> Status {
        ASSIGN_OR_RETURN(*duration, ParseDuration(text));
        return {};
      }),
      initial_value_(*duration == Duration() ? "" : FormatExactDuration(*duration)) {}

ValueSink ValueSink::Size(std::optional<uint64_t>* bytes) {
  return ValueSink(StoreParsed(bytes, &ParseSize));
}

Argument& Argument::Required() {
  required = true;
  return *this;
}

Argument& Argument::Repeated() {
  repeated = true;
  max_values = SIZE_MAX;
  return *this;
}

Argument& Argument::Values(size_t min, size_t max) {
  min_values = min;
  max_values = max;
  return *this;
}

Argument& Argument::OneOf(std::vector<std::string> values) {
  choices = std::move(values);
  return *this;
}

Argument& Argument::InRange(uint64_t min, uint64_t max) {
  range = {min, max};
  return *this;
}

Argument& Argument::OrEnvironment(std::string name) {
  variable = std::move(name);
  return *this;
}

Argument& Argument::Needs(std::string option) {
  needs = std::move(option);
  return *this;
}

Argument& Argument::Excludes(std::string option) {
  excludes = std::move(option);
  return *this;
}

Command& Command::AddCommand(const std::string& name, std::string summary) {
  Command& command = commands_.emplace_back(path_.empty() ? name : path_ + " " + name, std::move(summary));
  command.listed_under_ = section_.empty() ? "Commands" : section_;
  return command;
}

Argument& Command::AddFlag(std::string names, bool* value, std::string help) {
  const ValueSink set([value](const std::string&) {
    *value = true;
    return Status();
  });
  Argument& flag = AddOption(std::move(names), "", set, std::move(help));
  flag.kind = Argument::Kind::kFlag;
  return flag;
}

Argument& Command::AddOption(std::string names, std::string value_name, ValueSink sink, std::string help) {
  return arguments_.emplace_back(Argument{.kind = Argument::Kind::kOption,
                                          .names = std::move(names),
                                          .value_name = std::move(value_name),
                                          .help = std::move(help),
                                          .section = section_.empty() ? "Options" : section_,
                                          .sink = std::move(sink)});
}

Argument& Command::AddPositional(std::string name, ValueSink sink, std::string help) {
  Argument& positional = AddOption(std::move(name), "", std::move(sink), std::move(help));
  positional.kind = Argument::Kind::kPositional;
  positional.section = "Arguments";
  return positional;
}

void Command::AddOptionTable(std::span<const Option> table, bool bare_switches, OptionValues* values) {
  const bool has_basic = std::ranges::any_of(table, &Option::basic);
  for (const Option& option : table) {
    const std::string name(option.name), default_value = option.default_value;
    const bool flag = bare_switches && option.kind == OptionKind::kSwitch;
    std::string help(option.help);
    if (!flag && option.kind != OptionKind::kText) help += fmt::format(" Values: {}.", option.Values());
    if (!flag && !default_value.empty()) help += fmt::format(" Default: {}.", default_value);
    const ValueSink append([values, name](const std::string& text) {
      values->emplace_back(name, text);
      return Status();
    });
    Argument& argument = AddOption("--" + name, flag ? "" : std::string(option.value_name), append, help);
    argument.section = option.group;
    argument.advanced = has_basic && !option.basic;
    argument.hidden = option.hidden();
    if (option.kind == OptionKind::kChoice)
      argument.suggestions = absl::StrSplit(std::string(option.choices), '|');
    if (flag) argument.kind = Argument::Kind::kFlag;
    if (!flag && option.kind == OptionKind::kSwitch) argument.min_values = 0;
  }
}

void Command::AddExample(std::string command_line, std::string comment) {
  examples_.push_back({std::move(command_line), std::move(comment)});
}

void Command::SetAction(std::function<Status()> action) {
  action_ = [action = std::move(action)]() -> Result<int> {
    RETURN_IF_ERROR(action());
    return kExitOk;
  };
}

std::string Command::Usage() const {
  std::string usage = full_name();
  if (!commands_.empty()) return usage + " COMMAND ...";
  bool has_options = false;
  for (const Argument& argument : arguments_) {
    if (argument.kind == Argument::Kind::kPositional) {
      const std::string name = argument.names + (argument.repeated ? "..." : "");
      usage += argument.required ? " " + name : " [" + name + "]";
    } else if (argument.required) {
      usage += fmt::format(" {} {}", argument.name(), argument.value_name);
    } else {
      has_options = true;
    }
  }
  return has_options ? usage + " [OPTIONS]" : usage;
}

bool Command::HasAdvancedOptions() const {
  return std::ranges::any_of(arguments_, &Argument::advanced);
}

std::vector<HelpEntry> Command::HelpEntries(bool all) const {
  std::vector<HelpEntry> entries;
  for (const Command& command : commands_)
    entries.push_back({command.listed_under_, command.name(), command.summary_});
  for (const bool positional : {true, false}) {
    for (const Argument& argument : arguments_) {
      if (argument.hidden || (argument.advanced && !all)) continue;
      if ((argument.kind == Argument::Kind::kPositional) == positional)
        entries.push_back(HelpEntryOf(argument));
    }
  }
  entries.push_back({"Options", "-h, --help", "Print this help."});
  if (HasAdvancedOptions()) entries.push_back({"Options", "--help-all", "Print the help with all options."});
  if (!version_.empty()) entries.push_back({"Options", "--version", "Print the version."});
  return entries;
}

std::string Command::manual_name() const {
  return absl::StrReplaceAll(full_name(), {{" ", "-"}});
}

std::string Command::ManualPage(std::string_view version) const {
  std::string page = fmt::format(".TH {} 1 \"\" \"CurveFS {}\" \"CurveFS Manual\"\n.nh\n.ad l\n",
                                 absl::AsciiStrToUpper(manual_name()), version);
  page += fmt::format(".SH NAME\n{} \\- {}\n.SH SYNOPSIS\n{}\n", manual_name(), summary_, Roff(Usage()));
  if (!description_.empty()) page += fmt::format(".SH DESCRIPTION\n{}\n", Roff(description_));
  const std::vector<HelpEntry> entries = HelpEntries(/*all=*/true);
  for (const std::string& section : SectionsOf(entries)) {
    page += fmt::format(".SH {}\n", Roff(absl::AsciiStrToUpper(section)));
    for (const HelpEntry& entry : entries) {
      if (entry.section == section)
        page += fmt::format(".TP\n\\fB{}\\fR\n{}\n", Roff(entry.name), Roff(entry.text));
    }
  }
  page += ".SH EXAMPLES\n";
  for (const Example& example : examples_) {
    if (!example.comment.empty()) page += fmt::format(".PP\n{}\n", Roff(example.comment));
    page += fmt::format(".IP \"\" 4\n{}\n", Roff(example.command_line));
  }
  page += ".SH SEE ALSO\n";
  if (!path_.empty()) page += ".BR curvefs (1)\n";
  for (const Command& command : commands_) page += fmt::format(".BR {} (1)\n", Roff(command.manual_name()));
  return page;
}

std::string Command::Help(bool all) const {
  std::string text = WrapText(summary_ + ".") + "\n" + WrapText(Usage(), "Usage: ", 9);
  if (!description_.empty()) text += "\n" + WrapText(description_);
  text += FormatSections(HelpEntries(all));

  if (!examples_.empty()) text += "\nExamples:\n";
  for (const Example& example : examples_) {
    if (!example.comment.empty()) text += fmt::format("  # {}\n", example.comment);
    text += FormatExample(example.command_line);
  }
  if (!commands_.empty())
    text += fmt::format("\nRun 'curvefs help {}COMMAND' for details.\n", path_.empty() ? "" : path_ + " ");
  return text;
}

}  // namespace curvefs::config
