#include "client/options/mount_environment.h"

#include <optional>
#include <set>
#include <span>

#include "client/local_state/fs_dir.h"

namespace curvefs::setup {
namespace {

constexpr size_t kMaxDescriptionBytes = 1 << 20;
// Options whose value is fixed when the file system is created.
constexpr auto kCreationOptions =
    std::to_array<std::string_view>({"meta-engine", "capacity", "inodes", "compress", "data"});
constexpr auto kKeyOptions = std::to_array<std::string_view>({"encrypt-passphrase-file", "encrypt-rsa-key"});

}  // namespace

std::optional<fs::FsDescription> ReadDescription(Disk& disk, const std::string& dir) {
  const std::string path = dir + "/curvefs.toml";
  const auto text = disk.ReadWholeFile(path, kMaxDescriptionBytes);
  if (!text) return std::nullopt;
  const auto description = fs::ParseDescription(*text, path);
  return description && description->ready() ? std::optional(*description) : std::nullopt;
}

Result<config::MountConfig> ResolveMountConfig(Disk& disk, const std::string& dir,
                                               const config::GetEnv& getenv,
                                               const std::vector<std::string>& option_lists,
                                               const config::OptionValues& flags) {
  std::set<std::string> ignored;  // names of variables
  const auto ignore = [&](std::string_view option) {
    ignored.insert(config::FindMountOption(option)->Environment());
  };
  const auto ignore_all = [&](std::span<const std::string_view> options) {
    for (const std::string_view option : options) ignore(option);
  };
  const auto make_config = [&] {
    return config::MakeMountConfig(
        [&](const char* name) { return ignored.contains(name) ? nullptr : getenv(name); }, option_lists,
        flags);
  };

  // A mount takes one key, and one from the command line has priority.
  ASSIGN_OR_RETURN(
      const config::MountConfig command_line,
      config::MakeMountConfig([](const char*) -> const char* { return nullptr; }, option_lists, flags));
  if (!command_line.encrypt_passphrase_file.empty() || !command_line.encrypt_rsa_key.empty())
    ignore_all(kKeyOptions);
  // For a cluster, --data names the local path of a dir: store. For a standalone mount it names a bucket.
  const char* data = getenv("CURVEFS_DATA");
  if (data != nullptr &&
      (dir.empty() ? fs::StoreUrl{.data = data}.in_s3() : std::string_view(data).starts_with("dir:")))
    ignore("data");

  if (dir.empty()) {
    ignore_all(kLocalMetadataOptions);
    ignore_all(kMdsManagedOptions);
    ignore("compress");
    return make_config();
  }
  ignore_all(kClusterOnlyOptions);
  const std::optional<fs::FsDescription> existing = ReadDescription(disk, dir);
  if (existing) ignore_all(kCreationOptions);
  // What else applies depends on the store and the engine, which a new file system takes from the options.
  ASSIGN_OR_RETURN(const config::MountConfig config, make_config());
  if (!(existing ? existing->url : fs::StoreUrl{.data = config.data}).in_s3()) {
    for (const config::Option& option : config::MountOptionTable()) {
      if (option.name.starts_with("s3-")) ignore(option.name);
    }
  }
  if ((existing ? EngineName(existing->engine) : config.meta_engine) == "memory")
    ignore("metadata-cache-size");
  return make_config();
}

}  // namespace curvefs::setup
