// Tokens that authorize mounts of a file system.
#include "common/net/token.h"

#include <utility>
#include <vector>

#include "common/base/wording.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMaxTokens = 1000;  // Per file system. Every metaserver receives all of them.
constexpr size_t kMaxComment = 255;
// Removed with their token. A transaction has at most about 100 rows.
constexpr size_t kMaxMountsPerTxn = 90;

// Accepts an absolute path such as "/a/b" without empty, "." or ".." components.
Status CheckSubdir(const std::string& subdir) {
  if (subdir.empty()) return {};
  bool good = subdir.front() == '/' && subdir.size() > 1 && subdir.size() <= kMaxText;
  for (size_t at = 1; good && at <= subdir.size();) {
    const std::string name = subdir.substr(at, subdir.find('/', at) - at);
    good = !name.empty() && name != "." && name != "..";
    at += name.size() + 1;
  }
  if (good) return {};
  return {Code::kInvalid,
          fmt::format(
              "invalid subdirectory '{}': use a normalized path from the file system's root, such as /a/b",
              subdir)};
}

}  // namespace

const proto::FsToken* FindToken(const State& state, uint32_t fs, const std::string& hash) {
  const proto::FsToken* found = nullptr;
  state.ForEach<proto::FsToken>(TokenPrefix(fs), [&](const proto::FsToken& t) {
    if (t.hash() == hash) found = &t;
  });
  return found;
}

Status CreateFsToken(StateTxn& txn, const proto::CreateFsTokenRequest& request,
                     proto::CreateFsTokenResponse* response) {
  ASSIGN_OR_RETURN(const proto::FsInfo* fs, GetFsByName(txn.state(), request.fs_name()));
  if (request.hash().size() != net::kTokenHashBytes)
    return {Code::kInvalid, "the token hash must be a SHA-256 digest"};
  if (request.comment().size() > kMaxComment)
    return {Code::kInvalid, "a token's comment must have at most 255 bytes"};
  if (request.comment() == kServiceTokenComment)
    return {Code::kInvalid, "this comment is reserved; choose another"};
  // The metadata of a fork of a directory includes that of the rest of its base.
  const bool hides_base =
      fs->has_fork() && fs->root_inode_id() != kRootInode.value && !request.trust_client();
  const std::string subdir = request.subdir().empty() && hides_base ? "/" : request.subdir();
  if (subdir != "/" || !fs->has_fork()) RETURN_IF_ERROR(CheckSubdir(subdir));
  for (const uint32_t anonymous : {request.squash().uid(), request.squash().gid()}) {
    if (request.has_squash() && (anonymous == 0 || anonymous == UINT32_MAX))
      return {Code::kInvalid, "the anonymous uid and gid must be between 1 and 4294967294"};
  }
  if (request.single_use() && txn.state().All<proto::Membership>().empty())
    return {Code::kInvalid,
            "a token for a single use needs a cluster that was created with 'curvefs server init'"};
  RETURN_IF_ERROR(CheckComplete(*fs));
  const uint32_t id = fs->fs_id();
  if (txn.state().Find<proto::FsToken>(RevokedTokenKey(id, request.hash())) != nullptr)
    return {Code::kNotPermitted, "this token of '" + request.fs_name() + "' was revoked; create a new one"};
  if (const auto* same = FindToken(txn.state(), id, request.hash())) {
    *response->mutable_token() = *same;
    response->mutable_token()->clear_hash();
    return {};
  }
  const bool confined = !subdir.empty() && !request.trust_client();
  if (confined && request.serves_cache())
    return {Code::kInvalid,
            "a member of a cache group serves the data of all directories; omit --subdir or --serve-cache"};
  if (txn.state().Count<proto::FsToken>(TokenPrefix(id)) >= kMaxTokens)
    return {Code::kTooBig,
            "file system '" + request.fs_name() + "' has reached the limit of 1000 tokens; revoke some"};
  if (!fs->require_token()) {
    if (fs->has_fork() || !ForksOf(txn.state(), *fs).empty())
      return {Code::kNotSupported,
              "tokens cannot be introduced in a family of forks, because the other members "
              "would expose the same files; delete the forks first"};
    if (const size_t mounts = txn.state().Count<proto::Mountpoint>(MountPrefix(id)); mounts > 0)
      return {Code::kBusy,
              fmt::format("file system '{0}' has {1} without a token, and creating the first token "
                          "makes tokens mandatory; unmount it first ('curvefs fs info {0}' lists the mounts)",
                          request.fs_name(), CountOf(mounts, "mount"))};
    proto::FsInfo closed = *fs;
    closed.set_require_token(true);
    closed.set_require_token_pending(true);
    txn.Put(std::move(closed));
  }
  proto::FsToken token;
  token.set_fs_id(id);
  token.set_token_id(static_cast<uint32_t>(txn.NextIds(kTokenIds)));
  token.set_hash(request.hash());
  token.set_read_only(request.read_only());
  token.set_created_s(request.created_s());
  token.set_expires_s(request.expires_s());
  token.set_comment(request.comment());
  token.set_subdir(subdir);
  token.set_confined(confined);
  token.set_single_use(request.single_use());
  token.set_serves_cache(request.serves_cache());
  if (request.has_squash()) *token.mutable_squash() = request.squash();
  txn.Put(token);
  token.clear_hash();
  *response->mutable_token() = std::move(token);
  return {};
}

Status ListFsTokens(const State& state, const proto::ListFsTokensRequest& request,
                    proto::ListFsTokensResponse* response) {
  ASSIGN_OR_RETURN(const proto::FsInfo* fs, GetFsByName(state, request.fs_name()));
  state.ForEach<proto::FsToken>(TokenPrefix(fs->fs_id()), [&](const proto::FsToken& t) {
    if (t.comment() == kServiceTokenComment) return;
    auto* out = response->add_token();
    *out = t;
    out->clear_hash();
  });
  return {};
}

Status RevokeFsToken(StateTxn& txn, const proto::RevokeFsTokenRequest& request) {
  ASSIGN_OR_RETURN(const proto::FsInfo* fs, GetFsByName(txn.state(), request.fs_name()));
  const uint32_t id = fs->fs_id();
  const auto* found = txn.state().Find<proto::FsToken>(TokenKey(id, request.token_id()));
  if (found != nullptr) {
    RevokeToken(txn, *found);
    return {};
  }
  // The command is repeated to confirm a revocation.
  bool revoked = false;
  txn.state().ForEach<proto::FsToken>(RevokedTokenKey(id, ""), [&](const proto::FsToken& t) {
    revoked |= t.token_id() == request.token_id();
  });
  if (revoked) return {};
  return {Code::kNotFound, fmt::format("file system '{0}' has no token {1}; see 'curvefs fs token list {0}'",
                                       request.fs_name(), request.token_id())};
}

void RevokeToken(StateTxn& txn, proto::FsToken token) {
  std::vector<proto::Mountpoint> mounts;
  txn.state().ForEach<proto::Mountpoint>(MountPrefix(token.fs_id()), [&](const proto::Mountpoint& m) {
    // Any further mounts are rejected at their next session refresh, and then expire.
    if (m.token_id() == token.token_id() && mounts.size() < kMaxMountsPerTxn) mounts.push_back(m);
  });
  for (const proto::Mountpoint& mount : mounts) txn.Remove(mount);
  txn.Remove(token);
  token.set_revoked(true);
  txn.Put(std::move(token));
}

Result<const proto::FsToken*> CheckToken(const State& state, const proto::FsInfo& fs, const std::string& text,
                                         int64_t now_s) {
  if (!fs.require_token()) return nullptr;
  if (text.empty()) {
    return Fail(
        Code::kNotPermitted,
        fmt::format(
            "file system '{}' requires a token; create one with 'curvefs fs token create' and pass it "
            "with --token-file or CURVEFS_TOKEN, or use an invitation",
            fs.fs_name()));
  }
  const proto::FsToken* token = FindToken(state, fs.fs_id(), net::TokenHash(text));
  if (token == nullptr || token->single_use())
    return Fail(
        Code::kNotPermitted,
        fmt::format(
            "the token is not valid for file system '{}', or was revoked; ask an administrator for a new one",
            fs.fs_name()));
  if (token->expires_s() != 0 && now_s >= token->expires_s()) {
    return Fail(Code::kNotPermitted,
                fmt::format("token {} of file system '{}' has expired; ask an administrator for a new one",
                            token->token_id(), fs.fs_name()));
  }
  return token;
}

// A token may act for its own mounts, also after it has expired, so that they can unmount. A valid read-write
// token without restrictions may act for any mount.
Status CheckMountToken(const State& state, const proto::FsInfo& fs, const proto::Mountpoint& mount,
                       const std::string& text, int64_t now_s) {
  if (!fs.require_token()) return {};
  const proto::FsToken* token = FindToken(state, fs.fs_id(), net::TokenHash(text));
  if (token != nullptr && token->token_id() == mount.token_id()) return {};
  const auto valid = CheckToken(state, fs, text, now_s);
  if (valid && !(*valid)->read_only() && (*valid)->subdir().empty() && !(*valid)->has_squash()) return {};
  return {Code::kNotPermitted, "the mount of '" + fs.fs_name() + "' was created with another token"};
}

}  // namespace curvefs::mds
