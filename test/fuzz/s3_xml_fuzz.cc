// Fuzzes the parsers of S3 XML replies, which may fail only with kCorrupt. Also checks that keys in a
// generated request cannot inject XML elements.
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/status.h"
#include "store/s3/xml.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace curvefs;
  using namespace curvefs::object::s3;
  const std::string_view text(reinterpret_cast<const char*>(data), size);
  if (auto page = ParseListPage(text)) {
    CURVEFS_CHECK(!page->truncated || !page->next.empty() || !page->objects.empty());
  } else {
    CURVEFS_CHECK(page.error().code() == Code::kCorrupt);
  }
  if (auto failures = ParseDeleteResult(text); !failures) {
    CURVEFS_CHECK(failures.error().code() == Code::kCorrupt);
  }
  (void)ParseError(text);
  const std::vector<std::string> words = {std::string(text.substr(0, size / 2)),
                                          std::string(text.substr(size / 2))};
  auto result = ParseDeleteResult(DeleteRequest(words));
  CURVEFS_CHECK(!result || result->empty());
  return 0;
}
