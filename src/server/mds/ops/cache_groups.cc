// The membership of cache groups. See docs/design/data.md.
#include <algorithm>

#include "common/base/gcm.h"
#include "common/net/hello.h"
#include "meta/proto/shared_numbers.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

constexpr int64_t kRejoinSeconds = 20;  // All members contact a new leader within this time.
constexpr size_t kMaxGroupName = 64, kMaxMemberBytes = 512;

Result<proto::CacheMember> CheckMember(proto::CacheMember member, const std::string& sender) {
  ASSIGN_OR_RETURN(net::Address address, net::ParseAddress(member.address()));
  if (member.id() == 0 || member.capacity() == 0 || member.ticket().size() != DataKey::kBytes ||
      member.ByteSizeLong() > kMaxMemberBytes)
    return Fail(Code::kInvalid, "the description of the cache group member is incomplete or too long");
  if (address.host.empty() || net::IsWildcardHost(address.host)) address.host = sender;
  member.set_address(address.ToString());
  member.clear_subdir();
  return member;
}

// Returns the file systems whose members a client of `fs` may ask, each with the directory to which the
// requests of a confined client are limited there.
std::map<uint32_t, std::string> FindSharers(const State& state, const OpContext& context,
                                            const proto::FsInfo& fs, const proto::FsToken* token) {
  std::map<uint32_t, std::string> sharers;
  std::string subdir = token != nullptr ? token->subdir() : "";
  for (const proto::FsInfo* ancestor : LineageOf(state, fs)) {
    sharers[ancestor->fs_id()] = subdir;
    subdir = ancestor->fork().private_info().path() + (subdir == "/" ? "" : subdir);
    if (subdir.empty()) subdir = "/";
  }
  const uint32_t family = FamilyOf(state, fs).fs_id();
  for (const auto& [key, member] : context.cache_members) {
    const proto::FsInfo* other =
        token == nullptr || token->serves_cache() ? state.FindFs(key.first) : nullptr;
    if (other != nullptr && other->fork().family_fs_id() == family) sharers.try_emplace(key.first);
  }
  return sharers;
}

}  // namespace

Status JoinCacheGroup(const State& state, OpContext& context, const proto::JoinCacheGroupRequest& request,
                      const std::string& sender, proto::JoinCacheGroupResponse* response) {
  RETURN_IF_ERROR(context.reports);  // The state may be a restored backup that lacks a revocation.
  const uint32_t id = request.fs_id();
  const int64_t now_s = context.now_s();
  const auto* fs = state.FindFs(id);
  const auto* mount = state.Find<proto::Mountpoint>(MountKey(id, request.session_id()));
  if (fs == nullptr || mount == nullptr) return {Code::kFenced, "the session has ended"};
  ASSIGN_OR_RETURN(const proto::FsToken* token, CheckToken(state, *fs, request.token(), now_s));
  if (token != nullptr && token->token_id() != mount->token_id())
    return {Code::kNotPermitted, "the session was created with another token"};
  if (request.group().empty() || request.group().size() > kMaxGroupName)
    return {Code::kInvalid, "the name of a cache group must have 1 to 64 bytes"};
  std::optional<proto::CacheMember> own;
  if (request.has_member()) {
    if (token != nullptr && !token->serves_cache())
      return {Code::kNotPermitted, "the token may not serve a cache group; create one with --serve-cache"};
    ASSIGN_OR_RETURN(own, CheckMember(request.member(), sender));
  }

  auto& members = context.cache_members;
  members.erase({id, request.session_id()});
  for (const auto& [sharer, subdir] : FindSharers(state, context, *fs, token)) {
    for (auto it = members.lower_bound({sharer, 0}); it != members.end() && it->first.first == sharer;) {
      const auto current = it++;
      const auto& [group, member, expires_s] = current->second;
      if (group != request.group()) continue;
      const auto* other = state.Find<proto::Mountpoint>(MountKey(sharer, current->first.second));
      const bool same_id = own && own->id() == member.id();
      if (other == nullptr || (same_id && request.first() && sharer == id) ||
          (expires_s != 0 && now_s >= expires_s) ||
          (fs->require_token() &&
           state.Find<proto::FsToken>(TokenKey(sharer, other->token_id())) == nullptr)) {
        members.erase(current);
        continue;
      }
      if (same_id) own->set_id(own->id() ^ own->incarnation());
      proto::CacheMember& listed = *response->add_member() = member;
      if (token == nullptr || !token->confined()) continue;
      listed.set_ticket(std::string(HmacSha256(member.ticket(), subdir).view()));
      if (sharer != id) listed.set_subdir(subdir);
    }
  }
  response->set_partial(now_s - context.elected_s < kRejoinSeconds);
  if (!own) return {};
  if (std::cmp_greater_equal(response->member_size(), proto::kMaxCacheGroupMembers)) {
    return {
        Code::kNoSpace,
        fmt::format(
            "the cache group has reached the limit of {} members; give further clients --cache-listen none",
            proto::kMaxCacheGroupMembers)};
  }
  response->set_own_id(own->id());
  *response->add_member() = *own;
  members[{id, request.session_id()}] = {request.group(), *own, token != nullptr ? token->expires_s() : 0};
  return {};
}

}  // namespace curvefs::mds
