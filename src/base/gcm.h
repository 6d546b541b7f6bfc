// AES-256-GCM with a key that is used for one object or secret only, so that a counter may be the nonce.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string_view>

#include "base/status.h"

namespace curvefs {

// 32 bytes that are wiped when they go.
class DataKey {
 public:
  static constexpr size_t kBytes = 32;

  static Result<DataKey> Random();
  explicit DataKey(const std::array<unsigned char, kBytes>& bytes) : bytes_(bytes) {}
  DataKey(const DataKey&) = default;
  DataKey& operator=(const DataKey&) = default;
  ~DataKey();

  const unsigned char* data() const { return bytes_.data(); }
  std::string_view view() const { return {reinterpret_cast<const char*>(data()), kBytes}; }
  friend bool operator==(const DataKey&, const DataKey&) = default;

 private:
  std::array<unsigned char, kBytes> bytes_;
};

class Gcm {
 public:
  static constexpr size_t kTagBytes = 16;

  explicit Gcm(const DataKey& key) : key_(key) {}

  // Encrypts `plain` to `out`: as many bytes, and the tag. A number is used once with a key. `bound` is
  // authenticated, not encrypted.
  void Seal(uint64_t number, std::string_view bound, std::string_view plain, char* out) const;
  // Decrypts what Seal made (bytes and tag) to `out`. False if any of it was changed; then `out` is wiped.
  bool Open(uint64_t number, std::string_view bound, std::string_view sealed, char* out) const;

 private:
  DataKey key_;
};

}  // namespace curvefs
