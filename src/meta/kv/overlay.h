// Overlay: a View that layers uncommitted writes over a base view.
//
// An operation is evaluated on an overlay, so that it reads its own writes, which then become one WriteBatch.
// A replicated copyset puts a second overlay underneath, with the batches that are proposed but not yet
// committed. The base view must outlive the overlay. Not thread-safe.
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "meta/kv/view.h"
#include "meta/kv/write_batch.h"

namespace curvefs::kv {

class Overlay final : public View {
 public:
  explicit Overlay(const View& base) : base_(base) {}
  // To stack overlays, pass the lower one to the constructor as a `const View&`.
  Overlay(const Overlay&) = delete;
  Overlay& operator=(const Overlay&) = delete;

  Status Get(std::string_view key, std::string* value) const override;
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;

  void Set(std::string_view key, std::string value) { Put(key, std::move(value), 0); }
  void Del(std::string_view key) { Put(key, std::nullopt, 0); }

  // Add layers an encoded batch over the view, and Remove takes the same batch off again. Batches may be
  // removed in any order; for each key, the newest remaining batch is visible. `number` identifies the batch.
  // It must be nonzero and increase with each Add.
  void Add(std::string_view encoded, uint64_t number);
  void Remove(std::string_view encoded, uint64_t number);

  bool empty() const { return entries_.empty(); }
  // Returns the writes as a batch with one record per key, in key order. Returns kTooBig if the batch would
  // exceed a limit in common/base/limits.h.
  Result<WriteBatch> ToBatch() const;

 private:
  struct Version {
    std::optional<std::string> value;  // nullopt if the key is deleted.
    uint64_t number = 0;               // The batch that wrote this version, or 0 for Set and Del.
  };
  struct Entry : Version {
    std::vector<Version> hidden;  // Versions from earlier batches, oldest first.
  };
  void Put(std::string_view key, std::optional<std::string> value, uint64_t number);

  const View& base_;
  std::map<std::string, Entry, std::less<>> entries_;
};

}  // namespace curvefs::kv
