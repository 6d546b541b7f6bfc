// Generates shell completion scripts from the declarations of common/config/command.h.
#pragma once

#include <string>

#include "common/config/command.h"

namespace curvefs::config {

// Each script completes the subcommands, options and choices of `root`, and otherwise file names.
std::string BashCompletion(Command& root);
std::string ZshCompletion(Command& root);
std::string FishCompletion(Command& root);

}  // namespace curvefs::config
