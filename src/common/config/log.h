// Directs the messages of common/base/log.h to a file, syslog or standard error. All functions are
// thread-safe.
#pragma once

#include <string>
#include <string_view>

#include "common/base/status.h"

namespace curvefs::config {

// `target` is "-" for standard error, "syslog", or the path of a file. A file is created with mode 0600 and
// rotated at 10 MiB, with one older file retained. `level` is the lowest level written: debug, info, warn or
// error. Returns kNotPermitted if the file is a link, or if another user owns it, can write it or can replace
// it.
Status StartLog(const std::string& target, std::string_view level);

// Opens the log file again by name, for use after logrotate has renamed it. On failure, logs the error and
// continues with the old file. Does nothing if the log is not a file.
void ReopenLog();

// Sends standard error to the log file, also after it is reopened or rotated, so that crash messages of a
// background process are not lost. Does nothing if the log is not a file.
void RedirectStderrToLog();

// Closes the log. Later messages go to standard error.
void StopLog();

}  // namespace curvefs::config
