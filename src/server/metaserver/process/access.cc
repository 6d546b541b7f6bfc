#include "server/metaserver/process/access.h"

#include <utility>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/net/token.h"
#include "meta/proto/meta_wire.h"

namespace curvefs::metaserver {
namespace {

constexpr const char* kAccessFile = "/access";
constexpr size_t kMaxAccessFileBytes = size_t{64} << 20;

}  // namespace

Result<std::unique_ptr<Access>> Access::Open(Disk& disk, const std::string& dir) {
  std::unique_ptr<Access> access(new Access(disk, dir + kAccessFile));
  auto bytes = disk.ReadWholeFile(access->path_, kMaxAccessFileBytes);
  if (!bytes) {
    if (bytes.error().code() != Code::kNotFound) return Fail(bytes.error());
    return access;
  }
  proto::AccessRules rules;
  if (!rules.ParseFromString(*bytes))
    return Fail(Code::kCorrupt,
                fmt::format("the access rules in {} are corrupt; if you delete the file, this metaserver "
                            "requires no tokens until the MDS sends the rules again",
                            access->path_));
  Access& opened = *access;
  {
    const MutexLock lock(opened.rules_mu_);
    Merge(rules, &opened.rules_);
    opened.Enforce();
  }
  return access;
}

bool Access::Merge(const proto::AccessRules& from, Rules* into) {
  bool changed = false;
  for (const auto& fs : from.fs()) {
    const auto [entry, new_fs] = into->try_emplace(fs.fs_uuid());
    changed |= new_fs;
    entry->second.fs_id = fs.fs_id();
    entry->second.is_fork = fs.is_fork();
    for (const auto& token : fs.token()) {
      const auto [known, new_token] = entry->second.tokens.try_emplace(token.hash(), token);
      const bool revokes = token.revoked() && !known->second.revoked();
      if (revokes) known->second = token;
      changed |= new_token || revokes;
    }
  }
  return changed;
}

void Access::Enforce() {
  auto table = std::make_shared<Table>();
  std::set<uint64_t> revoked, valid;
  for (const auto& [uuid, fs] : rules_) {
    Rights& rights = (*table)[uuid];
    std::set<std::string> subdirs;
    for (const auto& [hash, token] : fs.tokens) subdirs.insert({token.subdir(), token.trusted_subdir()});
    for (const auto& [hash, token] : fs.tokens) {
      if (hash.size() >= 8) (token.revoked() ? revoked : valid).insert(GetBe(hash.data(), 8));
      if (token.revoked()) continue;
      std::string prefix = token.subdir().empty() ? token.trusted_subdir() : token.subdir();
      if (prefix != "/") prefix += '/';
      const auto below = subdirs.upper_bound(prefix);
      rights[hash] = {
          .read_only = token.read_only(),
          .until = token.expires_s(),
          .subdir = token.subdir().empty() ? nullptr : std::make_shared<std::string>(token.subdir()),
          .squash = token.has_squash() ? FromWire(token.squash()) : meta::Squash(),
          .volume = token.volume(),
          .covers_tenants = below != subdirs.end() && below->starts_with(prefix)};
    }
  }
  for (const uint64_t principal : valid) revoked.erase(principal);
  any_ = !table->empty();
  const MutexLock lock(mu_);
  table_ = std::move(table);
  revoked_ = std::move(revoked);
}

bool Access::IsRevoked(uint64_t principal) const {
  const MutexLock lock(mu_);
  return revoked_.contains(principal);
}

Status Access::Store() {
  if (!dirty_) return {};
  proto::AccessRules all;
  for (const auto& [uuid, fs] : rules_) {
    auto* out = all.add_fs();
    out->set_fs_id(fs.fs_id);
    out->set_fs_uuid(uuid);
    out->set_is_fork(fs.is_fork);
    for (const auto& [hash, token] : fs.tokens) *out->add_token() = token;
  }
  RETURN_IF_ERROR(disk_.WriteFileAtomically(path_, all.SerializeAsString()));
  dirty_ = false;
  return {};
}

Status Access::AddRules(const proto::AccessRules& rules) {
  const MutexLock lock(rules_mu_);
  if (Merge(rules, &rules_)) {
    dirty_ = true;
    Enforce();
  }
  return Store();
}

Status Access::RemoveFileSystem(const std::string& fs_uuid) {
  const MutexLock lock(rules_mu_);
  if (rules_.erase(fs_uuid) > 0) {
    dirty_ = true;
    Enforce();
  }
  return Store();
}

proto::AccessRules Access::RulesMissingFrom(const proto::AccessRules& base) const {
  Rules known;
  Merge(base, &known);
  proto::AccessRules extra;
  const MutexLock lock(rules_mu_);
  for (const auto& [uuid, fs] : rules_) {
    const bool fs_is_known = known.contains(uuid);
    const auto& tokens = known[uuid].tokens;
    proto::AccessRules::Fs out;
    out.set_fs_id(fs.fs_id);
    out.set_fs_uuid(uuid);
    out.set_is_fork(fs.is_fork);
    for (const auto& [hash, token] : fs.tokens) {
      const auto same = tokens.find(hash);
      if (same == tokens.end() || (token.revoked() && !same->second.revoked())) *out.add_token() = token;
    }
    if (!fs_is_known || out.token_size() > 0) *extra.add_fs() = std::move(out);
  }
  return extra;
}

Result<Access::Right> Access::Check(const Request& request, Timestamp now) const {
  if (!any_ && !request.needs_rules) return Right();
  std::shared_ptr<const Table> table;
  {
    const MutexLock lock(mu_);
    table = table_;
  }
  const auto fs = table->find(request.fs_uuid);
  if (fs == table->end() && request.needs_rules) {
    return Fail(Code::kUnavailable,
                fmt::format("the metaserver has not received the tokens of file system {} yet", request.fs));
  }
  if (fs == table->end()) return Right();
  if (request.token.empty()) {
    return Fail(Code::kNotPermitted,
                "the file system needs a token; create one with 'curvefs fs token create' and pass it with "
                "--token-file or CURVEFS_TOKEN, or use an invitation");
  }
  const auto right = fs->second.find(net::TokenHash(request.token));
  if (right == fs->second.end()) {
    return Fail(Code::kNotPermitted,
                fmt::format("the token is not valid for file system {} or has been revoked; ask an "
                            "administrator for a new one",
                            request.fs));
  }
  if (right->second.until != 0 && now.sec() >= right->second.until) {
    return Fail(Code::kNotPermitted,
                fmt::format("the token for file system {} has expired; ask an administrator for a new one",
                            request.fs));
  }
  if (request.mutates && right->second.read_only) {
    return Fail(Code::kNotPermitted,
                fmt::format("the token for file system {} is read-only; writing needs a read-write token",
                            request.fs));
  }
  return right->second;
}

}  // namespace curvefs::metaserver
