#include "client/local_state/mount_source.h"

#include <algorithm>
#include <utility>

#include "common/base/format.h"

namespace curvefs::fs {
namespace {

constexpr std::string_view kMds = "mds://";

}  // namespace

bool IsClusterSource(std::string_view text) {
  return text.starts_with(kMds);
}

std::string MountSource::ToString() const {
  std::string list;
  for (const net::Address& address : servers) list += (list.empty() ? "" : ",") + address.ToString();
  return fmt::format("{}{}/{}", kMds, list, fs);
}

Result<MountSource> ParseMountSource(std::string_view text) {
  const auto wrong = [text](const std::string& why) {
    return Fail(
        Code::kInvalid,
        fmt::format("invalid source '{}': {}; expected mds://HOST:PORT[,HOST:PORT...]/NAME", text, why));
  };
  if (!IsClusterSource(text)) return wrong("it does not begin with mds://");
  text.remove_prefix(kMds.size());
  const size_t slash = text.rfind('/');
  if (slash == text.npos || slash + 1 == text.size()) return wrong("the file system name is missing");
  MountSource source{.fs = std::string(text.substr(slash + 1))};
  for (std::string_view list = text.substr(0, slash); !list.empty();) {
    const size_t comma = std::min(list.find(','), list.size());
    auto address = net::ParseAddress(list.substr(0, comma));
    if (!address) return wrong(address.error().message());
    source.servers.push_back(*std::move(address));
    list.remove_prefix(std::min(comma + 1, list.size()));
  }
  if (source.servers.empty()) return wrong("the server address is missing");
  return source;
}

}  // namespace curvefs::fs
