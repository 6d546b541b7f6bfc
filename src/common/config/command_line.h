// Parses a command line against the declarations of common/config/command.h, and runs the selected command.
//
// command_line.cc is the only file that includes CLI11, which is slow to compile.
#pragma once

#include <string>
#include <vector>

#include "common/base/status.h"
#include "common/config/command.h"

namespace curvefs::config {

struct ParsedCommandLine {
  enum class Request {
    kRun,
    kHelp,
    kHelpAll,
    kVersion,
    kForward,         // The command has a forwarder, which is to receive `forwarded`.
    kMissingCommand,  // The command has subcommands, and none was named.
  };
  Command* command = nullptr;  // The most deeply nested command that was named. Never null.
  Status error;                // kInvalid if the command line is invalid. `request` is then meaningless.
  Request request = Request::kRun;
  std::vector<std::string> forwarded;
};

// Selects a command below `root` and stores the values of its arguments. `words` excludes the program name.
// In a command with subcommands, "help NAME..." is equivalent to "NAME... --help". The error for an unknown
// command, option or choice suggests a similar one. Prints nothing.
ParsedCommandLine ParseCommandLine(Command& root, std::vector<std::string> words);

// Parses the arguments of main, then runs the command or prints the help, the version or a usage error.
// Returns the exit code.
int RunCommandLine(Command& root, int argc, char** argv);

}  // namespace curvefs::config
