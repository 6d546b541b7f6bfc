#include "tools/console/assets.h"

static_assert(sizeof(ASSET_HASH) > 1);  // This use makes ccache notice a change. See CMakeLists.txt.

// Defines `name` as the content of a text file, followed by a NUL.
#define EMBED_FILE(name, path)                                                         \
  asm(".pushsection .rodata\n" #name ":\n.incbin \"" path "\"\n.byte 0\n.popsection"); \
  extern "C" __attribute__((visibility("hidden"))) const char name[]

EMBED_FILE(curvefs_console_html, ASSET_DIR "index.html");
EMBED_FILE(curvefs_console_css, ASSET_DIR "console.css");
EMBED_FILE(curvefs_console_js, ASSET_DIR "console.js");
EMBED_FILE(curvefs_console_icon, ASSET_DIR "icon.svg");
EMBED_FILE(curvefs_console_chart_js, CHART_JS);

namespace curvefs::console {

std::optional<Asset> FindAsset(std::string_view path) {
  if (path == "/") return Asset{"text/html; charset=utf-8", curvefs_console_html};
  if (path == "/console.css") return Asset{"text/css; charset=utf-8", curvefs_console_css};
  if (path == "/console.js") return Asset{"text/javascript; charset=utf-8", curvefs_console_js};
  if (path == "/chart.js") return Asset{"text/javascript; charset=utf-8", curvefs_console_chart_js};
  if (path == "/icon.svg") return Asset{"image/svg+xml", curvefs_console_icon};
  return std::nullopt;
}

}  // namespace curvefs::console
