// Finds and probes TCP ports on the loopback interface.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "common/base/status.h"

namespace curvefs::devcluster {

bool PortIsFree(uint16_t port);
// Returns the first of `count` consecutive free ports, below the kernel's ephemeral range. Returns
// kUnavailable if there are none.
Result<uint16_t> FindFreePorts(uint16_t count);
// Returns whether the response to `GET path` contains `needle`. Each socket operation times out after a
// second.
bool HttpResponseContains(uint16_t port, const std::string& path, const std::string& needle);

}  // namespace curvefs::devcluster
