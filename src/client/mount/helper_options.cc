#include "client/mount/helper_options.h"

#include <getopt.h>
#include <mntent.h>
#include <unistd.h>

#include <array>
#include <cstdio>
#include <filesystem>
#include <fstream>

namespace curvefs::mount {
namespace {

// The parts of a mount(8) command line that determine the options.
struct MountCommand {
  std::string options;  // comma-separated
  std::string fstab = "/etc/fstab";
  int operands = 0;  // the source and the mount point, as far as they are named
};

// Declares only the flags of mount(8) that take a value, and skips all others.
MountCommand ParseMountCommand(std::vector<std::string> words) {
  constexpr int kOperand = 1;  // getopt(3) returns this for a word that is not a flag.
  std::vector<option> flags = {{"options", required_argument, nullptr, 'o'},
                               {"fstab", required_argument, nullptr, 'T'},
                               {"source", required_argument, nullptr, kOperand},
                               {"target", required_argument, nullptr, kOperand}};
  for (const char* name : {"types", "test-opts", "label", "uuid", "namespace", "target-prefix",
                           "options-mode", "options-source"})
    flags.push_back({name, required_argument, nullptr, 0});
  flags.push_back({});
  std::vector<char*> argv;
  for (std::string& word : words) argv.push_back(word.data());
  argv.push_back(nullptr);
  const int argc = static_cast<int>(words.size());

  MountCommand command;
  optind = 0;
  for (int flag;
       (flag = ::getopt_long(argc, argv.data(), "-:o:T:t:O:L:U:N:", flags.data(), nullptr)) != -1;) {
    if (flag == 'o') command.options += "," + std::string(optarg);
    if (flag == 'T') command.fstab = optarg;
    if (flag == kOperand) ++command.operands;
  }
  command.operands += argc - optind;  // Those after "--".
  return command;
}

std::string FstabOptions(const std::string& fstab, const std::string& source,
                         const std::string& mount_point) {
  std::FILE* file = ::setmntent(fstab.c_str(), "re");
  if (file == nullptr) return {};
  std::string options;
  mntent entry{};
  std::array<char, 16 << 10> line{};
  while (::getmntent_r(file, &entry, line.data(), static_cast<int>(line.size())) != nullptr) {
    // The source is compared first, because resolving the path of another entry may block.
    std::error_code error;
    if (source != entry.mnt_fsname ||
        (mount_point != entry.mnt_dir && !std::filesystem::equivalent(mount_point, entry.mnt_dir, error)))
      continue;
    options = entry.mnt_opts;
    break;
  }
  ::endmntent(file);
  return options;
}

}  // namespace

std::vector<std::string> OptionsRemovedByMount(const std::vector<std::string>& command,
                                               const std::string& source, const std::string& mount_point) {
  if (command.empty()) return {};
  const MountCommand parsed = ParseMountCommand(command);
  std::string given = parsed.options + ",";
  if (parsed.operands < 2) given += FstabOptions(parsed.fstab, source, mount_point) + ",";
  std::vector<std::string> removed;
  for (const char* option : {"suid", "dev"}) {
    if (given.contains(std::string(",") + option + ",")) removed.emplace_back(option);
  }
  return removed;
}

std::vector<std::string> ParentMountCommand() {
  std::ifstream file("/proc/" + std::to_string(::getppid()) + "/cmdline");
  std::vector<std::string> words;
  for (std::string word; std::getline(file, word, '\0');) words.push_back(word);
  if (words.empty() || std::filesystem::path(words.front()).filename() != "mount") return {};
  return words;
}

}  // namespace curvefs::mount
