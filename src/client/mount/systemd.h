// The part of a mount process in a shutdown by systemd. deploy/systemd/curvefs-shutdown.service has the other
// part, and docs/design/client.md explains both.
#pragma once

#include <sys/types.h>

#include <optional>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs::mount {

// Makes curvefs-shutdown.service send SIGPWR to this process before the network stops, and wait for its exit.
// Returns false and does nothing for a local file system that systemd has mounted, which can stay mounted for
// longer. SIGPWR must be blocked. Idempotent.
bool SubscribeToShutdown(bool needs_network);

// Starts curvefs-shutdown.service, and first installs it until the next boot if it is missing. Fails if the
// unit is inactive and the caller is not root. Does nothing without systemd.
Status StartShutdownUnit();

// Moves root's `processes` from the caller's login session into a scope unit that a shutdown does not stop.
// Does nothing for other users, or outside a session. Blocks for a D-Bus call.
Status LeaveLoginSession(const std::vector<pid_t>& processes);

// How systemd stops the unit of this process.
struct StopPolicy {
  std::optional<pid_t> sole_recipient;  // If set, all other processes get SIGKILL without SIGTERM.
  Duration timeout{};                   // From SIGTERM to SIGKILL. Zero if unknown.
};
StopPolicy GetStopPolicy();  // May run systemctl(1).

// Returns whether systemd is shutting the machine down. If systemd does not reply, assumes so, because a
// needless disconnect loses nothing. Blocks for up to two seconds.
bool IsSystemStopping();

}  // namespace curvefs::mount
