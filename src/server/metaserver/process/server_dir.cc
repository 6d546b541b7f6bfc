#include "server/metaserver/process/server_dir.h"

#include <unistd.h>

#include <algorithm>
#include <charconv>
#include <optional>
#include <sstream>

#include "common/base/directory_id.h"
#include "common/base/format.h"
#include "common/base/private_path.h"
#include "common/base/toml.h"
#include "server/metaserver/replica/state_files.h"

namespace curvefs::metaserver {
namespace {

constexpr std::string_view kDescription = "/curvefs-metaserver.toml";
constexpr std::string_view kMdsEpochFile = "/mds-epoch";
constexpr std::string_view kCopysets = "/copysets";
constexpr std::string_view kCopysetFile = "/copyset.toml";
constexpr std::string_view kGone = ".gone";
constexpr std::string_view kDestroyed = ".destroyed-";
constexpr size_t kMaxUuid = 4096;
constexpr uint64_t kMaxNumber = INT64_MAX;  // The largest integer in TOML.

std::string Hex(uint64_t value) {
  return fmt::format("{:016x}", value);
}

std::optional<uint64_t> FromHex(std::string_view text) {
  uint64_t value = 0;
  auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), value, 16);
  if (text.size() != 16 || error != std::errc() || end != text.data() + text.size()) return std::nullopt;
  return value;
}

std::string ListOf(const std::vector<raft::ReplicaId>& ids) {
  std::string text = "[";
  for (raft::ReplicaId id : ids) text += (text.size() > 1 ? ", " : "") + std::to_string(id.value);
  return text + "]";
}

Result<toml::table> Parse(std::string_view text, const std::string& path, uint32_t newest) {
  toml::parse_result parsed = toml::parse(text);
  if (!parsed)
    return Fail(Code::kCorrupt, fmt::format("cannot parse {}: {}", path, parsed.error().description()));
  toml::table table = std::move(parsed).table();
  const int64_t format = table["format"].value_or(int64_t{0});
  if (format < 1)
    return Fail(Code::kCorrupt, fmt::format("{} is corrupt: it has no valid format version", path));
  if (format > newest) {
    return Fail(Code::kUnsupportedVersion,
                fmt::format("{} has format {}, but this program supports only format {}; use a newer "
                            "curvefs-metaserver",
                            path, format, newest));
  }
  return table;
}

// Returns nullopt unless `key` is a positive integer.
std::optional<uint64_t> Number(const toml::table& table, const char* key, int64_t least = 1) {
  const auto value = table[key].value<int64_t>();
  return value && *value >= least ? std::optional(static_cast<uint64_t>(*value)) : std::nullopt;
}

// A TOML string. `text` has no control characters.
std::string Quoted(std::string_view text) {
  std::string quoted = "\"";
  for (const char c : text) {
    if (c == '"' || c == '\\') quoted += '\\';
    quoted += c;
  }
  return quoted + "\"";
}

// Returns the time in the name of a retained replica, or nullopt for any other name.
std::optional<int64_t> DestroyedAt(std::string_view name) {
  const size_t at = name.find(kDestroyed);
  if (at == name.npos || !FromHex(name.substr(0, at))) return std::nullopt;
  int64_t seconds = 0;
  const char* const end = name.data() + name.size();
  const auto parsed = std::from_chars(name.data() + at + kDestroyed.size(), end, seconds);
  return parsed.ec == std::errc() && parsed.ptr == end ? std::optional(seconds) : std::nullopt;
}

}  // namespace

bool IsStorableUuid(std::string_view text) {
  return text.size() <= kMaxUuid &&
         std::ranges::none_of(text, [](unsigned char c) { return c < 0x20 || c == 0x7f; });
}

std::string FormatCopyset(const CopysetDescription& d) {
  return fmt::format(
      "# Describes one replica of a copyset. Do not edit.\n"
      "format = {}\ncopyset = {}\nreplica = {}\nfirst_voters = {}\nfs = {}\nhash_seed = \"{}\"\n"
      "chunk_size = {}\nuuid = {}\nfs_uuid = {}\n",
      kCopysetFormat, d.id, d.self, ListOf(d.initial_members.voters), d.fs, Hex(d.hash_seed), d.chunk_size,
      Quoted(d.uuid), Quoted(d.fs_uuid));
}

Result<CopysetDescription> ParseCopyset(std::string_view text, const std::string& path) {
  ASSIGN_OR_RETURN(const toml::table table, Parse(text, path, kCopysetFormat));
  const auto id = Number(table, "copyset"), self = Number(table, "replica"),
             fs = Number(table, "fs", /*least=*/0), chunk = Number(table, "chunk_size");
  const auto seed = FromHex(table["hash_seed"].value_or(std::string()));
  const toml::array* voters = table["first_voters"].as_array();
  const Status malformed(
      Code::kCorrupt,
      fmt::format("{} is corrupt: a field of the copyset description is missing or invalid", path));
  if (!id || !self || !fs || !chunk || !seed || voters == nullptr || *fs > UINT32_MAX) return Fail(malformed);
  CopysetDescription d{.id = raft::GroupId(*id),
                       .self = raft::ReplicaId(*self),
                       .fs = FsId(static_cast<uint32_t>(*fs)),
                       .hash_seed = *seed,
                       .chunk_size = *chunk,
                       .uuid = table["uuid"].value_or(std::string()),
                       .fs_uuid = table["fs_uuid"].value_or(std::string())};
  if (!IsStorableUuid(d.uuid) || !IsStorableUuid(d.fs_uuid)) return Fail(malformed);
  for (const auto& voter : *voters) {
    const auto value = voter.value<int64_t>();
    if (!value || *value <= 0) return Fail(malformed);
    d.initial_members.voters.emplace_back(static_cast<uint64_t>(*value));
  }
  if (!std::ranges::is_sorted(d.initial_members.voters)) return Fail(malformed);
  return d;
}

Result<std::unique_ptr<ServerDir>> ServerDir::Open(Disk& disk, std::string dir, MetaserverId id,
                                                   std::optional<MetaEngine> engine) {
  std::unique_ptr<ServerDir> server(new ServerDir(disk, std::move(dir)));
  RETURN_IF_ERROR(MakePrivateDirectory(disk, server->dir_));
  ASSIGN_OR_RETURN(const auto names, disk.List(server->dir_));
  const bool is_ours = std::ranges::find(names, kDescription.substr(1)) != names.end();
  for (const std::string& name : names) {
    if (is_ours) break;
    if (name == "LOCK" || name == "lost+found" || name.ends_with(".tmp")) continue;
    if (name == "registration.toml") continue;          // Created before the first start.
    if (name == "copysets" || name == "log") continue;  // Left by an interrupted first start.
    return Fail(Code::kExists, fmt::format("{} is not empty (it contains '{}') and is not the directory of a "
                                           "metaserver; choose an empty directory",
                                           server->dir_, name));
  }
  RETURN_IF_ERROR(server->AcquireLock(false));
  RETURN_IF_ERROR(server->LoadOrCreate(id, engine, false));
  return server;
}

Result<std::unique_ptr<ServerDir>> ServerDir::OpenToRead(Disk& disk, std::string dir) {
  std::unique_ptr<ServerDir> server(new ServerDir(disk, std::move(dir)));
  ASSIGN_OR_RETURN(const bool there, disk.Exists(server->dir_ + std::string(kDescription)));
  if (!there) return Fail(Code::kNotFound, server->dir_ + " is not the directory of a metaserver");
  RETURN_IF_ERROR(server->AcquireLock(true));
  RETURN_IF_ERROR(server->LoadOrCreate(0, {}, true));
  return server;
}

Status ServerDir::AcquireLock(bool read_only) {
  RETURN_IF_ERROR(CheckPrivateDirectory(disk_, dir_));
  const std::string path = dir_ + "/LOCK";
  auto lock = disk_.Lock(path);
  if (!lock) {
    if (lock.error().code() != Code::kBusy) return lock.error();
    auto holder = disk_.ReadWholeFile(path, 4096);
    std::string who = holder ? holder->substr(0, holder->find('\n')) : std::string();
    if (who.empty()) who = "another process";
    return {Code::kBusy, fmt::format("{} is in use by {}; stop that process first", dir_, who)};
  }
  lock_ = *std::move(lock);
  return read_only ? Status() : WriteLockInfo("");
}

// A log that was never synced has no segment, so a marker file distinguishes it from a deleted log.
Status ServerDir::CheckLogExists() {
  ASSIGN_OR_RETURN(const auto names, disk_.List(log_dir()));
  if (std::ranges::any_of(names, [](const std::string& name) { return name.starts_with("journal-"); }))
    return {};
  ASSIGN_OR_RETURN(const auto copysets, Copysets());
  if (copysets.empty()) return disk_.WriteFileAtomically(log_dir() + "/journal-begun.log", "");
  return {
      Code::kNotFound,
      fmt::format("the Raft log in {} is missing, so the replicas could lose acknowledged entries or vote "
                  "twice; restore it, or remove this metaserver and add a new one",
                  log_dir())};
}

Status ServerDir::WriteLockInfo(const std::string& text) {
  const std::string content = "process " + std::to_string(::getpid()) + "\n" + text;
  Status written = lock_->Write(0, content);
  if (written.ok()) written = lock_->Truncate(content.size());
  // The text is only informational, so a full disk must not prevent a start.
  return written.code() == Code::kNoSpace ? Status() : written;
}

// The text of WriteLockInfo always starts with this byte. Errors show when the log is written.
void ServerDir::ProbeDisk() {
  if (lock_->Write(0, "p").ok()) (void)lock_->Sync();
}

Status ServerDir::LoadOrCreate(MetaserverId id, std::optional<MetaEngine> engine, bool read_only) {
  const std::string path = dir_ + std::string(kDescription);
  auto text = disk_.ReadWholeFile(path, 64 << 10);
  if (text) {
    ASSIGN_OR_RETURN(const toml::table table, Parse(*text, path, kServerDirFormatWithCuts));
    const auto found = Number(table, "id");
    if (!found || *found > UINT32_MAX)
      return {Code::kCorrupt, fmt::format("{} is corrupt: it has no valid metaserver id", path)};
    if (id != 0 && *found != id) {
      return {Code::kInvalid,
              fmt::format("{} belongs to metaserver {}, not to {}; check --dir and --id", dir_, *found, id)};
    }
    id_ = *found;
    const std::string directory_id = DirectoryId(disk_, dir_);
    if (table["directory_id"].value_or(directory_id) != directory_id) copy_id_ = directory_id;
    const auto made_with =
        ParseEngine(table["engine"].value_or(std::string(EngineName(MetaEngine::kMemory))));
    if (!made_with) return {Code::kCorrupt, path + ": " + made_with.error().message()};
    engine_ = *made_with;
    if (engine && *engine != engine_) {
      return {Code::kInvalid,
              fmt::format("{0} was created with the {1} engine, which cannot be changed; start it with "
                          "--meta-engine {1}, or use a new directory and id for the {2} engine",
                          dir_, EngineName(engine_), EngineName(*engine))};
    }
  } else if (text.error().code() != Code::kNotFound || read_only) {
    return text.error();
  } else {
    if (id == 0 || id > UINT32_MAX) {
      return {Code::kInvalid,
              fmt::format("{} is a new directory and needs a metaserver id; register it with --mds", dir_)};
    }
    id_ = id;
    engine_ = engine.value_or(MetaEngine::kMemory);
    for (const std::string& sub : {log_dir(), dir_ + std::string(kCopysets)})
      RETURN_IF_ERROR(disk_.MakeDir(sub));
    RETURN_IF_ERROR(disk_.SyncDir(dir_));
    RETURN_IF_ERROR(disk_.WriteFileAtomically(
        path, fmt::format("# The data directory of a CurveFS metaserver. Do not edit or add files.\n"
                          "format = {}\nid = {}\ndirectory_id = \"{}\"\nengine = \"{}\"\n",
                          kServerDirFormat, id, DirectoryId(disk_, dir_), EngineName(engine_))));
  }
  auto epoch_text = disk_.ReadWholeFile(dir_ + std::string(kMdsEpochFile), 64);
  if (!epoch_text) return epoch_text.error().code() == Code::kNotFound ? Status() : epoch_text.error();
  const auto term = FromHex(*epoch_text);
  if (!term) {
    return {Code::kCorrupt,
            fmt::format("{}{} is corrupt: it must contain 16 hexadecimal digits", dir_, kMdsEpochFile)};
  }
  mds_epoch_ = *term;
  return {};
}

Status ServerDir::RaiseFormatForCuts() {
  if (raises_format_.exchange(true)) return {};
  const std::string path = dir_ + std::string(kDescription),
                    old = fmt::format("\nformat = {}\n", kServerDirFormat);
  auto text = disk_.ReadWholeFile(path, 64 << 10);
  Status s = StatusOnly(text);
  if (const size_t at = text ? text->find(old) : old.npos; at != old.npos)
    s = disk_.WriteFileAtomically(
        path, text->replace(at, old.size(), fmt::format("\nformat = {}\n", kServerDirFormatWithCuts)));
  raises_format_ = s.ok();
  return s;
}

std::string ServerDir::CopysetDir(raft::GroupId id) const {
  return dir_ + std::string(kCopysets) + "/" + Hex(id.value);
}

Result<std::vector<CopysetDescription>> ServerDir::Copysets() const {
  ASSIGN_OR_RETURN(const auto names, disk_.List(dir_ + std::string(kCopysets)));
  std::vector<CopysetDescription> found;
  for (const std::string& name : names) {
    const auto id = FromHex(name);
    if (!id) continue;  // A destroyed replica or a foreign file.
    const std::string path = CopysetDir(raft::GroupId(*id)) + std::string(kCopysetFile);
    auto text = disk_.ReadWholeFile(path, 64 << 10);
    if (!text && text.error().code() == Code::kNotFound) continue;  // An interrupted creation.
    RETURN_IF_ERROR(StatusOnly(text));
    ASSIGN_OR_RETURN(const CopysetDescription description, ParseCopyset(*text, path));
    if (description.id.value != *id) {
      return Fail(Code::kCorrupt,
                  fmt::format("{} describes copyset {}, but is in the directory of copyset {}", path,
                              description.id, *id));
    }
    found.push_back(description);
  }
  return found;
}

Status ServerDir::WriteDescription(const CopysetDescription& d) {
  const auto too_large = [](auto id) { return id.value > kMaxNumber; };
  if (too_large(d.id) || too_large(d.self) || std::ranges::any_of(d.initial_members.voters, too_large))
    return {Code::kInvalid, "copyset and replica ids must be less than 2^63"};
  if (!IsStorableUuid(d.uuid) || !IsStorableUuid(d.fs_uuid))
    return {Code::kInvalid, "a UUID must have at most 4096 bytes and no control characters"};
  const std::string dir = CopysetDir(d.id);
  RETURN_IF_ERROR(disk_.MakeDir(dir));
  RETURN_IF_ERROR(disk_.SyncDir(dir_ + std::string(kCopysets)));
  return disk_.WriteFileAtomically(dir + std::string(kCopysetFile), FormatCopyset(d));
}

Result<bool> ServerDir::IsWithdrawn(raft::GroupId id) const {
  return disk_.Exists(CopysetDir(id) + std::string(kGone));
}

Status ServerDir::Withdraw(raft::GroupId id) {
  const std::string dir = CopysetDir(id);
  RETURN_IF_ERROR(disk_.Rename(dir, dir + std::string(kGone)));
  return disk_.SyncDir(dir_ + std::string(kCopysets));
}

Result<std::vector<raft::GroupId>> ServerDir::Withdrawn() const {
  ASSIGN_OR_RETURN(const auto names, disk_.List(dir_ + std::string(kCopysets)));
  std::vector<raft::GroupId> found;
  for (std::string_view name : names) {
    if (!name.ends_with(kGone)) continue;
    if (const auto id = FromHex(name.substr(0, name.size() - kGone.size()))) found.emplace_back(*id);
  }
  return found;
}

std::string ServerDir::WithdrawnDir(raft::GroupId id) const {
  return CopysetDir(id) + std::string(kGone);
}

Status ServerDir::RemoveDescription(raft::GroupId id) {
  return RemoveTree(disk_, CopysetDir(id) + std::string(kCopysetFile));
}

Status ServerDir::Retain(raft::GroupId id, Timestamp now) {
  ASSIGN_OR_RETURN(const bool described, disk_.Exists(WithdrawnDir(id) + std::string(kCopysetFile)));
  if (!described) return RemoveTree(disk_, WithdrawnDir(id));
  for (int64_t seconds = now.sec();; ++seconds) {
    const std::string path = CopysetDir(id) + std::string(kDestroyed) + std::to_string(seconds);
    ASSIGN_OR_RETURN(const bool taken, disk_.Exists(path));
    if (taken) continue;
    RETURN_IF_ERROR(disk_.Rename(WithdrawnDir(id), path));
    return disk_.SyncDir(dir_ + std::string(kCopysets));
  }
}

Result<std::vector<RetainedReplica>> ServerDir::Retained() const {
  ASSIGN_OR_RETURN(const auto names, disk_.List(dir_ + std::string(kCopysets)));
  std::vector<RetainedReplica> found;
  for (const std::string& name : names) {
    if (!DestroyedAt(name)) continue;
    const std::string path = dir_ + std::string(kCopysets) + "/" + name;
    const auto text = disk_.ReadWholeFile(path + std::string(kCopysetFile), 64 << 10);
    if (!text) continue;
    if (auto description = ParseCopyset(*text, path)) found.push_back({*std::move(description), path});
  }
  return found;
}

Status ServerDir::PurgeRetained(int64_t cutoff_s) {
  ASSIGN_OR_RETURN(const auto names, disk_.List(dir_ + std::string(kCopysets)));
  for (const std::string& name : names) {
    const auto destroyed = DestroyedAt(name);
    if (!destroyed || *destroyed > cutoff_s) continue;
    const std::string path = dir_ + std::string(kCopysets) + "/" + name;
    // The description goes first, so that a partly deleted replica cannot be restored.
    RETURN_IF_ERROR(RemoveTree(disk_, path + std::string(kCopysetFile)));
    RETURN_IF_ERROR(RemoveTree(disk_, path));
  }
  return {};
}

std::map<MetaserverId, std::string> ServerDir::Peers() const {
  std::map<MetaserverId, std::string> peers;
  const auto text = disk_.ReadWholeFile(dir_ + "/peers", 1 << 20);
  if (!text) return peers;  // Heartbeat replies also carry the addresses.
  std::istringstream lines(*text);
  MetaserverId id = 0;
  for (std::string address; lines >> id >> address;) peers[id] = address;
  peers.erase(0);  // Not a valid id.
  return peers;
}

Status ServerDir::SetPeers(const std::map<MetaserverId, std::string>& peers) {
  std::string text;
  for (const auto& [id, address] : peers) text += std::to_string(id) + " " + address + "\n";
  return disk_.WriteFileAtomically(dir_ + "/peers", text);
}

Status ServerDir::SetMdsEpoch(uint64_t epoch) {
  if (epoch <= mds_epoch_) return {};
  RETURN_IF_ERROR(disk_.WriteFileAtomically(dir_ + std::string(kMdsEpochFile), Hex(epoch)));
  mds_epoch_ = epoch;
  return {};
}

}  // namespace curvefs::metaserver
