// Decides which requests the web console serves. See ADR 0045.
#pragma once

#include <string>

#include "base/status.h"
#include "net/http/http_service.h"

namespace curvefs::console {

struct AccessPolicy {
  std::string token;      // Not empty.
  bool loopback = false;  // The console listens on a loopback address.
};

// Checks a request to the API. A read from this machine to a console on loopback needs no token. Every other
// request needs the header "Authorization: Bearer TOKEN", which a foreign web page cannot make a browser
// send. Returns kAccessDenied if the token is missing or wrong, and kNotPermitted for a request from another
// origin.
Status CheckAccess(const AccessPolicy& policy, const net::HttpRequest& request);

}  // namespace curvefs::console
