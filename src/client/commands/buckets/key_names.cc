#include "client/commands/buckets/key_names.h"

#include <fnmatch.h>

#include <algorithm>

#include "client/features/snapshots/snapshot_meta.h"
#include "client/vfs/virtual_names.h"
#include "common/base/limits.h"

namespace curvefs::fs {
namespace {

constexpr std::string_view kEscapedSuffix = "%key", kTakenSuffix = "%dup", kContinuedSuffix = "%more";

std::string EscapeComponent(std::string_view text) {
  std::string out;
  for (const char c : text) out += c == '%' ? "%25" : c == '\0' ? "%00" : std::string(1, c);
  return out;
}

bool MatchesAny(const std::vector<std::string>& patterns, const std::string& path) {
  return std::ranges::any_of(patterns, [&](std::string pattern) {
    if (pattern.ends_with('/')) pattern.pop_back();
    const char* relative = pattern.c_str() + pattern.starts_with('/');
    for (size_t at = 0; ::fnmatch(relative, path.c_str() + at, FNM_PATHNAME | FNM_LEADING_DIR) != 0; ++at) {
      at = path.find('/', at);
      if (at == path.npos || pattern.contains('/')) return false;
    }
    return true;
  });
}

}  // namespace

KeyName NameOfKey(std::string_view key, bool taken) {
  const std::string_view component = key.substr(0, key.find('/'));
  const bool is_dir = component.size() < key.size();
  const bool escaped = taken || component.empty() || component == "." || component == ".." ||
                       component.contains('\0') || component.ends_with(kEscapedSuffix) ||
                       component.ends_with(kTakenSuffix) || component.ends_with(kContinuedSuffix);
  std::string name = escaped ? EscapeComponent(component).append(taken ? kTakenSuffix : kEscapedSuffix)
                             : std::string(component);
  if (name.size() <= kMaxName) return {std::move(name), component.size() + is_dir, is_dir, escaped};
  // The start of the component becomes a directory. The cut avoids the middle of a UTF-8 sequence.
  constexpr size_t kPieceBytes = 200;
  size_t length = 0;
  for (name.clear();
       name.size() < kPieceBytes || (name.size() < kPieceBytes + 3 && (component[length] & 0xc0) == 0x80);)
    name += EscapeComponent(component.substr(length++, 1));
  return {name.append(kContinuedSuffix), length, /*is_dir=*/true, /*escaped=*/true};
}

bool IsReservedName(std::string_view name) {
  return name == client::kSnapshotsName || name == client::kTrashName || vfs::ParseVirtualName(name);
}

bool PathFilter::Excludes(const std::string& path) const {
  return MatchesAny(exclude, path);
}

bool PathFilter::Selects(const std::string& path) const {
  return !Excludes(path) && (include.empty() || MatchesAny(include, path));
}

}  // namespace curvefs::fs
