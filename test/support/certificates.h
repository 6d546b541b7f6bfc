// A temporary certificate authority for TLS tests.
#pragma once

#include <string>

#include "common/net/authority.h"

namespace curvefs::test {

class Authority {
 public:
  // Issue writes NAME-ca.pem and the certificates into `directory`, which must exist.
  Authority(const std::string& directory, const std::string& name);

  // Issues a certificate for `host`, which is a DNS name or an IP address. It is valid for one day or, if
  // `expired` is true, expired one second ago.
  net::TlsFiles Issue(const std::string& host, bool expired = false,
                      net::Authority::Use use = net::Authority::Use::kAny);

 private:
  const std::string stem_;
  net::Authority authority_;
  int issued_ = 0;
};

}  // namespace curvefs::test
