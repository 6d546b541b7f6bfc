#include "metaserver/process/server_dir.h"

#include <unistd.h>

#include <algorithm>
#include <charconv>
#include <optional>
#include <sstream>

#include "base/directory_id.h"
#include "base/private_path.h"
#include "base/toml.h"

namespace curvefs::metaserver {
namespace {

constexpr std::string_view kDescription = "/curvefs-metaserver.toml";
constexpr std::string_view kOffice = "/office";
constexpr std::string_view kCopysets = "/copysets";
constexpr std::string_view kCopysetFile = "/copyset.toml";
constexpr std::string_view kGone = ".gone";
constexpr std::string_view kDestroyed = ".destroyed-";
constexpr size_t kMaxUuid = 4096;
constexpr uint64_t kMaxNumber = INT64_MAX;  // toml's

std::string Hex(uint64_t value) {
  std::string digits(16, '0');
  for (int i = 15; i >= 0; --i, value >>= 4) digits[static_cast<size_t>(i)] = "0123456789abcdef"[value & 15];
  return digits;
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
  if (!parsed) return Fail(Code::kCorrupt, path + ": " + std::string(parsed.error().description()));
  toml::table table = std::move(parsed).table();
  const int64_t format = table["format"].value_or(int64_t{0});
  if (format < 1) return Fail(Code::kCorrupt, path + " does not say which format it has");
  if (format > newest) {
    return Fail(Code::kUnsupportedVersion, path + " has format " + std::to_string(format) +
                                               ", of a newer curvefs-metaserver; this one knows " +
                                               std::to_string(newest));
  }
  return table;
}

// An absent one is `fallback`; anything else than a positive number is malformed.
std::optional<uint64_t> Number(const toml::table& table, const char* key,
                               std::optional<uint64_t> fallback = {}) {
  if (!table.contains(key)) return fallback;
  const auto value = table[key].value<int64_t>();
  return value && *value > 0 ? std::optional(static_cast<uint64_t>(*value)) : std::nullopt;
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

// The time in the name of a retained replica; nothing for any other name.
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

Status RemoveTree(Disk& disk, const std::string& path) {
  // Tried first, so that a symbolic link is not followed.
  const Status removed = disk.Remove(path);
  if (removed.ok()) return {};
  const auto names = disk.List(path);
  if (!names) return removed.code() == Code::kNotFound ? Status() : names.error();
  for (const std::string& name : *names) RETURN_IF_ERROR(RemoveTree(disk, path + "/" + name));
  return disk.RemoveDir(path);
}

std::string FormatCopyset(const CopysetDescription& d) {
  return "# A copyset of this metaserver; nothing here is meant to be edited.\n"
         "format = " +
         std::to_string(kCopysetFormat) + "\ncopyset = " + std::to_string(d.id.value) +
         "\nreplica = " + std::to_string(d.self.value) + "\nfirst_voters = " + ListOf(d.first.voters) +
         "\nfs = " + std::to_string(d.fs.value) + "\nhash_seed = \"" + Hex(d.hash_seed) +
         "\"\nchunk_size = " + std::to_string(d.chunk_size) + "\nuuid = " + Quoted(d.uuid) +
         "\nfs_uuid = " + Quoted(d.fs_uuid) + "\n";
}

Result<CopysetDescription> ParseCopyset(std::string_view text, const std::string& path) {
  ASSIGN_OR_RETURN(const toml::table table, Parse(text, path, kCopysetFormat));
  const auto id = Number(table, "copyset"), self = Number(table, "replica"), fs = Number(table, "fs"),
             chunk = Number(table, "chunk_size");
  const auto seed = FromHex(table["hash_seed"].value_or(std::string()));
  const toml::array* voters = table["first_voters"].as_array();
  const Status malformed(Code::kCorrupt, path + " is not the description of a copyset");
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
    d.first.voters.emplace_back(static_cast<uint64_t>(*value));
  }
  if (!std::ranges::is_sorted(d.first.voters)) return Fail(malformed);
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
    if (name == "registration.toml") continue;          // made before its first start
    if (name == "copysets" || name == "log") continue;  // its own first start did not end
    return Fail(Code::kExists, server->dir_ + " is not empty, and not the directory of a metaserver ('" +
                                   name + "' is in it)");
  }
  RETURN_IF_ERROR(server->TakeLock(false));
  RETURN_IF_ERROR(server->ReadOrMake(id, engine, false));
  return server;
}

Result<std::unique_ptr<ServerDir>> ServerDir::OpenToRead(Disk& disk, std::string dir) {
  std::unique_ptr<ServerDir> server(new ServerDir(disk, std::move(dir)));
  ASSIGN_OR_RETURN(const bool there, disk.Exists(server->dir_ + std::string(kDescription)));
  if (!there) return Fail(Code::kNotFound, server->dir_ + " is not the directory of a metaserver");
  RETURN_IF_ERROR(server->TakeLock(true));
  RETURN_IF_ERROR(server->ReadOrMake(0, {}, true));
  return server;
}

Status ServerDir::TakeLock(bool read_only) {
  RETURN_IF_ERROR(CheckPrivateDirectory(disk_, dir_));
  const std::string path = dir_ + "/LOCK";
  auto lock = disk_.Lock(path);
  if (!lock) {
    if (lock.error().code() != Code::kBusy) return lock.error();
    auto holder = disk_.ReadWholeFile(path, 4096);
    std::string who = holder ? holder->substr(0, holder->find('\n')) : std::string();
    if (who.empty()) who = "another process";
    return {Code::kBusy, dir_ + " is in use by " + who};
  }
  lock_ = *std::move(lock);
  return read_only ? Status() : Announce("");
}

// A log that nothing was synced to yet has no segment: a file tells it from one that is gone.
Status ServerDir::CheckLogIsThere() {
  ASSIGN_OR_RETURN(const auto names, disk_.List(log_dir()));
  if (std::ranges::any_of(names, [](const std::string& name) { return name.starts_with("journal-"); }))
    return {};
  ASSIGN_OR_RETURN(const auto copysets, Copysets());
  if (copysets.empty()) return disk_.WriteFileAtomically(log_dir() + "/journal-begun.log", "");
  return {Code::kNotFound, log_dir() +
                               ": the log is gone, and with it what the replicas here have "
                               "promised; bring it back, or remove this metaserver and add a new one"};
}

Status ServerDir::Announce(const std::string& text) {
  const std::string content = "process " + std::to_string(::getpid()) + "\n" + text;
  Status written = lock_->Write(0, content);
  if (written.ok()) written = lock_->Truncate(content.size());
  // It is for people and tools: a full disk does not keep the server from starting.
  return written.code() == Code::kNoSpace ? Status() : written;
}

Status ServerDir::ReadOrMake(MetaserverId id, std::optional<MetaEngine> engine, bool read_only) {
  const std::string path = dir_ + std::string(kDescription);
  auto text = disk_.ReadWholeFile(path, 64 << 10);
  if (text) {
    ASSIGN_OR_RETURN(const toml::table table, Parse(*text, path, kServerDirFormat));
    const auto found = Number(table, "id");
    if (!found || *found > UINT32_MAX) return {Code::kCorrupt, path + " does not say whose it is"};
    if (id != 0 && *found != id) {
      return {Code::kInvalid,
              dir_ + " belongs to metaserver " + std::to_string(*found) + ", not to " + std::to_string(id)};
    }
    id_ = *found;
    const std::string directory_id = DirectoryId(disk_, dir_);
    if (table["directory_id"].value_or(directory_id) != directory_id) copy_id_ = directory_id;
    const auto made_with =
        ParseEngine(table["engine"].value_or(std::string(EngineName(MetaEngine::kMemory))));
    if (!made_with) return {Code::kCorrupt, path + ": " + made_with.error().message()};
    engine_ = *made_with;
    if (engine && *engine != engine_) {
      const std::string made(EngineName(engine_)), wanted(EngineName(*engine));
      return {Code::kInvalid, dir_ + " was made with the " + made + " engine, and keeps it: start it with " +
                                  "--meta-engine " + made + "; a metaserver with the " + wanted +
                                  " engine needs a directory and an id of its own"};
    }
  } else if (text.error().code() != Code::kNotFound || read_only) {
    return text.error();
  } else {
    if (id == 0 || id > UINT32_MAX) {
      return {Code::kInvalid,
              dir_ + " is new: say which metaserver it is for (--id, or --listen with an address of --join)"};
    }
    id_ = id;
    engine_ = engine.value_or(MetaEngine::kMemory);
    const bool plain = engine_ == MetaEngine::kMemory;
    for (const std::string& sub : {log_dir(), dir_ + std::string(kCopysets)})
      RETURN_IF_ERROR(disk_.MakeDir(sub));
    RETURN_IF_ERROR(disk_.SyncDir(dir_));
    RETURN_IF_ERROR(disk_.WriteFileAtomically(
        path,
        "# This directory holds the metadata of a metaserver of CurveFS: curvefs metaserver --dir DIR\n"
        "# Its files are no one else's business; nothing here is meant to be edited.\nformat = " +
            std::to_string(plain ? 1 : kServerDirFormat) + "\nid = " + std::to_string(id) +
            "\ndirectory_id = \"" + DirectoryId(disk_, dir_) + "\"\n" +
            (plain ? "" : "engine = \"" + std::string(EngineName(engine_)) + "\"\n")));
  }
  auto office = disk_.ReadWholeFile(dir_ + std::string(kOffice), 64);
  if (!office) return office.error().code() == Code::kNotFound ? Status() : office.error();
  const auto term = FromHex(*office);
  if (!term) return {Code::kCorrupt, dir_ + std::string(kOffice) + " is not a term of office"};
  office_term_ = *term;
  return {};
}

std::string ServerDir::CopysetDir(raft::GroupId id) const {
  return dir_ + std::string(kCopysets) + "/" + Hex(id.value);
}

Result<std::vector<CopysetDescription>> ServerDir::Copysets() const {
  ASSIGN_OR_RETURN(const auto names, disk_.List(dir_ + std::string(kCopysets)));
  std::vector<CopysetDescription> found;
  for (const std::string& name : names) {
    const auto id = FromHex(name);
    if (!id) continue;  // on its way out, or a stranger's
    const std::string path = CopysetDir(raft::GroupId(*id)) + std::string(kCopysetFile);
    auto text = disk_.ReadWholeFile(path, 64 << 10);
    if (!text && text.error().code() == Code::kNotFound) continue;  // a creation that did not get so far
    RETURN_IF_ERROR(text ? Status() : text.error());
    ASSIGN_OR_RETURN(const CopysetDescription description, ParseCopyset(*text, path));
    if (description.id.value != *id) return Fail(Code::kCorrupt, path + " describes another copyset");
    found.push_back(description);
  }
  return found;
}

Status ServerDir::Describe(const CopysetDescription& d) {
  const auto too_large = [](auto id) { return id.value > kMaxNumber; };
  if (too_large(d.id) || too_large(d.self) || std::ranges::any_of(d.first.voters, too_large))
    return {Code::kInvalid, "an id over 2^63 - 1"};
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

Status ServerDir::Erase(raft::GroupId id) {
  return RemoveTree(disk_, WithdrawnDir(id));
}

std::string ServerDir::WithdrawnDir(raft::GroupId id) const {
  return CopysetDir(id) + std::string(kGone);
}

Status ServerDir::Undescribe(raft::GroupId id) {
  return RemoveTree(disk_, CopysetDir(id) + std::string(kCopysetFile));
}

Status ServerDir::Retain(raft::GroupId id, Timestamp now) {
  ASSIGN_OR_RETURN(const bool described, disk_.Exists(WithdrawnDir(id) + std::string(kCopysetFile)));
  if (!described) return Erase(id);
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
    const auto destroyed = DestroyedAt(name);
    if (!destroyed) continue;
    const std::string path = dir_ + std::string(kCopysets) + "/" + name;
    const auto text = disk_.ReadWholeFile(path + std::string(kCopysetFile), 64 << 10);
    if (!text) continue;
    if (auto description = ParseCopyset(*text, path))
      found.push_back({*std::move(description), path, *destroyed});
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
  if (!text) return peers;  // a help only: heartbeats bring them, too
  std::istringstream lines(*text);
  MetaserverId id = 0;
  for (std::string address; lines >> id >> address;) peers[id] = address;
  peers.erase(0);  // nobody
  return peers;
}

Status ServerDir::SetPeers(const std::map<MetaserverId, std::string>& peers) {
  std::string text;
  for (const auto& [id, address] : peers) text += std::to_string(id) + " " + address + "\n";
  return disk_.WriteFileAtomically(dir_ + "/peers", text);
}

Status ServerDir::SetOfficeTerm(uint64_t term) {
  if (term <= office_term_) return {};
  RETURN_IF_ERROR(disk_.WriteFileAtomically(dir_ + std::string(kOffice), Hex(term)));
  office_term_ = term;
  return {};
}

}  // namespace curvefs::metaserver
