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

Result<bool> ScanReplaced(const View& lower, std::string_view begin, std::string_view end,
                          const Replacements& replacements, const View::Visitor& visit) {
  auto next = replacements.begin();
  bool more = true;
  const auto visit_below = [&](std::string_view key) {
    for (; more && next != replacements.end() && next->first < key; ++next)
      more = !next->second || visit(next->first, *next->second);
    return more;
  };
  RETURN_IF_ERROR(lower.Scan(begin, end, [&](std::string_view key, std::string_view value) {
    if (visit_below(key) && (next == replacements.end() || next->first != key)) more = visit(key, value);
    return more;
  }));
  return visit_below(end);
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
