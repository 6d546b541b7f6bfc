// Fuzzes the parser of DIR/writeback, the list of write-back cache directories. The input must be rejected or
// survive a round trip.
#include <cstdint>
#include <string_view>

#include "client/fs/data_stack.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace curvefs;
  auto dirs = fs::ParseWritebackMark({reinterpret_cast<const char*>(data), size});
  if (!dirs) {
    CURVEFS_CHECK(dirs.error().code() == Code::kCorrupt);
    return 0;
  }
  auto again = fs::ParseWritebackMark(fs::FormatWritebackMark(*dirs));
  CURVEFS_CHECK(again && *again == *dirs);
  return 0;
}
