// Tokens: by which file systems are mounted.
#include "net/token.h"

#include <utility>
#include <vector>

#include "mds/ops/operations.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMostTokens = 1000;  // of a file system: metaservers are told of all
constexpr size_t kMaxComment = 255;
constexpr size_t kMountsAtOnce = 90;  // ended with their token: a change has a hundred rows at most

// "/a/b": absolute, nothing empty, and no way up.
Status CheckSubdir(const std::string& subdir) {
  if (subdir.empty()) return {};
  bool good = subdir.front() == '/' && subdir.size() > 1 && subdir.size() <= kMaxText;
  for (size_t at = 1; good && at <= subdir.size();) {
    const std::string name = subdir.substr(at, subdir.find('/', at) - at);
    good = !name.empty() && name != "." && name != "..";
    at += name.size() + 1;
  }
  if (good) return {};
  return {Code::kInvalid, "'" + subdir + "' is no directory from the root of the file system on, as /a/b is"};
}

template <typename F>
const proto::FsToken* FindToken(const State& state, uint32_t fs, F is_it) {
  const proto::FsToken* found = nullptr;
  state.ForEach<proto::FsToken>(TokenPrefix(fs), [&](const proto::FsToken& t) {
    if (is_it(t)) found = &t;
  });
  return found;
}

}  // namespace

Status CreateFsToken(StateTxn& draft, const proto::CreateFsTokenRequest& request,
                     proto::CreateFsTokenResponse* response) {
  ASSIGN_OR_RETURN(const proto::FsInfo* fs, Named(draft.state(), request.fs_name()));
  if (request.hash().size() != net::kTokenHashBytes)
    return {Code::kInvalid, "a token is recorded by its SHA-256"};
  if (request.comment().size() > kMaxComment) return {Code::kInvalid, "a comment has at most 255 bytes"};
  RETURN_IF_ERROR(CheckSubdir(request.subdir()));
  RETURN_IF_ERROR(CheckComplete(*fs));
  const uint32_t id = fs->fs_id();
  if (draft.state().Find<proto::FsToken>(RevokedTokenKey(id, request.hash())) != nullptr)
    return {Code::kNotPermitted, "this token of '" + request.fs_name() + "' was revoked; create a new one"};
  if (const auto* same =
          FindToken(draft.state(), id, [&](const auto& t) { return t.hash() == request.hash(); })) {
    *response->mutable_token() = *same;
    response->mutable_token()->clear_hash();
    return {};
  }
  const bool confined = !request.subdir().empty() && !request.trust_client();
  if (confined && draft.state().Find<proto::Partition>(PartitionKey(id, 1)) != nullptr)
    return {Code::kNotSupported,
            "'" + request.fs_name() +
                "' has several partitions, so no metaserver can tell what is below a directory; make a file "
                "system of its own for it, or add --trust-client"};
  size_t tokens = 0, mounts = 0;
  draft.state().ForEach<proto::FsToken>(TokenPrefix(id), [&](const auto&) { ++tokens; });
  if (tokens >= kMostTokens)
    return {Code::kTooBig, "'" + request.fs_name() + "' has 1000 tokens already; revoke some"};
  if (!fs->require_token()) {
    draft.state().ForEach<proto::Mountpoint>(MountPrefix(id), [&](const auto&) { ++mounts; });
    if (mounts > 0)
      return {Code::kBusy, "'" + request.fs_name() + "' is mounted " + std::to_string(mounts) +
                               " times without a token, and from the first token on it is mounted with one "
                               "only: unmount it first ('curvefs fs info' shows where)"};
    proto::FsInfo closed = *fs;
    closed.set_require_token(true);
    closed.set_require_token_pending(true);
    draft.Put(std::move(closed));
  }
  proto::FsToken token;
  token.set_fs_id(id);
  token.set_token_id(static_cast<uint32_t>(draft.NextIds(kTokenIds)));
  token.set_hash(request.hash());
  token.set_read_only(request.read_only());
  token.set_created_s(request.created_s());
  token.set_expires_s(request.expires_s());
  token.set_comment(request.comment());
  token.set_subdir(request.subdir());
  token.set_confined(confined);
  draft.Put(token);
  token.clear_hash();
  *response->mutable_token() = std::move(token);
  return {};
}

Status ListFsTokens(const State& state, const proto::ListFsTokensRequest& request,
                    proto::ListFsTokensResponse* response) {
  ASSIGN_OR_RETURN(const proto::FsInfo* fs, Named(state, request.fs_name()));
  state.ForEach<proto::FsToken>(TokenPrefix(fs->fs_id()), [&](const proto::FsToken& t) {
    auto* out = response->add_token();
    *out = t;
    out->clear_hash();
  });
  return {};
}

Status RevokeFsToken(StateTxn& draft, const proto::RevokeFsTokenRequest& request) {
  ASSIGN_OR_RETURN(const proto::FsInfo* fs, Named(draft.state(), request.fs_name()));
  const uint32_t id = fs->fs_id();
  const auto* found = draft.state().Find<proto::FsToken>(TokenKey(id, request.token_id()));
  if (found != nullptr) {
    RevokeToken(draft, *found);
    return {};
  }
  // The command is repeated to confirm a revocation.
  bool revoked = false;
  draft.state().ForEach<proto::FsToken>(RevokedTokenKey(id, ""), [&](const proto::FsToken& t) {
    revoked |= t.token_id() == request.token_id();
  });
  if (revoked) return {};
  return {Code::kNotFound, "'" + request.fs_name() + "' has no token " + std::to_string(request.token_id())};
}

void RevokeToken(StateTxn& draft, proto::FsToken token) {
  std::vector<proto::Mountpoint> mounts;
  draft.state().ForEach<proto::Mountpoint>(MountPrefix(token.fs_id()), [&](const proto::Mountpoint& m) {
    // The others are refused when they refresh their session, and end with it.
    if (m.token_id() == token.token_id() && mounts.size() < kMountsAtOnce) mounts.push_back(m);
  });
  for (const proto::Mountpoint& mount : mounts) draft.Remove(mount);
  draft.Remove(token);
  token.set_revoked(true);
  draft.Put(std::move(token));
}

Result<const proto::FsToken*> CheckToken(const State& state, const proto::FsInfo& fs, const std::string& text,
                                         int64_t now_s) {
  if (!fs.require_token()) return nullptr;
  if (text.empty()) {
    return Fail(Code::kNotPermitted,
                "'" + fs.fs_name() +
                    "' is mounted with a token only: --token-file FILE, or CURVEFS_TOKEN "
                    "in the environment; 'curvefs fs token create' makes one");
  }
  const std::string hash = net::TokenHash(text);
  const proto::FsToken* token = FindToken(state, fs.fs_id(), [&](const auto& t) { return t.hash() == hash; });
  if (token == nullptr)
    return Fail(Code::kNotPermitted,
                "the token is none of '" + fs.fs_name() + "', or was revoked: ask for another one");
  if (token->expires_s() != 0 && now_s >= token->expires_s()) {
    return Fail(Code::kNotPermitted, "the token (" + std::to_string(token->token_id()) + ") of '" +
                                         fs.fs_name() + "' has expired: ask for another one");
  }
  return token;
}

// A token may act for its own mounts, also after it has expired, so that they can unmount. A valid read-write
// token for the whole file system may act for any mount, such as one that died at the same mount point.
Status CheckMountToken(const State& state, const proto::FsInfo& fs, const proto::Mountpoint& mount,
                       const std::string& text, int64_t now_s) {
  if (!fs.require_token()) return {};
  const std::string hash = net::TokenHash(text);
  const proto::FsToken* token = FindToken(state, fs.fs_id(), [&](const auto& t) { return t.hash() == hash; });
  if (token != nullptr && token->token_id() == mount.token_id()) return {};
  const auto valid = CheckToken(state, fs, text, now_s);
  if (valid && !(*valid)->read_only() && (*valid)->subdir().empty()) return {};
  return {Code::kNotPermitted, "the mount of '" + fs.fs_name() + "' was made with another token"};
}

Status CheckNoConfinedTokens(const State& state, uint32_t fs) {
  const proto::FsToken* token = FindToken(state, fs, [](const auto& t) { return t.confined(); });
  if (token == nullptr) return {};
  return {Code::kNotSupported,
          "token " + std::to_string(token->token_id()) + " is confined to " + token->subdir() +
              ", which needs one partition; revoke it, and make another with --trust-client"};
}

}  // namespace curvefs::mds
