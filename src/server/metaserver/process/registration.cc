#include "server/metaserver/process/registration.h"

#include <random>

#include "common/base/format.h"
#include "common/base/injected_bug.h"
#include "common/base/private_path.h"
#include "common/base/toml.h"

namespace curvefs::metaserver {
namespace {

constexpr const char* kFile = "/registration.toml";
constexpr int64_t kFormat = 1;

std::string RandomHex() {
  std::random_device random;
  return fmt::format("{:08x}{:08x}{:08x}{:08x}", random(), random(), random(), random());
}

}  // namespace

Result<Registration> Registration::LoadOrCreate(Disk& disk, const std::string& dir) {
  const std::string path = dir + kFile;
  RETURN_IF_ERROR(MakePrivateDirectory(disk, dir));
  RETURN_IF_ERROR(CheckPrivateDirectory(disk, path, {.follow_link = false}));
  auto text = disk.ReadWholeFile(path, 64 << 10);
  if (!text) {
    if (text.error().code() != Code::kNotFound) return Fail(text.error());
    // The directory may be new. It is not if this user cannot read its parent, or if that is on a read-only
    // image.
    if (!InjectedBug("new_directory_not_synced")) {
      const Status s = disk.SyncDir(ParentDirectory(dir.substr(0, dir.find_last_not_of('/') + 1)));
      if (s != Code::kAccessDenied && s != Code::kInvalid) RETURN_IF_ERROR(s);
    }
    Registration made{.uuid = RandomHex(), .token = RandomHex()};
    RETURN_IF_ERROR(made.Write(disk, dir));
    return made;
  }
  toml::parse_result parsed = toml::parse(*text);
  if (!parsed)
    return Fail(Code::kCorrupt, fmt::format("cannot parse {}: {}", path, parsed.error().description()));
  const toml::table& table = parsed.table();
  const int64_t format = table["format"].value_or(int64_t{0});
  if (format > kFormat) {
    return Fail(Code::kUnsupportedVersion,
                fmt::format("{} was written by a newer curvefs-metaserver; upgrade this one", path));
  }
  const int64_t id = table["id"].value_or(int64_t{0});
  Registration found{.uuid = table["uuid"].value_or(std::string()),
                     .token = table["token"].value_or(std::string()),
                     .cluster = table["cluster"].value_or(std::string()),
                     .metaserver_id = static_cast<uint32_t>(id)};
  if (format < 1 || found.uuid.empty() || found.token.empty() || id < 0 || id > UINT32_MAX ||
      (id != 0) == found.cluster.empty())
    return Fail(
        Code::kCorrupt,
        fmt::format("{} is corrupt: its format, uuid, token, cluster or id is missing or invalid", path));
  return found;
}

Status Registration::Write(Disk& disk, const std::string& dir) const {
  return disk.WriteFileAtomically(
      dir + kFile, fmt::format("# The identity of this metaserver. The token is a secret. Do not edit.\n"
                               "format = {}\nuuid = \"{}\"\ntoken = \"{}\"\ncluster = \"{}\"\nid = {}\n",
                               kFormat, uuid, token, cluster, metaserver_id));
}

}  // namespace curvefs::metaserver
