// `curvefs config`, `curvefs version`, `curvefs completion` and `curvefs manual`.
#include <cerrno>
#include <fstream>
#include <memory>

#include "client/local_state/fs_dir.h"
#include "common/config/config.h"
#include "common/config/shell_completion.h"
#include "common/config/text.h"
#include "meta/kv/checkpoint.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/output.h"

namespace curvefs::cli {
namespace {

#ifdef __clang__
constexpr std::string_view kCompiler = __VERSION__;  // It includes the name.
#else
constexpr std::string_view kCompiler = "gcc " __VERSION__;
#endif

struct ConfigArgs {
  bool json = false, markdown = false;
};

void PrintMountOptions(const ConfigArgs& args) {
  if (args.markdown) return Print("{}", config::ConfigMarkdown());
  Json all = Json::array();
  for (const config::Option& option : config::MountOptionTable()) {
    if (option.hidden()) continue;
    const std::string default_value = option.default_value;
    if (args.json) {
      all.push_back({{"name", option.name},
                     {"environment", option.Environment()},
                     {"values", option.Values()},
                     {"default", default_value},
                     {"help", option.help}});
      continue;
    }
    Print("--{}, {}\n{}", option.name, option.Environment(), config::WrapText(option.help, "    ", 4));
    Print("    Values: {}.{}\n", option.Values(),
          default_value.empty() ? "" : fmt::format(" Default: {}.", default_value));
  }
  if (args.json) PrintJson(all);
}

Status WriteManualPages(Command& command, const std::string& directory) {
  const std::string path = fmt::format("{}/{}.1", directory, command.manual_name());
  std::ofstream file(path);
  if (!(file << command.ManualPage(CURVEFS_VERSION) << std::flush)) return FromErrno(errno, "write " + path);
  for (Command& child : command.commands()) RETURN_IF_ERROR(WriteManualPages(child, directory));
  return {};
}

}  // namespace

void AddCompletionCommand(Command& parent) {
  auto shell = std::make_shared<std::string>();
  Command& command = parent.AddCommand("completion", "Print a completion script for a shell");
  command.SetDescription("The packages and 'make install' install these scripts.");
  command.AddPositional("SHELL", shell.get(), "The shell.").Required().OneOf({"bash", "zsh", "fish"});
  command.AddExample("curvefs completion fish | source");
  command.AddExample("source <(curvefs completion bash)");
  command.SetAction([shell] {
    const auto generate = *shell == "bash"  ? &config::BashCompletion
                          : *shell == "zsh" ? &config::ZshCompletion
                                            : &config::FishCompletion;
    Print("{}", generate(*MakeRootCommand()));
    return Status();
  });
}

void AddManualCommand(Command& parent) {
  auto directory = std::make_shared<std::string>();
  Command& command = parent.AddCommand("manual", "Write a manual page for each command");
  command.SetDescription("The packages and 'make install' install these pages.");
  command.AddPositional("DIR", directory.get(), "An existing directory for the pages.").Required();
  command.AddExample("curvefs manual ~/.local/share/man/man1");
  command.SetAction([directory] { return WriteManualPages(*MakeRootCommand(), *directory); });
}

void AddConfigCommand(Command& parent) {
  auto args = std::make_shared<ConfigArgs>();
  Command& command = parent.AddCommand("config", "List the mount options with their values and defaults");
  AddJsonFlag(command, &args->json);
  command
      .AddFlag("--markdown", &args->markdown,
               "Print the options of all programs as Markdown, for docs/reference/configuration.md.")
      .Excludes("--json");
  command.AddExample("curvefs config");
  command.AddExample("cat /mnt/.curvefs.config", "Show the options of a running mount.");
  command.SetAction([args] {
    PrintMountOptions(*args);
    return Status();
  });
}

void AddVersionCommand(Command& parent) {
  auto json = std::make_shared<bool>(false);
  Command& command =
      parent.AddCommand("version", "Print the versions of the program and of its on-disk formats");
  AddJsonFlag(command, json.get());
  command.AddExample("curvefs version");
  command.SetAction([json] {
    if (*json) {
      const Json version = {{"build", CURVEFS_BUILD_TYPE},
                            {"compiler", __VERSION__},
                            {"dir_format", fs::kDirFormatWithCuts},
                            {"checkpoint_format", kv::kCheckpointVersion},
                            {"version", CURVEFS_VERSION}};
      Print("{}\n", version.dump());
    } else {
      Print("curvefs {} ({}, {}), directory format {}, checkpoint format {}\n", CURVEFS_VERSION,
            CURVEFS_BUILD_TYPE, kCompiler, fs::kDirFormatWithCuts, kv::kCheckpointVersion);
    }
    return Status();
  });
}

}  // namespace curvefs::cli
