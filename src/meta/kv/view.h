// View: read access to ordered key/value pairs. The metadata operations in src/meta/model read only through a
// View.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "common/base/status.h"

namespace curvefs::kv {

class View {
 public:
  virtual ~View() = default;

  // Sets *value. Returns kNotFound, without a message, if the key is absent. A disk engine can also return
  // kIo or kCorrupt.
  virtual Status Get(std::string_view key, std::string* value) const = 0;

  // Calls visit(key, value) for each pair with begin <= key < end, in bytewise key order, until it returns
  // false. An empty `end` means no upper bound. The arguments are valid only during the call. `visit` may
  // read the store but must not modify it.
  using Visitor = std::function<bool(std::string_view key, std::string_view value)>;
  virtual Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const = 0;

  // Like Get, but an absent key is not an error.
  Result<std::optional<std::string>> FindValue(std::string_view key) const;
  // Scans the keys that start with `prefix`.
  Status ScanPrefix(std::string_view prefix, const Visitor& visit) const;
  // Returns the first key that starts with `prefix`, or "" if there is none.
  Result<std::string> FirstKey(std::string_view prefix) const;
};

// Pairs that replace those of a view, in ascending order of their keys. nullopt hides a key.
using Replacements = std::vector<std::pair<std::string, std::optional<std::string>>>;
// Like lower.Scan, with `replacements` applied. Those from `end` on are ignored. Returns false if `visit`
// has.
Result<bool> ScanReplaced(const View& lower, std::string_view begin, std::string_view end,
                          const Replacements& replacements, const View::Visitor& visit);

// Returns the smallest key that is greater than every key starting with `prefix`, or "" if there is none.
std::string PrefixEnd(std::string_view prefix);

}  // namespace curvefs::kv
