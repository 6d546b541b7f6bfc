// Authority is a certificate authority (CA) with a P-256 key. All keys and certificates are PEM texts, and
// all functions return kIo if OpenSSL fails. Thread-safe.
//
// A new authority can be certified by its predecessor (RFC 4210, section 4.4). A peer that trusts only an
// earlier root then accepts its certificates too, because they carry the chain that leads there.
#pragma once

#include <chrono>
#include <string>
#include <vector>

#include "common/base/status.h"
#include "common/net/tls.h"

struct x509_st;

namespace curvefs::net {

struct KeyPair {
  std::string private_key, public_key;
};
Result<KeyPair> NewKeyPair();

struct Authority {
  static constexpr std::chrono::seconds kBackdating = std::chrono::hours(1);  // For clocks that are behind.
  static constexpr size_t kMaxPredecessors = 24;                              // The chain omits older ones.
  enum class Use { kAny, kClient };  // The extended key usage: server and client, or client only.

  // Creates an authority with the common name `name`, which must differ from those of its predecessors.
  static Result<Authority> Create(const std::string& name, std::chrono::seconds valid,
                                  const Authority* predecessor = nullptr);

  // Returns kAuthorityPrefix and the SHA-256 of the public key in hexadecimal, or an empty string if `pem`
  // does not begin with a certificate.
  static std::string FingerprintOf(const std::string& pem);
  static std::string FingerprintOf(const x509_st* certificate);

  // Returns true if the first certificate in `pem` was signed with the key of `root` itself.
  bool HasSigned(const std::string& pem) const;

  struct Subject {
    std::string name;                // The common name. Only its first 64 bytes are used.
    std::vector<std::string> hosts;  // The DNS names and IP addresses that the certificate covers.
    Use use = Use::kAny;
  };
  // Returns a certificate for `public_key`, followed by the chain. It expires after `valid`, which may be
  // negative. Returns kInvalid if the key is malformed.
  Result<std::string> Sign(const std::string& public_key, const Subject& subject,
                           std::chrono::seconds valid) const;

  // Issues a certificate with a new key, and writes <file>.pem and <file>.key, which only the owner can read.
  // `hosts` must not be empty. The result names `root_file` as the CA.
  Result<TlsFiles> Issue(const std::string& root_file, const std::string& file,
                         const std::vector<std::string>& hosts, std::chrono::seconds valid,
                         Use use = Use::kAny) const;

  std::string key;
  std::string root;   // Self-signed.
  std::string chain;  // The certificates of this authority and its predecessors, newest first.
};

}  // namespace curvefs::net
