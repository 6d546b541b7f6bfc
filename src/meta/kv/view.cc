#include "meta/kv/view.h"

namespace curvefs::kv {

Result<std::optional<std::string>> View::FindValue(std::string_view key) const {
  std::string value;
  const Status s = Get(key, &value);
  if (s.code() == Code::kNotFound) return std::nullopt;
  RETURN_IF_ERROR(s);
  return value;
}

Status View::ScanPrefix(std::string_view prefix, const Visitor& visit) const {
  return Scan(prefix, PrefixEnd(prefix), visit);
}

Result<std::string> View::FirstKey(std::string_view prefix) const {
  std::string first;
  RETURN_IF_ERROR(ScanPrefix(prefix, [&](std::string_view key, std::string_view) {
    first = key;
    return false;
  }));
  return first;
}

std::string PrefixEnd(std::string_view prefix) {
  std::string end(prefix);
  while (!end.empty()) {
    if (end.back() != '\xff') {
      end.back() = static_cast<char>(static_cast<unsigned char>(end.back()) + 1);
      return end;
    }
    end.pop_back();
  }
  return end;
}

}  // namespace curvefs::kv
