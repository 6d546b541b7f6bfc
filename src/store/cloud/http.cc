#include "store/cloud/http.h"

#include <unistd.h>

#include <algorithm>
#include <cctype>
#include <charconv>
#include <cstdlib>

namespace curvefs::store::cloud {

std::optional<Header> ParseHeader(std::string_view line) {
  const size_t colon = line.find(':');
  if (colon == line.npos || colon == 0 || line.starts_with("HTTP/")) return std::nullopt;
  Header h{.name = std::string(line.substr(0, colon)), .value = {}};
  std::ranges::transform(h.name, h.name.begin(),
                         [](unsigned char c) { return static_cast<char>(std::tolower(c)); });
  line.remove_prefix(colon + 1);
  const size_t begin = std::min(line.find_first_not_of(" \t\r\n"), line.size());
  const size_t end = line.find_last_not_of(" \t\r\n") + 1;
  if (end > begin) h.value = line.substr(begin, end - begin);
  return h;
}

std::optional<ContentRange> ParseContentRange(std::string_view text) {
  constexpr std::string_view kUnit = "bytes ";
  if (!text.starts_with(kUnit)) return std::nullopt;
  text.remove_prefix(kUnit.size());
  // Consumes a number and the delimiter `mark` that must follow it.
  auto number = [&text](std::string_view mark, uint64_t* out) {
    const size_t digits = mark.empty() ? text.size() : text.find(mark);
    if (digits == text.npos) return false;
    auto [end, error] = std::from_chars(text.data(), text.data() + digits, *out);
    if (error != std::errc() || end != text.data() + digits) return false;
    text.remove_prefix(digits + mark.size());
    return true;
  };
  ContentRange r;
  if (!number("-", &r.first) || !number("/", &r.last) || !number("", &r.total)) return std::nullopt;
  if (r.first > r.last || r.last >= r.total) return std::nullopt;
  return r;
}

std::string SystemCaFile() {
  if (const char* file = std::getenv("SSL_CERT_FILE"); file != nullptr && *file != '\0') return file;
  for (const char* file : {"/etc/ssl/certs/ca-certificates.crt",                 // Debian, Ubuntu, Arch
                           "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",  // RHEL, Fedora, Amazon Linux
                           "/etc/pki/tls/certs/ca-bundle.crt",
                           "/etc/ssl/ca-bundle.pem",  // SUSE
                           "/etc/ssl/cert.pem"}) {
    if (::access(file, R_OK) == 0) return file;
  }
  return {};
}

}  // namespace curvefs::store::cloud
