// What curvefs-mds and curvefs-metaserver share: startup, signals and the options for addresses.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "common/config/command.h"
#include "common/net/hello.h"

namespace curvefs::cmd {

// Prepares the process, runs `command` and returns the exit code.
int ServerMain(config::Command& command, int argc, char** argv);
// Runs `serve` with the log and the signal handlers in place. Call it before any thread is started, so that
// all threads inherit the signal mask and are never interrupted. If `serve` has not called
// AwaitShutdownSignal about a second after SIGTERM or SIGINT, the process exits with code 0.
Status RunServer(const config::ServerConfig& config, const std::function<Status()>& serve);
// Prints `ready_line`, and returns when SIGTERM or SIGINT has arrived, even before this call. Until then,
// SIGHUP reopens the log. Call it once, from `serve`.
void AwaitShutdownSignal(const std::string& ready_line);

// Parses the value of `option`, a list of HOST:PORT.
Result<std::vector<std::string>> ParseAddressList(std::string_view option, const std::string& text);
// Returns the address of an auxiliary service: `text`, or by default the port `step` above `listen`. Returns
// nullopt if `text` is "off".
Result<std::optional<net::Address>> ServiceAddress(const std::string& text, net::Address listen,
                                                   uint16_t step);
// Returns the TLS files with which to serve /metrics, which are empty for http.
Result<net::TlsFiles> MetricsTls(const config::ServerConfig& config);
// Returns kInvalid if other machines could reach `host`, the host of `option`, without TLS or --insecure. A
// host name other than "localhost" counts as reachable.
Status CheckListenerIsSecure(const config::ServerConfig& config, std::string_view option,
                             std::string_view host);

}  // namespace curvefs::cmd
