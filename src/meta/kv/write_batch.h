// WriteBatch: the ordered SET and DEL records of one operation, which are applied atomically.
//
// A batch is held in the encoding that the journal stores: a sequence of operation log records, each with an
// XXH3-64 checksum. See docs/reference/formats.md. Not thread-safe.
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "common/base/status.h"

namespace curvefs::kv {

enum class RecordType : uint8_t { kSet = 0x01, kDel = 0x02 };

class WriteBatch {
 public:
  // Both abort unless the key has 1 to kMaxKey bytes and the value at most kMaxValue bytes.
  void Set(std::string_view key, std::string_view value);
  void Del(std::string_view key);
  void Add(RecordType type, std::string_view key, std::string_view value) {
    type == RecordType::kSet ? Set(key, value) : Del(key);
  }

  bool empty() const { return count_ == 0; }
  uint32_t count() const { return count_; }
  std::string_view encoded() const { return encoded_; }
  void Clear();
  // Reserves space for `bytes` of encoded records.
  void Reserve(size_t bytes) { encoded_.reserve(bytes); }
  // Returns the encoded size of a SET record, which is also an upper bound for a DEL of the same key.
  static size_t SizeOf(std::string_view key, std::string_view value);

  // Calls visit(type, key, value) for each record of an encoded batch. Returns kCorrupt, with the offset, if
  // a record is malformed, exceeds a limit or fails its checksum. Earlier records have been visited by then,
  // so pass untrusted bytes to Verify first.
  using Visitor = std::function<void(RecordType, std::string_view key, std::string_view value)>;
  static Status ForEach(std::string_view encoded, const Visitor& visit);
  // Like ForEach, but skips the checksums and aborts on a malformed record. Use it only for bytes that this
  // process has encoded or verified.
  static void ForEachTrusted(std::string_view encoded, const Visitor& visit);
  // Validates every record and the batch limits. Returns the number of records, or kCorrupt.
  static Result<uint32_t> Verify(std::string_view encoded);

 private:
  std::string encoded_;
  uint32_t count_ = 0;
};

}  // namespace curvefs::kv
