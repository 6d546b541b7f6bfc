// The access rules that metaservers enforce, and their recovery after an etcd restore.
#include <algorithm>
#include <map>
#include <string>
#include <utility>

#include "common/net/token.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

bool IsWellFormed(const proto::AccessRules::Token& token) {
  return token.hash().size() == net::kTokenHashBytes && token.ByteSizeLong() <= 2 * kMaxText;
}

proto::FsToken RecordOf(uint32_t fs, const proto::AccessRules::Token& rule) {
  proto::FsToken token;
  token.set_fs_id(fs);
  token.set_token_id(rule.token_id());
  token.set_hash(rule.hash());
  token.set_read_only(rule.read_only());
  token.set_created_s(rule.created_s());
  token.set_expires_s(rule.expires_s());
  token.set_comment(rule.comment());
  token.set_confined(!rule.subdir().empty());
  token.set_subdir(token.confined() ? rule.subdir() : rule.trusted_subdir());
  token.set_revoked(rule.revoked());
  token.set_serves_cache(rule.serves_cache());
  if (rule.has_squash()) *token.mutable_squash() = rule.squash();
  return token;
}

void RestoreToken(StateTxn& txn, proto::FsToken token) {
  // A metaserver that reports late may bring a token whose id has been allocated again.
  if (token.token_id() == 0 || token.token_id() > kMaxPlausibleId ||
      (!token.revoked() && txn.state().Find<proto::FsToken>(KeyOf(token)) != nullptr)) {
    // Not by StateTxn::NextIds, which fails until the reports are complete.
    token.set_token_id(static_cast<uint32_t>(txn.state().ValueOf(kTokenIds) + 1));
  }
  SkipIds(txn, kTokenIds, token.token_id());
  txn.Put(std::move(token));
}

bool RestoreRuleOf(StateTxn& txn, const proto::FsInfo& fs, const proto::AccessRules::Fs& reported) {
  if (!fs.require_token()) {
    proto::FsInfo restricted = fs;
    restricted.set_require_token(true);
    restricted.set_require_token_pending(true);
    txn.Put(std::move(restricted));
    return true;
  }
  std::map<std::string, const proto::FsToken*> valid;  // by hash
  txn.state().ForEach<proto::FsToken>(TokenPrefix(fs.fs_id()),
                                      [&](const proto::FsToken& t) { valid[t.hash()] = &t; });
  for (const auto& rule : reported.token()) {
    if (!IsWellFormed(rule)) continue;
    if (txn.state().Find<proto::FsToken>(RevokedTokenKey(fs.fs_id(), rule.hash())) != nullptr) continue;
    const auto known = valid.find(rule.hash());
    if (known == valid.end()) {
      RestoreToken(txn, RecordOf(fs.fs_id(), rule));
      return true;
    }
    if (rule.revoked()) {
      RevokeToken(txn, *known->second);
      return true;
    }
  }
  return false;
}

}  // namespace

void FillAccess(const State& state, uint32_t id, proto::AccessRules* rules) {
  if (id == 0) return FillAccess(state, rules);  // A shared copyset can hold any file system.
  const auto* fs = state.FindFs(id);
  // Rules cannot be withdrawn, and the settings of an incomplete file system may still be replaced.
  if (fs == nullptr || !fs->require_token() || fs->incomplete()) return;
  auto* out = rules->add_fs();
  out->set_fs_id(id);
  out->set_fs_uuid(fs->uuid());
  out->set_is_fork(fs->has_fork());
  const auto add = [&](const proto::FsToken& t) {
    if (t.single_use()) return;
    auto* token = out->add_token();
    token->set_hash(t.hash());
    token->set_token_id(t.token_id());
    token->set_revoked(t.revoked());
    if (t.revoked()) return;
    token->set_read_only(t.read_only());
    token->set_expires_s(t.expires_s());
    token->set_created_s(t.created_s());
    token->set_comment(t.comment());
    token->set_serves_cache(t.serves_cache());
    token->set_volume(fs->has_volume());
    if (t.has_squash()) *token->mutable_squash() = t.squash();
    *(t.confined() ? token->mutable_subdir() : token->mutable_trusted_subdir()) = t.subdir();
  };
  state.ForEach<proto::FsToken>(TokenPrefix(id), add);
  state.ForEach<proto::FsToken>(RevokedTokenKey(id, ""), add);
}

void FillAccess(const State& state, proto::AccessRules* rules) {
  for (const auto& [key, fs] : state.All<proto::FsInfo>()) {
    if (fs.require_token()) FillAccess(state, fs.fs_id(), rules);
  }
}

std::string AccessDigest(const proto::AccessRules& rules) {
  return net::TokenHash(rules.SerializeAsString());
}

bool RestoreAccessRule(StateTxn& txn, const proto::AccessRules& reported) {
  return std::ranges::any_of(reported.fs(), [&](const proto::AccessRules::Fs& rules) {
    const auto* fs = txn.state().FindFs(rules.fs_id());
    return fs != nullptr && fs->uuid() == rules.fs_uuid() && fs->state() != proto::FS_DELETING &&
           RestoreRuleOf(txn, *fs, rules);
  });
}

}  // namespace curvefs::mds
