// `curvefs mds` and `curvefs metaserver`, which pass their arguments to the server programs. Their options
// are declared here only for `curvefs help`.
#include "common/config/server_commands.h"

#include <unistd.h>

#include <cerrno>
#include <filesystem>
#include <memory>

#include "common/base/format.h"
#include "tools/cli/commands.h"

namespace curvefs::cli {

int ExecServer(const std::string& server, std::string_view command, std::vector<std::string> args) {
  std::error_code error;
  const auto self = std::filesystem::read_symlink("/proc/self/exe", error);
  std::string program = "curvefs-" + server;
  if (!error) program = (self.parent_path() / program).string();
  std::vector<char*> argv = {program.data()};
  for (std::string& arg : args) argv.push_back(arg.data());
  argv.push_back(nullptr);
  const std::string operation =
      fmt::format("run {}, which must be in the same directory as curvefs", program);
  ::execv(program.c_str(), argv.data());
  return config::ReportError(command, FromErrno(errno, operation), kExitFailed);
}

void AddMdsCommand(Command& parent) {
  auto unused = std::make_shared<config::OptionValues>();
  Command& command = parent.AddCommand("mds", config::kMdsSummary);
  config::DeclareMdsCommand(command, unused.get());
  command.SetForwarder([unused](std::vector<std::string> args) { return ExecServer("mds", "mds", args); });
}

void AddMetaserverCommand(Command& parent) {
  auto unused = std::make_shared<config::MetaserverArguments>();
  Command& command = parent.AddCommand("metaserver", config::kMetaserverSummary);
  config::DeclareMetaserverCommand(command, unused.get());
  command.SetForwarder(
      [unused](std::vector<std::string> args) { return ExecServer("metaserver", "metaserver", args); });
}

}  // namespace curvefs::cli
