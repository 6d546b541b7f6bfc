#include "common/base/gcm.h"

#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/rand.h>

#include <cstring>
#include <memory>

#include "common/base/fork_guard.h"

namespace curvefs {
namespace {

constexpr size_t kNonceBytes = 12;

struct FreeContext {
  void operator()(EVP_CIPHER_CTX* c) const { EVP_CIPHER_CTX_free(c); }
};

EVP_CIPHER_CTX* ThreadContext() {
  thread_local std::unique_ptr<EVP_CIPHER_CTX, FreeContext> context(EVP_CIPHER_CTX_new());
  CURVEFS_CHECK(context != nullptr);
  return context.get();
}

// The nonce is four zero bytes followed by `counter` in little-endian order.
void MakeNonce(uint64_t counter, unsigned char* nonce) {
  std::memset(nonce, 0, kNonceBytes);
  std::memcpy(nonce + kNonceBytes - sizeof counter, &counter, sizeof counter);
}

// Looking up the cipher takes process-wide locks of OpenSSL.
bool BeginMessage(EVP_CIPHER_CTX* context, const DataKey& key, const unsigned char* nonce, bool encrypt) {
  const ForkGuard guard;
  return EVP_CipherInit_ex(context, EVP_aes_256_gcm(), nullptr, key.data(), nonce, encrypt) == 1;
}

const unsigned char* In(std::string_view s) {
  return reinterpret_cast<const unsigned char*>(s.data());
}

}  // namespace

DataKey::~DataKey() {
  OPENSSL_cleanse(bytes_.data(), bytes_.size());
}

Result<DataKey> DataKey::Random() {
  const ForkGuard guard;
  std::array<unsigned char, kBytes> bytes;
  if (RAND_priv_bytes(bytes.data(), kBytes) != 1)
    return Fail(Code::kIo, "failed to generate a key: the system's random number generator is unavailable");
  return DataKey(bytes);
}

DataKey HmacSha256(std::string_view key, std::string_view message) {
  const ForkGuard guard;
  std::array<unsigned char, DataKey::kBytes> bytes;
  CURVEFS_CHECK(HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()), In(message), message.size(),
                     bytes.data(), nullptr) != nullptr);
  const DataKey derived(bytes);
  OPENSSL_cleanse(bytes.data(), bytes.size());
  return derived;
}

void Gcm::Seal(uint64_t counter, std::string_view associated_data, std::string_view plain, char* out) const {
  EVP_CIPHER_CTX* c = ThreadContext();
  unsigned char nonce[kNonceBytes];
  MakeNonce(counter, nonce);
  auto* to = reinterpret_cast<unsigned char*>(out);
  int n = 0, last = 0;
  // These calls fail only for invalid arguments.
  CURVEFS_CHECK(BeginMessage(c, key_, nonce, /*encrypt=*/true));
  CURVEFS_CHECK(
      EVP_EncryptUpdate(c, nullptr, &n, In(associated_data), static_cast<int>(associated_data.size())) == 1);
  n = 0;
  if (!plain.empty()) {
    CURVEFS_CHECK(EVP_EncryptUpdate(c, to, &n, In(plain), static_cast<int>(plain.size())) == 1);
  }
  CURVEFS_CHECK(EVP_EncryptFinal_ex(c, to + n, &last) == 1);
  CURVEFS_CHECK(EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_GET_TAG, kTagBytes, to + plain.size()) == 1);
}

bool Gcm::Open(uint64_t counter, std::string_view associated_data, std::string_view sealed, char* out) const {
  if (sealed.size() < kTagBytes) return false;
  const std::string_view text = sealed.substr(0, sealed.size() - kTagBytes);
  EVP_CIPHER_CTX* c = ThreadContext();
  unsigned char nonce[kNonceBytes], tag[kTagBytes];
  MakeNonce(counter, nonce);
  std::memcpy(tag, sealed.data() + text.size(), kTagBytes);
  auto* to = reinterpret_cast<unsigned char*>(out);
  int n = 0, last = 0;
  const bool good =
      BeginMessage(c, key_, nonce, /*encrypt=*/false) &&
      EVP_DecryptUpdate(c, nullptr, &n, In(associated_data), static_cast<int>(associated_data.size())) == 1 &&
      (n = 0, text.empty() || EVP_DecryptUpdate(c, to, &n, In(text), static_cast<int>(text.size())) == 1) &&
      EVP_CIPHER_CTX_ctrl(c, EVP_CTRL_GCM_SET_TAG, kTagBytes, tag) == 1 &&
      EVP_DecryptFinal_ex(c, to + n, &last) == 1;
  if (!good && !text.empty()) OPENSSL_cleanse(out, text.size());
  return good;
}

}  // namespace curvefs
