// Finds and probes the TCP ports and the address of this machine.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "common/base/status.h"
#include "common/net/hello.h"

namespace curvefs::server {

// Returns false unless the host is an IP address of this machine, and the port is free.
bool CanListen(const net::Address& address);
// Returns the address from which this machine would reach `toward` or, if that is empty, the internet.
// Without a route, returns that of any interface. Sends no packet.
std::string FindOwnAddress(const std::string& toward);
// Returns the first of `count` consecutive free loopback ports, below the kernel's ephemeral range. Returns
// kUnavailable if there are none.
Result<uint16_t> FindFreePorts(uint16_t count);
// Returns whether the response to `GET path` contains `needle`. Each socket operation times out after a
// second.
bool HttpResponseContains(uint16_t port, const std::string& path, const std::string& needle);

}  // namespace curvefs::server
