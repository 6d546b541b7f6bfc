// The static files of the web console, which are compiled into the program.
#pragma once

#include <optional>
#include <string_view>

namespace curvefs::console {

struct Asset {
  std::string_view content_type, content;
};
// `path` is that of the URL, such as "/" or "/console.js".
std::optional<Asset> FindAsset(std::string_view path);

}  // namespace curvefs::console
