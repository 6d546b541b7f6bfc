#include "common/config/exit_code.h"

#include <cstdio>

#include "common/base/format.h"
#include "common/base/wording.h"

namespace curvefs::config {

int ReportError(std::string_view command, const Status& status, int exit_code) {
  const std::string line =
      fmt::format("curvefs{}{}: {}\n", command.empty() ? "" : " ", command, ErrorText(status));
  std::fputs(line.c_str(), stderr);
  return exit_code;
}

int ReportStatus(std::string_view command, const Status& status) {
  if (status.ok()) return kExitOk;
  return ReportError(command, status, status.code() == Code::kInvalid ? kExitUsage : kExitFailed);
}

}  // namespace curvefs::config
