// `curvefs config` and `curvefs version`.
#include <memory>

#include "cli/commands.h"
#include "cli/common_options.h"
#include "cli/output.h"
#include "config/config.h"
#include "config/text.h"
#include "fs/fs_dir.h"
#include "kv/snapshot.h"

namespace curvefs::cli {
namespace {

struct ConfigArgs {
  bool json = false, markdown = false;
};

void PrintMountOptions(const ConfigArgs& args) {
  if (args.markdown) return Print("{}", config::ConfigMarkdown());
  Json all = Json::array();
  for (const config::Option& option : config::MountOptionTable()) {
    const std::string default_value = option.Default();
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

}  // namespace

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
                            {"dir_format", fs::kDirFormat},
                            {"snapshot_format", kv::kSnapshotVersion},
                            {"version", CURVEFS_VERSION}};
      Print("{}\n", version.dump());
    } else {
      Print("curvefs {} ({}, gcc {}), directory format {}, snapshot format {}\n", CURVEFS_VERSION,
            CURVEFS_BUILD_TYPE, __VERSION__, fs::kDirFormat, kv::kSnapshotVersion);
    }
    return Status();
  });
}

}  // namespace curvefs::cli
