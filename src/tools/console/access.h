// Decides which requests the web console serves. See docs/design/cluster.md.
#pragma once

#include <string>

#include "common/base/status.h"
#include "common/net/http/http_service.h"

namespace curvefs::console {

// Checks that a request to the API has the header "Authorization: Bearer TOKEN". A loopback address proves
// nothing, because a proxy and all local users connect from there. Returns kAccessDenied if the token is
// missing or wrong, and kNotPermitted for a request from another origin.
Status CheckAccess(const std::string& token, const net::HttpRequest& request);

}  // namespace curvefs::console
