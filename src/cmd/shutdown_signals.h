// Signal handling for servers: SIGTERM and SIGINT stop the server, and SIGHUP reopens its log.
//
// Not sigwait alone: Go's runtime, which a metaserver's Raft engine brings, starts threads before main that
// block nothing, and the kernel may give a signal that was meant for the process to one of those (it looks
// at what is pending whenever it preempts itself). Without a handler the process would die of it.
#pragma once

namespace curvefs {

// Before any thread, so that all inherit it: threads of ours are not interrupted by the signals. SIGPIPE is
// ignored from now on.
void CatchEndSignals();

// Call once, on the main thread. Returns when SIGTERM or SIGINT has arrived, even before this call, and
// handles SIGHUP until then.
void AwaitEndSignal();

}  // namespace curvefs
