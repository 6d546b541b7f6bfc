#include "client/host/mount_source.h"

#include <algorithm>
#include <charconv>
#include <utility>

#include "common/base/format.h"

namespace curvefs::fs {
namespace {

constexpr std::string_view kMeta = "meta://";
constexpr std::string_view kMds = "mds://";

}  // namespace

bool IsClusterSource(std::string_view text) {
  return text.starts_with(kMeta) || text.starts_with(kMds);
}

std::string MountSource::ToString() const {
  std::string list;
  for (const net::Address& address : servers) list += (list.empty() ? "" : ",") + address.ToString();
  return std::string(by_name() ? kMds : kMeta) + list + "/" + (by_name() ? fs : std::to_string(copyset)) +
         (tenant != 0 ? fmt::format("/{}", tenant) : "");
}

Result<MountSource> ParseMountSource(std::string_view text) {
  const std::string whole(text);
  const bool by_name = text.starts_with(kMds);
  auto wrong = [&](const std::string& why) {
    return Fail(Code::kInvalid, fmt::format("invalid source '{}': {}; expected {}", whole, why,
                                            by_name ? "mds://HOST:PORT[,HOST:PORT...]/NAME"
                                                    : "meta://HOST:PORT[,HOST:PORT...]/COPYSET[/FS_ID]"));
  };
  if (!IsClusterSource(text)) return wrong("it does not begin with mds:// or meta://");
  text.remove_prefix(by_name ? kMds.size() : kMeta.size());
  const size_t slash = by_name ? text.rfind('/') : text.find('/');
  if (slash == std::string_view::npos)
    return wrong(by_name ? "the file system name is missing" : "the copyset id is missing");
  MountSource source;
  const std::string_view last = text.substr(slash + 1);
  if (by_name) {
    if (last.empty()) return wrong("the file system name is missing");
    source.fs = last;
  } else {
    const auto parse_id = [](std::string_view digits, auto* id) {
      const auto [end, error] = std::from_chars(digits.data(), digits.data() + digits.size(), *id);
      return error == std::errc() && end == digits.data() + digits.size() && *id != 0;
    };
    const std::string_view copyset = last.substr(0, last.find('/'));
    if (!parse_id(copyset, &source.copyset)) return wrong(fmt::format("'{}' is not a copyset id", copyset));
    if (copyset != last && !parse_id(last.substr(copyset.size() + 1), &source.tenant))
      return wrong(fmt::format("'{}' is not a file system id", last.substr(copyset.size() + 1)));
  }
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
