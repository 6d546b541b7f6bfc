// Authenticated encryption with AES-256-GCM (NIST SP 800-38D). Each key protects one object or secret, so a
// counter can serve as the nonce.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string_view>

#include "common/base/status.h"

namespace curvefs {

// A 256-bit key. The destructor wipes it from memory.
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

// Derives a key or a tag with HMAC-SHA256 (RFC 2104).
DataKey HmacSha256(std::string_view key, std::string_view message);

// Thread-safe.
class Gcm {
 public:
  static constexpr size_t kTagBytes = 16;

  explicit Gcm(const DataKey& key) : key_(key) {}

  // Encrypts `plain` into `out`, which must hold plain.size() + kTagBytes bytes. `counter` is the nonce and
  // must never be reused with the same key. `associated_data` is authenticated but not encrypted.
  void Seal(uint64_t counter, std::string_view associated_data, std::string_view plain, char* out) const;
  // Decrypts the output of Seal into `out`, which must hold sealed.size() - kTagBytes bytes. Returns false
  // and wipes `out` if authentication fails.
  bool Open(uint64_t counter, std::string_view associated_data, std::string_view sealed, char* out) const;

 private:
  DataKey key_;
};

}  // namespace curvefs
