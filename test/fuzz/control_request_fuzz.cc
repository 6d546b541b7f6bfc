// Fuzzes the decoders of the .curvefs.control protocol. A decoded request must survive a round trip.
#include <cstdint>
#include <string_view>

#include "client/control/control_server.h"
#include "common/base/status.h"

using namespace curvefs;

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  (void)fs::DecodeControlLine(text);
  auto request = fs::DecodeControlRequest(text);
  if (!request) return 0;
  auto again = fs::DecodeControlRequest(fs::EncodeControlRequest(*request));
  CURVEFS_CHECK(again.has_value());
  CURVEFS_CHECK(again->arguments.size() == request->arguments.size());
  return 0;
}
