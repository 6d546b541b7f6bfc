#include "store/codec/data_key.h"

#include <openssl/bio.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/rsa.h>

#include <charconv>
#include <memory>
#include <vector>

#include "common/base/format.h"
#include "common/base/gcm.h"

namespace curvefs::store {
namespace {

constexpr std::string_view kScrypt = "scrypt";
constexpr std::string_view kRsa = "rsa-oaep-sha256";
constexpr size_t kSaltBytes = 16;
constexpr uint32_t kMinLogN = 4, kMaxLogN = 20;  // The range that is accepted in a wrapped key.
constexpr uint32_t kBlock = 8, kParallel = 1;    // The scrypt parameters r and p.
constexpr uint64_t kMaxScryptMemory = uint64_t{2} << 30;
constexpr int kMinRsaBits = 2048;
constexpr size_t kMaxBase64Bytes = 4096;

std::string Random(size_t n) {
  std::string out(n, '\0');
  CURVEFS_CHECK(RAND_bytes(reinterpret_cast<unsigned char*>(out.data()), static_cast<int>(n)) == 1);
  return out;
}

Result<std::string> FromBase64(std::string_view text) {
  if (text.size() <= kMaxBase64Bytes) {
    if (auto bytes = Base64Decode(text)) return bytes;
  }
  return Fail(Code::kCorrupt, "the wrapped key is damaged: invalid base64");
}

std::vector<std::string_view> Split(std::string_view text) {
  std::vector<std::string_view> parts;
  for (;;) {
    const size_t at = text.find(':');
    parts.push_back(text.substr(0, at));
    if (at == text.npos) return parts;
    text.remove_prefix(at + 1);
  }
}

Result<DataKey> DeriveFromPassphrase(std::string_view passphrase, std::string_view salt, uint32_t log_n) {
  std::array<unsigned char, DataKey::kBytes> out;
  if (EVP_PBE_scrypt(passphrase.data(), passphrase.size(),
                     reinterpret_cast<const unsigned char*>(salt.data()), salt.size(), uint64_t{1} << log_n,
                     kBlock, kParallel, kMaxScryptMemory, out.data(), out.size()) != 1) {
    return Fail(Code::kNoMemory,
                fmt::format("failed to derive a key from the passphrase: scrypt needs {} MiB of memory",
                            (uint64_t{1} << log_n) >> 10));
  }
  DataKey key(out);
  OPENSSL_cleanse(out.data(), out.size());
  return key;
}

struct FreeKey {
  void operator()(EVP_PKEY* key) const { EVP_PKEY_free(key); }
};
using RsaKey = std::unique_ptr<EVP_PKEY, FreeKey>;

// Prevents OpenSSL from prompting for the PEM file's passphrase, because a mount may have no terminal.
int NoPassphrase(char*, int, int, void*) {
  return -1;
}

RsaKey ReadPem(std::string_view pem, bool need_private) {
  std::unique_ptr<BIO, decltype(&BIO_free)> bio(BIO_new_mem_buf(pem.data(), static_cast<int>(pem.size())),
                                                &BIO_free);
  RsaKey key(PEM_read_bio_PrivateKey(bio.get(), nullptr, NoPassphrase, nullptr));
  if (!key && !need_private) {
    bio.reset(BIO_new_mem_buf(pem.data(), static_cast<int>(pem.size())));
    key.reset(PEM_read_bio_PUBKEY(bio.get(), nullptr, NoPassphrase, nullptr));
  }
  if (key &&
      (EVP_PKEY_get_base_id(key.get()) != EVP_PKEY_RSA || EVP_PKEY_get_bits(key.get()) < kMinRsaBits)) {
    key.reset();
  }
  return key;
}

// Encrypts or decrypts with RSA-OAEP. Returns an empty string on failure.
std::string Oaep(EVP_PKEY* key, bool encrypt, std::string_view uuid, std::string_view in) {
  std::unique_ptr<EVP_PKEY_CTX, decltype(&EVP_PKEY_CTX_free)> context(EVP_PKEY_CTX_new(key, nullptr),
                                                                      &EVP_PKEY_CTX_free);
  EVP_PKEY_CTX* c = context.get();
  auto* label =
      static_cast<unsigned char*>(OPENSSL_memdup(uuid.data(), uuid.size()));  // The context takes ownership.
  const bool ready = (encrypt ? EVP_PKEY_encrypt_init(c) : EVP_PKEY_decrypt_init(c)) == 1 &&
                     EVP_PKEY_CTX_set_rsa_padding(c, RSA_PKCS1_OAEP_PADDING) == 1 &&
                     EVP_PKEY_CTX_set_rsa_oaep_md(c, EVP_sha256()) == 1 &&
                     EVP_PKEY_CTX_set_rsa_mgf1_md(c, EVP_sha256()) == 1;
  if (!ready || EVP_PKEY_CTX_set0_rsa_oaep_label(c, label, static_cast<int>(uuid.size())) != 1) {
    OPENSSL_free(label);
    return {};
  }
  auto run = [&](unsigned char* out, size_t* n) {
    const auto* from = reinterpret_cast<const unsigned char*>(in.data());
    return encrypt ? EVP_PKEY_encrypt(c, out, n, from, in.size())
                   : EVP_PKEY_decrypt(c, out, n, from, in.size());
  };
  size_t n = 0;
  if (run(nullptr, &n) != 1) return {};
  std::string out(n, '\0');
  if (run(reinterpret_cast<unsigned char*>(out.data()), &n) != 1) return {};
  out.resize(n);
  return out;
}

Result<DataKey> KeyOf(std::string_view bytes) {
  if (bytes.size() != DataKey::kBytes) return Fail(Code::kCorrupt, "the wrapped key is damaged: wrong size");
  std::array<unsigned char, DataKey::kBytes> out;
  bytes.copy(reinterpret_cast<char*>(out.data()), out.size());
  return DataKey(out);
}

Result<DataKey> UnwrapScrypt(const std::vector<std::string_view>& parts, std::string_view uuid,
                             std::string_view secret) {
  uint32_t log_n = 0;
  const auto [end, error] = std::from_chars(parts[1].data(), parts[1].data() + parts[1].size(), log_n);
  if (error != std::errc() || end != parts[1].data() + parts[1].size() || log_n < kMinLogN ||
      log_n > kMaxLogN) {
    return Fail(Code::kCorrupt,
                fmt::format("the wrapped key is damaged: invalid scrypt parameter '{}'", parts[1]));
  }
  ASSIGN_OR_RETURN(const std::string salt, FromBase64(parts[2]));
  ASSIGN_OR_RETURN(const std::string sealed, FromBase64(parts[3]));
  if (salt.size() != kSaltBytes || sealed.size() != DataKey::kBytes + Gcm::kTagBytes) {
    return Fail(Code::kCorrupt, "the wrapped key is damaged: wrong size");
  }
  ASSIGN_OR_RETURN(const DataKey wrapping, DeriveFromPassphrase(secret, salt, log_n));
  std::string opened(DataKey::kBytes, '\0');
  if (!Gcm(wrapping).Open(0, uuid, sealed, opened.data())) {
    return Fail(Code::kAccessDenied, "the passphrase is wrong: it does not decrypt the file system's key");
  }
  auto key = KeyOf(opened);
  OPENSSL_cleanse(opened.data(), opened.size());
  return key;
}

}  // namespace

Result<std::string> WrapWithPassphrase(const DataKey& key, std::string_view uuid, std::string_view passphrase,
                                       uint32_t log_n) {
  if (passphrase.empty()) return Fail(Code::kInvalid, "the passphrase is empty");
  const std::string salt = store::Random(kSaltBytes);
  ASSIGN_OR_RETURN(const DataKey wrapping, DeriveFromPassphrase(passphrase, salt, log_n));
  std::string sealed(DataKey::kBytes + Gcm::kTagBytes, '\0');
  // A fixed nonce is safe, because the random salt makes the wrapping key unique and it encrypts only this
  // message.
  Gcm(wrapping).Seal(0, uuid, key.view(), sealed.data());
  return fmt::format("{}:{}:{}:{}", kScrypt, log_n, Base64Encode(salt), Base64Encode(sealed));
}

Result<std::string> WrapWithRsa(const DataKey& key, std::string_view uuid, std::string_view pem) {
  const RsaKey rsa = ReadPem(pem, /*need_private=*/false);
  if (!rsa) {
    return Fail(Code::kInvalid,
                fmt::format("not an RSA key of at least {} bits in PEM format without a passphrase; create "
                            "one with 'openssl genrsa'",
                            kMinRsaBits));
  }
  const std::string sealed = Oaep(rsa.get(), /*encrypt=*/true, uuid, key.view());
  if (sealed.empty()) return Fail(Code::kInvalid, "the RSA key cannot be used to encrypt");
  return fmt::format("{}:{}", kRsa, Base64Encode(sealed));
}

Result<std::string> WrappedWith(std::string_view wrapped) {
  const auto parts = Split(wrapped);
  if (parts[0] == kScrypt && parts.size() == 4) return "passphrase";
  if (parts[0] == kRsa && parts.size() == 2) return "rsa key";
  return Fail(Code::kCorrupt, "the wrapped key is damaged, or was written by a newer version of CurveFS");
}

Result<DataKey> Unwrap(std::string_view wrapped, std::string_view uuid, std::string_view secret) {
  ASSIGN_OR_RETURN(const std::string with, WrappedWith(wrapped));
  const auto parts = Split(wrapped);
  if (parts[0] == kScrypt) return UnwrapScrypt(parts, uuid, secret);
  const RsaKey rsa = ReadPem(secret, /*need_private=*/true);
  if (!rsa) {
    return Fail(
        Code::kInvalid,
        "opening the file system requires the private RSA key, in PEM format and without a passphrase");
  }
  ASSIGN_OR_RETURN(const std::string sealed, FromBase64(parts[1]));
  std::string opened = Oaep(rsa.get(), /*encrypt=*/false, uuid, sealed);
  if (opened.empty()) {
    return Fail(Code::kAccessDenied, "the RSA key is wrong: it does not decrypt the file system's key");
  }
  auto key = KeyOf(opened);
  OPENSSL_cleanse(opened.data(), opened.size());
  return key;
}

}  // namespace curvefs::store
