// A minimal protobuf codec for varints, fixed-width integers and byte strings.
//
// Records in the KVStore are protobuf messages (src/meta/proto/records.proto). Every metadata operation
// encodes and decodes them, so this codec avoids the allocations of the generated classes. A test checks that
// the two are compatible in both directions. Format: https://protobuf.dev/programming-guides/encoding/
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/bytes.h"

namespace curvefs {

// Appends a varint without a tag, as in a packed repeated field.
inline void PutVarint(std::string* out, uint64_t v) {
  for (; v >= 0x80; v >>= 7) out->push_back(static_cast<char>(v | 0x80));
  out->push_back(static_cast<char>(v));
}
// Reads a varint at *p and advances *p. Returns false if the varint is truncated or too long.
inline bool GetVarint(const char** p, const char* end, uint64_t* v) {
  *v = 0;
  for (int shift = 0; shift < 64 && *p < end; shift += 7) {
    const auto b = static_cast<unsigned char>(*(*p)++);
    *v |= static_cast<uint64_t>(b & 0x7f) << shift;
    if (b < 0x80) return true;
  }
  return false;
}

// Appends the fields of a message to a string, which must outlive the writer.
class ProtoWriter {
 public:
  explicit ProtoWriter(std::string* out) : out_(out) {}

  // A field equal to proto3's default (0 or empty) is left out.
  void Varint(int field, uint64_t v) {
    if (v == 0) return;
    Raw(static_cast<uint64_t>(field) << 3 | 0);
    Raw(v);
  }
  void Fixed64(int field, uint64_t v) {
    if (v == 0) return;
    Raw(static_cast<uint64_t>(field) << 3 | 1);
    PutLe<uint64_t>(out_, v);
  }
  void Fixed32(int field, uint32_t v) {
    if (v == 0) return;
    Raw(static_cast<uint64_t>(field) << 3 | 5);
    PutLe<uint32_t>(out_, v);
  }
  void Bytes(int field, std::string_view v) {
    if (v.empty()) return;
    Raw(static_cast<uint64_t>(field) << 3 | 2);
    Raw(v.size());
    out_->append(v);
  }

 private:
  void Raw(uint64_t v) { PutVarint(out_, v); }
  std::string* out_;
};

// Iterates over the fields of a message, which it does not own:
//   while (r.Next()) switch (r.field()) { case 1: x = r.number(); ... }
// On malformed input, Next returns false and ok() becomes false.
class ProtoReader {
 public:
  explicit ProtoReader(std::string_view data) : p_(data.data()), end_(p_ + data.size()) {}

  bool Next() {
    if (p_ == end_ || !ok_) return false;
    uint64_t tag;
    if (!Raw(&tag) || tag >> 3 == 0) return ok_ = false;
    field_ = static_cast<int>(tag >> 3);
    number_ = 0;
    bytes_ = {};
    switch (tag & 7) {
      case 0:
        return ok_ = Raw(&number_);
      case 1:
        if (end_ - p_ < 8) return ok_ = false;
        number_ = GetLe<uint64_t>(p_);
        p_ += 8;
        return true;
      case 5:
        if (end_ - p_ < 4) return ok_ = false;
        number_ = GetLe<uint32_t>(p_);
        p_ += 4;
        return true;
      case 2: {
        uint64_t n;
        if (!Raw(&n) || n > static_cast<uint64_t>(end_ - p_)) return ok_ = false;
        bytes_ = {p_, static_cast<size_t>(n)};
        p_ += n;
        return true;
      }
      default:
        return ok_ = false;
    }
  }
  int field() const { return field_; }
  uint64_t number() const { return number_; }
  std::string_view bytes() const { return bytes_; }
  bool ok() const { return ok_; }

 private:
  bool Raw(uint64_t* v) { return ok_ = GetVarint(&p_, end_, v); }
  const char* p_;
  const char* end_;
  int field_ = 0;
  uint64_t number_ = 0;
  std::string_view bytes_;
  bool ok_ = true;
};

// The counterpart of ProtoWriter. It lets one "field list" define both the encoder and the decoder:
//
//   constexpr auto kQuotaFields = [](auto& io, auto& quota) {
//     io.Varint(1, quota.bytes);
//     io.Varint(2, quota.inodes);
//   };
//   std::string bytes = EncodeFields(kQuotaFields, quota);
//   bool ok = DecodeFields(bytes, kQuotaFields, quota);
//
// Each call consumes the next field of the input if that has the given number.
class ProtoDecoder {
 public:
  explicit ProtoDecoder(std::string_view data) : reader_(data) { Advance(); }

  template <typename T>
  void Varint(int field, T& v) {
    if (field != next_) return;
    v = static_cast<T>(reader_.number());
    Advance();
  }
  void Fixed64(int field, auto& v) { Varint(field, v); }
  void Fixed32(int field, auto& v) { Varint(field, v); }
  void Bytes(int field, auto& v) {
    if (field != next_) return;
    v = reader_.bytes();
    Advance();
  }

  // Runs the field list until the input ends, which takes one pass if the input has the list's order.
  bool Run(auto fields, auto&... values) {
    while (more_) {
      advanced_ = false;
      fields(*this, values...);
      if (!advanced_) Advance();  // The field is unknown.
    }
    return reader_.ok();
  }

 private:
  void Advance() {
    more_ = reader_.Next();
    next_ = more_ ? reader_.field() : 0;
    advanced_ = true;
  }

  ProtoReader reader_;
  int next_ = 0;
  bool more_ = false, advanced_ = false;
};

std::string EncodeFields(auto fields, const auto&... values) {
  std::string out;
  ProtoWriter writer(&out);
  fields(writer, values...);
  return out;
}

// Returns false if `data` is malformed. The values of absent fields stay unchanged.
bool DecodeFields(std::string_view data, auto fields, auto&... values) {
  return ProtoDecoder(data).Run(fields, values...);
}

}  // namespace curvefs
