// The client id names one client process to operators, the MDS and all metaservers.
//
// A mount chooses it at random, and puts it first in the description of its metaserver sessions
// (OpenSessionRequest.owner): "ID HOST PID MOUNT_POINT". The id of any other client is a hash of its
// description.
#pragma once

#include <string>
#include <string_view>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/printable.h"

namespace curvefs::proto {

inline constexpr size_t kClientIdDigits = 12;

inline constexpr char kEvictedError[] =
    "an administrator has evicted this client; unmount it and mount it again";

inline bool IsClientId(std::string_view text) {
  return text.size() == kClientIdDigits && text.find_first_not_of("0123456789abcdef") == text.npos;
}

// Makes an id from 64 random bits.
inline std::string MakeClientId(uint64_t bits) {
  return fmt::format("{:012x}", bits >> 16);
}

inline std::string ClientIdOf(std::string_view session_owner) {
  const std::string_view first = session_owner.substr(0, session_owner.find(' '));
  return IsClientId(first) ? std::string(first) : MakeClientId(Xxh3(session_owner));
}

// Returns "client ID at HOST:MOUNT_POINT" for a mount. The result is printable.
inline std::string DescribeClient(std::string_view session_owner) {
  const std::string id = ClientIdOf(session_owner);
  const size_t host = id.size() + 1, pid = session_owner.find(' ', host);
  const size_t path = pid == session_owner.npos ? pid : session_owner.find(' ', pid + 1);
  if (!session_owner.starts_with(id) || path == session_owner.npos)
    return fmt::format("client {} ({})", id, ToPrintable(session_owner));
  return fmt::format("client {} at {}:{}", id, ToPrintable(session_owner.substr(host, pid - host)),
                     ToPrintable(session_owner.substr(path + 1)));
}

}  // namespace curvefs::proto
