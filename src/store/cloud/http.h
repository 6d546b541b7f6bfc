// Parsers for the parts of an HTTP reply that libcurl does not interpret.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace curvefs::store::cloud {

struct Header {
  std::string name;  // In lower case.
  std::string value;
};
// Parses one header line, with or without its line ending. Returns nullopt for other lines, such as the
// status line.
std::optional<Header> ParseHeader(std::string_view line);

// The value of a Content-Range header, such as "bytes 0-9/100".
struct ContentRange {
  uint64_t first = 0, last = 0;  // Both inclusive.
  uint64_t total = 0;
};
// Returns nullopt if the text is malformed or the range is not within the total.
std::optional<ContentRange> ParseContentRange(std::string_view text);

// Returns the file with the system's CA certificates: $SSL_CERT_FILE, or else that of the distribution.
// Returns an empty string if there is none. Thread-safe.
std::string SystemCaFile();

}  // namespace curvefs::store::cloud
