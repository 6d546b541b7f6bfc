// Parses and builds the XML documents of the S3 API. Parsers return kCorrupt for malformed input.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs::object::s3 {

struct ListedObject {
  std::string key;
  uint64_t bytes = 0;
  Timestamp modified;  // 0 if the listing has no time.
};
struct ListPage {
  std::vector<ListedObject> objects;
  bool truncated = false;
  std::string next;  // The continuation token. Empty in a reply to version 1 of ListObjects.
};
Result<ListPage> ParseListPage(std::string_view text);

// The body of an error reply. Missing fields are empty.
struct ErrorDocument {
  std::string code, message, region, request_id;
};
ErrorDocument ParseError(std::string_view text);

struct DeleteFailure {
  std::string key, code, message;
};
std::string DeleteRequest(std::span<const std::string> keys);
Result<std::vector<DeleteFailure>> ParseDeleteResult(std::string_view text);

}  // namespace curvefs::object::s3
