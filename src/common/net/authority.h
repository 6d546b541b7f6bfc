// Authority: a self-signed certificate authority (CA) for development clusters and tests. It issues client
// and server certificates with P-256 keys. Key files are readable only by their owner. Not thread-safe.
#pragma once

#include <chrono>
#include <memory>
#include <string>
#include <vector>

#include "common/base/status.h"
#include "common/net/tls.h"

namespace curvefs::net {

class Authority {
 public:
  // Creates a CA with the common name `name` and writes <stem>-ca.pem and <stem>-ca.key. The directory must
  // exist. Returns kIo on failure.
  static Result<std::unique_ptr<Authority>> Make(std::string stem, const std::string& name,
                                                 std::chrono::seconds valid);
  ~Authority();
  Authority(const Authority&) = delete;
  Authority& operator=(const Authority&) = delete;

  enum class Use { kAny, kClient };  // The extended key usage: server and client, or client only.
  // Issues a certificate with a new key and writes <file>.pem and <file>.key. `hosts` lists the DNS names and
  // IP addresses that it covers and must not be empty. The certificate is valid from one hour ago until
  // `valid` from now; a negative duration gives an expired certificate. Returns kIo on failure.
  Result<TlsFiles> Issue(const std::string& file, const std::vector<std::string>& hosts,
                         std::chrono::seconds valid, Use use = Use::kAny);

 private:
  explicit Authority(std::string stem) : stem_(std::move(stem)) {}
  const std::string stem_;
  void* key_ = nullptr;          // EVP_PKEY
  void* certificate_ = nullptr;  // X509
};

}  // namespace curvefs::net
