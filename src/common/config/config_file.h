// Reads a server's configuration file. The file is TOML, and each line `NAME = VALUE` in it has the effect of
// `--NAME VALUE`.
#pragma once

#include <string>
#include <string_view>

#include "common/base/status.h"
#include "common/config/config.h"

namespace curvefs::config {

// Returns kInvalid if the text is not TOML, or if a value is not a string, a number or a boolean. `path` is
// used only in error messages.
Result<OptionValues> ParseConfigFile(std::string_view text, const std::string& path);
// Reads and parses a file. Also returns kInvalid if the file cannot be read.
Result<OptionValues> ReadConfigFile(const std::string& path);

}  // namespace curvefs::config
