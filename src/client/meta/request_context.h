// Tracks the process on whose behalf a thread works (see docs/design/client.md).
//
// A killed process cannot exit before its file system request has returned, so code that waits checks whether
// the caller still needs the result. Waits for metaservers use CallerWasKilled. Other waits use
// common/base/cancellation.h, for which RequestContext installs the check.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>

#include "common/base/cancellation.h"
#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs::client {

// Marks the calling thread as serving one request for the lifetime of the object. Objects do not nest.
class RequestContext {
 public:
  // `tid` is the thread that made the request, or 0 if there is none or it is in another pid namespace.
  // `gone` becomes true when the mount is gone. `interrupted` returns whether the kernel has reported a
  // signal for this request; it is used only if `tid` is not visible. Both may be null.
  explicit RequestContext(uint32_t tid, const std::atomic<bool>* gone = nullptr,
                          std::function<bool()> interrupted = nullptr);
  ~RequestContext();
  RequestContext(const RequestContext&) = delete;
  RequestContext& operator=(const RequestContext&) = delete;

 private:
  CancellationScope cancellation_;
};

// Returns true if a wait for the metaservers should end, which is the case when:
//  - SIGKILL is pending for the caller (the kernel turns most fatal signals into SIGKILL);
//  - the caller is closing its files after a fatal signal, or has been doing so for 15 s after exit(2);
//  - CallerWasInterrupted returns true, the mount is gone, or a MetadataTimeLimit has expired.
// Reads /proc, so call it only while waiting.
bool CallerWasKilled();

// Returns true if this request stopped waiting for unreachable metaservers because of a signal to a caller
// that is not visible in /proc. The signal may not be fatal, so the request should fail with EINTR.
bool CallerWasInterrupted();

// Protects the rest of this request, because a failure would discard data. It is then cancelled only if the
// metaservers stay unreachable for longer than an election takes.
void LetKilledCallerWait();

// Reports that a call, on any thread, has waited this long for a metaserver. A long wait releases exiting
// processes that are queued behind that thread.
void NoteMetadataWait(Duration waited);

// Returns the `tid` of the calling thread's request, or 0.
uint32_t CallerThread();

// Returns when the calling thread began to serve its request, or the current time if it serves none.
SteadyTime RequestStart();

// Limits how long the calling thread waits for metaservers while the object lives. Use it only around reads.
// Objects do not nest.
class MetadataTimeLimit {
 public:
  explicit MetadataTimeLimit(Duration limit);
  ~MetadataTimeLimit();
  MetadataTimeLimit(const MetadataTimeLimit&) = delete;
  MetadataTimeLimit& operator=(const MetadataTimeLimit&) = delete;

  // The time that the calling thread has left, which is not positive after expiry; nullopt without a limit.
  static std::optional<Duration> Remaining();
  static bool Expired();
};

// Makes the calling thread's mutations conditional while the object lives. A mutation can wait, and earlier
// operations that it builds on can be lost meanwhile. The client therefore evaluates the condition at the
// last moment, when it has reported every such loss, and fails the mutation with kFenced if it is false.
// Objects do not nest.
class MutationPrecondition {
 public:
  // `holds` runs under locks of the client, so it must neither block nor call the client.
  explicit MutationPrecondition(std::function<bool()> holds);
  ~MutationPrecondition();
  MutationPrecondition(const MutationPrecondition&) = delete;
  MutationPrecondition& operator=(const MutationPrecondition&) = delete;

  // Succeeds if the calling thread has no precondition, or if it holds.
  static Status Check();

 private:
  const std::function<bool()> holds_;
};

}  // namespace curvefs::client
