// Any text as what people write, or may have edited: files of settings, a line of a dump, values of options.
// No exception of a library gets out, and a pair that is accepted can be stored.
#include <cstdint>
#include <string_view>

#include "cli/cluster/plan.h"
#include "cli/cluster_place.h"
#include "cli/config_file.h"
#include "cli/dump.h"
#include "cli/mounts.h"
#include "cli/values.h"
#include "kv/write_batch.h"
#include "net/token.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace curvefs;
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  (void)cli::ParseConfigFile(text, "mds.toml");
  (void)cli::ParseDescription(text, "curvefs.toml");
  (void)cli::ParsePlan(text);
  (void)cli::ParseClusterPlace(text);
  (void)cli::ParseMountInfo(text);
  (void)cli::ParseSize(text);
  (void)cli::ParseDuration(text);
  (void)net::ParseToken(text);
  if (const auto pair = cli::PairFromJson(text)) {
    kv::WriteBatch().Set(pair->key, pair->value);
    CURVEFS_CHECK(cli::PairFromJson(cli::PairToJson(pair->key, pair->value)).has_value());
  }
  return 0;
}
