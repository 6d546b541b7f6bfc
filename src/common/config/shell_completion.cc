#include "common/config/shell_completion.h"

#include <absl/strings/str_replace.h>
#include <absl/strings/str_split.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <utility>
#include <vector>

#include "common/base/format.h"

namespace curvefs::config {
namespace {

struct Candidate {
  std::string word, description;
};

// What can follow one command. The scripts identify the command by its full name.
struct Position {
  std::string name;
  bool is_group = false;
  std::vector<Candidate> words, options;
  std::vector<std::pair<std::string, std::vector<std::string>>>
      values;  // The choices of each option with a value.
};

std::string FirstSentence(const std::string& help) {
  const std::string sentence = help.substr(0, help.find(". "));
  return sentence.ends_with('.') ? sentence.substr(0, sentence.size() - 1) : sentence;
}

void CollectPositions(Command& command, std::vector<Position>* positions) {
  Position position{.name = command.full_name(), .is_group = !command.commands().empty()};
  for (const Command& child : command.commands()) position.words.push_back({child.name(), child.summary()});
  for (const Argument& argument : command.arguments()) {
    if (argument.hidden) continue;
    if (argument.kind == Argument::Kind::kPositional) {
      for (const std::string& choice : argument.choices) position.words.push_back({choice, argument.names});
      continue;
    }
    const auto& choices = argument.choices.empty() ? argument.suggestions : argument.choices;
    for (const std::string& name : std::vector<std::string>(absl::StrSplit(argument.names, ','))) {
      position.options.push_back({name, FirstSentence(argument.help)});
      if (argument.kind == Argument::Kind::kOption) position.values.emplace_back(name, choices);
    }
  }
  position.options.push_back({"--help", "Print the help"});
  if (command.HasAdvancedOptions())
    position.options.push_back({"--help-all", "Print the help with all options"});
  positions->push_back(std::move(position));
  for (Command& child : command.commands()) CollectPositions(child, positions);
}

std::vector<Position> PositionsOf(Command& root) {
  std::vector<Position> positions;
  CollectPositions(root, &positions);
  return positions;
}

// Valid in all three shells, provided that the text has no backslash.
std::string ShellQuoted(std::string_view text) {
  return "'" + absl::StrReplaceAll(std::string(text), {{"\\", ""}, {"'", "'\\''"}}) + "'";
}

std::string CommandNames(const std::vector<Position>& positions, std::string_view separator) {
  std::vector<std::string> names;
  for (const Position& position : positions) names.push_back(ShellQuoted(position.name));
  return fmt::format("{}", fmt::join(names, separator));
}

// Returns shell code that sets `has_value` and `choices` if `previous` is an option with a value, and
// `names`, `flags` and `is_group` for `command`. Bash and zsh share the syntax.
std::string LookupCode(const std::vector<Position>& positions, bool with_descriptions) {
  const auto list = [&](const std::vector<Candidate>& candidates) {
    std::string text;
    for (const auto& [word, description] : candidates)
      text += " " + ShellQuoted(with_descriptions ? word + ":" + description : word);
    return text;
  };
  std::string code = "  case $command in\n";
  for (const Position& position : positions) {
    code += fmt::format("    {})\n      is_group={:d} names=({} ) flags=({} )\n      case $previous in\n",
                        ShellQuoted(position.name), position.is_group, list(position.words),
                        list(position.options));
    for (const auto& [option, choices] : position.values)
      code += fmt::format("        {}) has_value=1 choices=({}) ;;\n", option, fmt::join(choices, " "));
    code += "      esac ;;\n";
  }
  return code + "  esac\n";
}

}  // namespace

std::string BashCompletion(Command& root) {
  const std::vector<Position> positions = PositionsOf(root);
  return fmt::format(R"sh(# Bash completion for curvefs. 'curvefs completion bash' generates this file.
_curvefs() {{
  local command=curvefs current=${{COMP_WORDS[COMP_CWORD]}} previous=${{COMP_WORDS[COMP_CWORD-1]}}
  local word is_group=0 has_value=0 names=() flags=() choices=()
  for word in "${{COMP_WORDS[@]:1:COMP_CWORD-1}}"; do
    case "$command $word" in {}) command="$command $word" ;; esac
  done
{}  if ((has_value)); then
    names=("${{choices[@]}}")
  elif [[ $current == -* ]]; then
    names=("${{flags[@]}}")
  fi
  mapfile -t COMPREPLY < <(compgen -W "${{names[*]}}" -- "$current")
}}
complete -o default -F _curvefs curvefs
)sh",
                     CommandNames(positions, "|"), LookupCode(positions, /*with_descriptions=*/false));
}

std::string ZshCompletion(Command& root) {
  const std::vector<Position> positions = PositionsOf(root);
  return fmt::format(R"sh(#compdef curvefs
# Zsh completion for curvefs. 'curvefs completion zsh' generates this file.
_curvefs() {{
  local command=curvefs previous=${{words[CURRENT-1]}} word is_group=0 has_value=0
  local -a names flags choices
  for word in "${{(@)words[2,CURRENT-1]}}"; do
    case "$command $word" in {}) command="$command $word" ;; esac
  done
{}  if ((has_value)); then
    compadd -a choices || _files
  elif [[ $PREFIX == -* ]]; then
    _describe option flags
  else
    _describe argument names || ((is_group)) || _files
  fi
}}
if [[ $zsh_eval_context[-1] == loadautofunc ]]; then _curvefs "$@"; else compdef _curvefs curvefs; fi
)sh",
                     CommandNames(positions, "|"), LookupCode(positions, /*with_descriptions=*/true));
}

std::string FishCompletion(Command& root) {
  const std::vector<Position> positions = PositionsOf(root);
  std::string script =
      fmt::format(R"sh(# Fish completion for curvefs. 'curvefs completion fish' generates this file.
function __curvefs_is
    set -l command curvefs
    for word in (commandline -opc)[2..]
        contains -- "$command $word" {}; and set command "$command $word"
    end
    test "$command" = $argv[1]
end
)sh",
                  CommandNames(positions, " "));
  for (const Position& position : positions) {
    const std::string prefix = fmt::format("complete -c curvefs -n \"__curvefs_is '{}'\"", position.name);
    for (const auto& [word, description] : position.words)
      script += fmt::format("{}{} -a {} -d {}\n", prefix, position.is_group ? " -f" : "", word,
                            ShellQuoted(description));
    for (const auto& [option, description] : position.options) {
      const auto value =
          std::ranges::find(position.values, option, [](const auto& entry) { return entry.first; });
      const std::string takes = value == position.values.end() ? ""
                                : value->second.empty()
                                    ? " -r"
                                    : fmt::format(" -x -a '{}'", fmt::join(value->second, " "));
      script += fmt::format("{} {} {}{} -d {}\n", prefix, option.starts_with("--") ? "-l" : "-s",
                            option.substr(option.find_first_not_of('-')), takes, ShellQuoted(description));
    }
  }
  return script;
}

}  // namespace curvefs::config
