// Fuzzes the object trailer. A trailer that parses and matches its data must equal the one that MakeTrailer
// produces for that data.
#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/status.h"
#include "store/object_format.h"

using namespace curvefs;
using namespace curvefs::object;

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view bytes(reinterpret_cast<const char*>(data), size);

  // Treat the input as an object file.
  auto table = ParseTrailer(bytes.size(), bytes);
  if (table) {
    CURVEFS_CHECK(table->data_bytes + TrailerBytes(table->data_bytes) == bytes.size());
    CURVEFS_CHECK(table->units.size() == UnitsOf(table->data_bytes));
    if (table->FindDamage(0, bytes.data(), table->data_bytes) == ~uint64_t{0}) {
      // The data is intact.
      auto trailer = MakeTrailer({BufferSlice::CopyOf(bytes.substr(0, table->data_bytes))});
      CURVEFS_CHECK(trailer.bytes == bytes.substr(table->data_bytes));
      CURVEFS_CHECK(trailer.digest == table->digest);
    }
  }
  // Treat the input as the end of a longer file.
  (void)ParseTrailer(bytes.size() + 4096, bytes);

  // Treat the input as data, whose trailer must survive a round trip.
  auto trailer = MakeTrailer({BufferSlice::CopyOf(bytes)});
  auto again = ParseTrailer(bytes.size() + trailer.bytes.size(), trailer.bytes);
  CURVEFS_CHECK(again && again->digest == trailer.digest && again->data_bytes == size);
  CURVEFS_CHECK(again->FindDamage(0, bytes.data(), size) == ~uint64_t{0});
  return 0;
}
