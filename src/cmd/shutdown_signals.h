// Signal handling for servers: SIGTERM and SIGINT stop the server, and SIGHUP reopens its log.
//
// sigwait alone is not enough. The Go runtime in a metaserver starts threads before main that block no
// signals, and the kernel may deliver a process-directed signal to one of them. Without a handler, that would
// kill the process.
#pragma once

namespace curvefs::cmd {

// Call before any thread is started, so that all threads inherit the signal mask and are never interrupted by
// these signals. Also ignores SIGPIPE.
void InstallShutdownHandlers();

// Call once, on the main thread. Returns when SIGTERM or SIGINT has arrived, even before this call, and
// handles SIGHUP until then.
void AwaitShutdownSignal();

}  // namespace curvefs::cmd
