// Declares the commands of a program: their options, positional arguments, help text and actions.
//
//   Command& greet = root.AddCommand("greet", "Print a greeting");
//   greet.AddPositional("NAME", &args->name, "Name of the person to greet.").Required();
//   greet.AddFlag("--loud", &args->loud, "Use capital letters.");
//   greet.AddExample("curvefs greet world");
//   greet.SetAction([args] { return Greet(*args); });
//
// common/config/command_line.h parses a command line against these declarations. Not thread-safe.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <list>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "common/config/config.h"

namespace curvefs::config {

// Parses the text of one value and stores it. The variable that it is constructed from must outlive parsing.
class ValueSink {
 public:
  using Function = std::function<Status(const std::string&)>;

  explicit ValueSink(Function store) : store_(std::move(store)) {}
  ValueSink(std::string* text);                 // NOLINT: implicit by design, as are the following.
  ValueSink(std::optional<std::string>* text);  // NOLINT: an empty value leaves it unset.
  ValueSink(std::vector<std::string>* texts);   // NOLINT: appends each value.
  ValueSink(uint32_t* count);                   // NOLINT
  ValueSink(uint64_t* count);                   // NOLINT
  ValueSink(std::optional<uint64_t>* count);    // NOLINT: an empty value leaves it unset.
  ValueSink(Duration* duration);                // NOLINT
  // For a size in bytes, which may have a unit. An empty value leaves it unset.
  static ValueSink Size(std::optional<uint64_t>* bytes);

  Status Store(const std::string& text) const { return store_(text); }
  // The variable's value at the time of construction, if it is neither empty nor zero.
  const std::string& initial_value() const { return initial_value_; }

 private:
  Function store_;
  std::string initial_value_;
};

// An option or a positional argument. The methods that return a reference add a constraint and can be
// chained.
struct Argument {
  enum class Kind { kFlag, kOption, kPositional };

  Argument& Required();
  // Allows any number of values. An option must be repeated for each of them.
  Argument& Repeated();
  // Requires between `min` and `max` values, which follow one another.
  Argument& Values(size_t min, size_t max);
  Argument& OneOf(std::vector<std::string> values);
  // Requires an integer between `min` and `max`, inclusive.
  Argument& InRange(uint64_t min, uint64_t max);
  // Uses the value of an environment variable if the option is absent and the variable is not empty.
  Argument& OrEnvironment(std::string variable);
  // Requires or forbids another option of the same command, which is identified by its long name.
  Argument& Needs(std::string option);
  Argument& Excludes(std::string option);

  // The long name of an option, such as "--quiet", or the name of a positional argument.
  std::string name() const { return names.substr(names.rfind(',') + 1); }

  Kind kind;
  std::string names;       // For example, "-q,--quiet" or "PATH".
  std::string value_name;  // The placeholder for the value of an option.
  std::string help;        // Complete sentences.
  std::string section;     // The heading under which the help lists it.
  ValueSink sink;
  bool required = false, repeated = false;
  size_t min_values = 1, max_values = 1;
  std::vector<std::string> choices;
  std::vector<std::string>
      suggestions;  // For shell completion. Unlike `choices`, the parser does not enforce them.
  std::optional<std::pair<uint64_t, uint64_t>> range;
  std::string variable, needs, excludes;
  bool advanced = false;  // --help omits it, and --help-all lists it.
  bool hidden = false;    // It is accepted, but never listed or suggested.
  bool given = false;     // Set by the parser if the argument is on the command line.
};

// A subcommand or an argument, as the help lists it.
struct HelpEntry {
  std::string section, name, text;
};

// A command either has subcommands or has an action. References to its subcommands and arguments stay valid
// for its lifetime.
class Command {
 public:
  using Action = std::function<Result<int>()>;
  using Forwarder = std::function<int(std::vector<std::string> arguments)>;

  // `path` is the words after "curvefs" that select the command, such as "fs create". It is empty for the
  // root. `summary` is one short line without a final period.
  Command(std::string path, std::string summary) : path_(std::move(path)), summary_(std::move(summary)) {}
  Command(const Command&) = delete;
  Command& operator=(const Command&) = delete;

  // Lists the options and subcommands that are added from now on under `heading`.
  void BeginSection(std::string heading) { section_ = std::move(heading); }
  Command& AddCommand(const std::string& name, std::string summary);
  Argument& AddFlag(std::string names, bool* value, std::string help);
  Argument& AddOption(std::string names, std::string value_name, ValueSink sink, std::string help);
  Argument& AddPositional(std::string name, ValueSink sink, std::string help);
  // Adds a section for each group of `table`. The unparsed values are appended to `values`. A switch is a
  // flag without a value if `bare_switches` is set, and otherwise takes true, the default, or false.
  void AddOptionTable(std::span<const Option> table, bool bare_switches, OptionValues* values);

  // Sets the paragraphs that follow the summary in the help.
  void SetDescription(std::string text) { description_ = std::move(text); }
  // Adds a shell command to the help, optionally below a comment.
  void AddExample(std::string command_line, std::string comment = "");
  // Selects this subcommand if the next word is neither a subcommand nor a request for help.
  void SetDefaultCommand(std::string name) { default_command_ = std::move(name); }
  // Enables --version, which prints "curvefs VERSION".
  void SetVersion(std::string version) { version_ = std::move(version); }

  // Sets the function that runs the command. An error is passed to ReportStatus.
  void SetAction(std::function<Status()> action);
  // The same, for a function that returns its own exit code.
  void SetActionWithExitCode(Action action) { action_ = std::move(action); }
  // Passes all arguments, including --help, to `forwarder` without parsing them.
  void SetForwarder(Forwarder forwarder) { forwarder_ = std::move(forwarder); }

  // Returns the help page. No line is wider than kHelpWidth, unless a single word is.
  // The advanced options are listed only if `all` is set.
  std::string Help(bool all = false) const;
  bool HasAdvancedOptions() const;

  // Returns the complete help as a manual page in roff format, for section 1.
  std::string ManualPage(std::string_view version) const;
  std::string manual_name() const;  // For example, "curvefs-fs-create".

  const std::string& summary() const { return summary_; }
  const std::string& path() const { return path_; }
  std::string name() const { return path_.substr(path_.rfind(' ') + 1); }
  // For example, "curvefs fs create".
  std::string full_name() const { return path_.empty() ? "curvefs" : "curvefs " + path_; }
  const std::string& version() const { return version_; }
  const std::string& default_command() const { return default_command_; }
  const Action& action() const { return action_; }
  const Forwarder& forwarder() const { return forwarder_; }
  std::list<Command>& commands() { return commands_; }
  std::list<Argument>& arguments() { return arguments_; }

 private:
  struct Example {
    std::string command_line, comment;
  };

  std::string Usage() const;
  std::vector<HelpEntry> HelpEntries(bool all) const;

  const std::string path_, summary_;
  std::string description_, version_, default_command_;
  std::string section_;       // The heading for subsequent additions. Empty means the default heading.
  std::string listed_under_;  // The heading of this command in its parent's help.
  std::list<Command> commands_;
  std::list<Argument> arguments_;
  std::vector<Example> examples_;
  Action action_;
  Forwarder forwarder_;
};

}  // namespace curvefs::config
