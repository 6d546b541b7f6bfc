// Checks the help and the usage errors of every command, including those of the servers.
#include <gtest/gtest.h>

#include <algorithm>
#include <functional>
#include <set>
#include <sstream>

#include "common/config/command_line.h"
#include "common/config/text.h"
#include "tools/cli/commands.h"

namespace curvefs::cli {
namespace {

using Request = config::ParsedCommandLine::Request;

std::vector<std::string> SplitWords(const std::string& text) {
  std::istringstream in(text);
  std::vector<std::string> words;
  for (std::string word; in >> word;) words.push_back(word);
  return words;
}

class HelpTest : public testing::Test {
 protected:
  void ForEachCommand(const std::function<void(Command&)>& check) {
    std::vector<Command*> pending = {root_.get()};
    while (!pending.empty()) {
      Command& command = *pending.back();
      pending.pop_back();
      SCOPED_TRACE(command.full_name());
      check(command);
      for (Command& child : command.commands()) pending.push_back(&child);
    }
  }
  config::ParsedCommandLine Parse(const std::string& line) {
    return config::ParseCommandLine(*root_, SplitWords(line));
  }

  const std::unique_ptr<Command> root_ = MakeRootCommand();
};

TEST_F(HelpTest, NoLineIsWiderThan100Columns) {
  ForEachCommand([](Command& command) {
    std::istringstream help(command.Help(/*all=*/true));
    for (std::string line; std::getline(help, line);) EXPECT_LE(config::DisplayWidth(line), 100u) << line;
  });
}

TEST_F(HelpTest, EveryCommandHasAnExampleOfItself) {
  ForEachCommand([](Command& command) {
    const std::string help = command.Help();
    const size_t examples = help.find("\nExamples:\n");
    ASSERT_NE(examples, std::string::npos);
    EXPECT_NE(help.find(command.full_name(), examples), std::string::npos);
  });
}

TEST_F(HelpTest, SimpleExamplesAreValidCommandLines) {
  ForEachCommand([&](Command& command) {
    const std::string help = command.Help();
    std::istringstream examples(help.substr(help.find("\nExamples:\n")));
    for (std::string line; std::getline(examples, line);) {
      for (std::string more; line.ends_with('\\') && std::getline(examples, more);)
        line.replace(line.size() - 1, 1, more);
      if (!line.starts_with("  curvefs ") || line.find_first_of("|&'") != std::string::npos) continue;
      const Status error = Parse(line.substr(std::string_view("  curvefs ").size())).error;
      EXPECT_TRUE(error.ok()) << line << ": " << error.message();
    }
  });
}

TEST_F(HelpTest, EveryArgumentIsDescribedAndEveryCommandIsRunnable) {
  ForEachCommand([](Command& command) {
    for (const config::Argument& argument : command.arguments())
      EXPECT_TRUE(argument.help.ends_with('.')) << argument.names;
    EXPECT_EQ(command.commands().empty(), command.action() || command.forwarder());
  });
}

TEST_F(HelpTest, EveryCommandThatPrintsDataHasJson) {
  const std::set<std::string> others = {"mount",      "umount",   "cp",         "cat",    "rm",
                                        "dump",       "maintain", "completion", "manual", "copyset restore",
                                        "cache serve"};
  ForEachCommand([&](Command& command) {
    if (!command.action() || command.forwarder() || others.contains(command.path())) return;
    EXPECT_EQ(std::ranges::count(command.arguments(), "--json", &config::Argument::names), 1);
  });
}

TEST_F(HelpTest, HelpCommandAndHelpFlagSelectTheCommand) {
  ForEachCommand([&](Command& command) {
    const auto by_command = Parse("help " + command.path());
    EXPECT_TRUE(by_command.error.ok()) << by_command.error.message();
    EXPECT_EQ(by_command.request, Request::kHelp);
    EXPECT_EQ(by_command.command, &command);
    const auto by_flag = Parse(command.path() + " --help");
    EXPECT_TRUE(by_flag.error.ok()) << by_flag.error.message();
    EXPECT_EQ(by_flag.request, command.forwarder() ? Request::kForward : Request::kHelp);
    EXPECT_EQ(by_flag.command, &command);
  });
}

TEST_F(HelpTest, MistypedCommandGetsASuggestion) {
  ForEachCommand([&](Command& command) {
    if (command.path().empty()) return;
    const std::string error = Parse(command.path() + "z").error.message();
    EXPECT_TRUE(error.ends_with("did you mean '" + command.name() + "'?")) << error;
  });
  EXPECT_EQ(Parse("help fs craete").error.message(), "unknown command 'craete'; did you mean 'create'?");
}

TEST_F(HelpTest, MistypedOptionGetsASuggestion) {
  ForEachCommand([&](Command& command) {
    if (command.forwarder()) return;
    for (const config::Argument& argument : command.arguments()) {
      if (argument.hidden) continue;
      if (argument.kind == config::Argument::Kind::kPositional || !argument.name().starts_with("--"))
        continue;
      const std::string error = Parse(command.path() + " " + argument.name() + "z").error.message();
      EXPECT_TRUE(error.ends_with("did you mean '" + argument.name() + "'?")) << error;
    }
  });
}

TEST_F(HelpTest, MountListsAdvancedOptionsOnlyWithHelpAll) {
  const auto parsed = Parse("mount --help-all");
  ASSERT_TRUE(parsed.error.ok()) << parsed.error.message();
  EXPECT_EQ(parsed.request, Request::kHelpAll);
  std::istringstream help(parsed.command->Help());
  int options = 0;
  for (std::string line; std::getline(help, line);) options += line.starts_with("  -");
  EXPECT_LE(options, 17);
  EXPECT_TRUE(parsed.command->Help().contains("--help-all"));
  EXPECT_FALSE(parsed.command->Help().contains("--anon-uid"));
  EXPECT_TRUE(parsed.command->Help(/*all=*/true).contains("--anon-uid"));
}

TEST_F(HelpTest, TestSettingsAreAcceptedButNotListed) {
  EXPECT_TRUE(Parse("mount /mnt --stage-max 0").error.ok());
  ForEachCommand([](Command& command) {
    const std::string help = command.Help(/*all=*/true);
    for (const char* word : {"--stage-max", "--client-rate", "--unstable-after"})
      EXPECT_FALSE(help.contains(word)) << word;
  });
}

TEST_F(HelpTest, GroupWithoutSubcommandIsIncomplete) {
  EXPECT_EQ(Parse("").request, Request::kMissingCommand);
  EXPECT_EQ(Parse("fs token").request, Request::kMissingCommand);
  EXPECT_EQ(Parse("--version").request, Request::kVersion);
}

}  // namespace
}  // namespace curvefs::cli
