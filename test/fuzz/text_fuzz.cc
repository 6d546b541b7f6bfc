// Fuzzes the parsers of text that users write or edit: configuration files, dump lines and option values. No
// library exception may escape, and an accepted dump line must be storable.
#include <cstdint>
#include <string_view>

#include "client/host/mount_source.h"
#include "client/host/mount_table.h"
#include "common/config/config.h"
#include "common/config/values.h"
#include "common/net/token.h"
#include "meta/kv/write_batch.h"
#include "tools/backup/dump.h"
#include "tools/devcluster/plan.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace curvefs;
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  (void)config::ParseConfigFile(text, "mds.toml");
  (void)fs::ParseDescription(text, "curvefs.toml");
  (void)devcluster::ParsePlan(text);
  (void)fs::ParseMountSource(text);
  (void)fs::ParseMountInfo(text);
  (void)config::ParseSize(text);
  (void)config::ParseDuration(text);
  (void)net::ParseToken(text);
  if (const auto pair = tools::PairFromJson(text)) {
    kv::WriteBatch().Set(pair->key, pair->value);
    CURVEFS_CHECK(tools::PairFromJson(tools::PairToJson(pair->key, pair->value)).has_value());
  }
  return 0;
}
