#include "client/mount/helper_options.h"

#include <mntent.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cstdio>
#include <filesystem>
#include <fstream>
#include <string_view>

namespace curvefs::mount {
namespace {

// The parts of a mount(8) command line that determine the options.
struct MountCommand {
  std::string options;  // comma-separated
  std::string fstab = "/etc/fstab";
  int operands = 0;  // the source and the mount point, as far as they are named
};

// The flags of mount(8) that take a value, with their short forms.
struct ValueFlag {
  std::string_view name;
  char letter;  // 0: none
};
constexpr std::array<ValueFlag, 12> kValueFlags = {{{"options", 'o'},
                                                    {"fstab", 'T'},
                                                    {"types", 't'},
                                                    {"test-opts", 'O'},
                                                    {"label", 'L'},
                                                    {"uuid", 'U'},
                                                    {"namespace", 'N'},
                                                    {"source", 0},
                                                    {"target", 0},
                                                    {"target-prefix", 0},
                                                    {"options-mode", 0},
                                                    {"options-source", 0}}};

// Returns the flag in `word` that takes a value, or null. Sets *value_at to the position of the value in
// `word`, or to npos if the value is the next word.
const ValueFlag* FindValueFlag(std::string_view word, size_t* value_at) {
  if (word.starts_with("--")) {
    const size_t equals = word.find('=');
    *value_at = equals == word.npos ? word.npos : equals + 1;
    const auto flag = std::ranges::find(kValueFlags, word.substr(0, equals).substr(2), &ValueFlag::name);
    return flag == kValueFlags.end() ? nullptr : &*flag;
  }
  for (size_t i = 1; i < word.size(); ++i) {
    *value_at = i + 1 == word.size() ? word.npos : i + 1;
    const auto flag = std::ranges::find(kValueFlags, word[i], &ValueFlag::letter);
    if (flag != kValueFlags.end()) return &*flag;
  }
  return nullptr;
}

MountCommand ParseMountCommand(const std::vector<std::string>& words) {
  MountCommand command;
  for (size_t i = 1; i < words.size(); ++i) {
    if (!words[i].starts_with('-')) {
      ++command.operands;
      continue;
    }
    size_t value_at = 0;
    const ValueFlag* flag = FindValueFlag(words[i], &value_at);
    if (flag == nullptr) continue;
    if (value_at == std::string::npos && ++i == words.size()) break;
    const std::string value = value_at == std::string::npos ? words[i] : words[i].substr(value_at);
    if (flag->name == "options") command.options += "," + value;
    if (flag->name == "fstab") command.fstab = value;
    if (flag->name == "source" || flag->name == "target") ++command.operands;
  }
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
