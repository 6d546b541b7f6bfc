// Parses and builds the XML documents of the S3 API. Parsers return kCorrupt for malformed input.
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs::store::cloud {

struct ListedObject {
  std::string key;
  uint64_t bytes = 0;
  Timestamp modified;      // 0 if the listing has no time.
  std::string version;     // See Protocol::VersionOf.
  std::string version_id;  // Only in a listing of versions.
  bool archived = false;   // It must be restored before it can be read.
  bool is_prefix = false;  // `key` ends with '/', and stands for all keys that start with it.
};
struct ListPage {
  std::vector<ListedObject> objects;
  bool truncated = false;
  std::string next;  // The continuation token. Empty in a reply to version 1 of ListObjects.
  // Where the listings without tokens continue. Version 1 of ListObjects may omit it.
  std::string marker, version_marker;
};
Result<ListPage> ParseListPage(std::string_view text, bool versions = false);

// The body of an error reply. Missing fields are empty.
struct ErrorDocument {
  std::string code, message, region, request_id;
};
ErrorDocument ParseError(std::string_view text);

// Returns the text of the child `name` of the root element, or an empty string.
std::string XmlField(std::string_view text, const char* name);
std::string CompleteUploadRequest(std::span<const std::string> part_versions);

struct DeleteFailure {
  std::string key, code, message;
};
std::string DeleteRequest(std::span<const std::string> keys);
Result<std::vector<DeleteFailure>> ParseDeleteResult(std::string_view text);

}  // namespace curvefs::store::cloud
