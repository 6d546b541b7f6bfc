// TimedCalls puts a time limit on the calls to one disk. See docs/design/client.md.
//
// A system call on a hung disk cannot be interrupted. Each call therefore runs on a helper thread, and its
// caller *abandons* it after the limit. No call starts while an abandoned one is still running, so a late
// effect never overtakes a later call, and few threads get stuck. Helpers exit when they are idle.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <type_traits>
#include <utility>

#include "common/base/buffer.h"
#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs {

struct DiskTimeouts {
  // A call that takes longer is logged as late. A caller that can do without the disk abandons it.
  Duration brief = std::chrono::seconds(5);
  // The limit for a caller that needs the disk. Values below `brief` count as `brief`.
  Duration full = std::chrono::seconds(60);
};

// Thread-safe.
class TimedCalls {
 public:
  // Whether callers have an alternative to the disk. If not, all calls are made as in a Required scope.
  enum class Use { kOptional, kRequired };

  // While it exists, the thread's calls have the full limit, and first wait for abandoned calls to return.
  // They are abandoned after the brief limit if the thread is cancelled or `unneeded` returns true.
  class Required {
   public:
    explicit Required(std::function<bool()> unneeded = nullptr);
    ~Required();
    Required(const Required&) = delete;

   private:
    friend TimedCalls;
    const std::function<bool()> unneeded_;
    const Required* const outer_;
  };

  // `path` names the disk in messages.
  TimedCalls(std::string path, DiskTimeouts timeouts, Use use);
  // Waits for the helpers, unless they are stuck.
  ~TimedCalls();
  TimedCalls(const TimedCalls&) = delete;

  // Returns what `call` returns, which is a Status or a Result. Returns kUnavailable if the call was not
  // made, and kTimedOut if it was abandoned. It may then outlive this object, so it must own what it uses.
  // Reads, as `is_read` marks them, are also measured to detect a slow disk.
  template <typename Call, typename R = std::invoke_result_t<Call>>
  R Run(Call call, bool is_read = false) {
    const auto result = std::make_shared<std::optional<R>>();
    RETURN_IF_ERROR(Execute([result, call = std::move(call)] { result->emplace(call()); }, is_read));
    return std::move(**result);
  }
  // Like Run, for a call that fills up to `n` bytes and returns their number. An abandoned call must not
  // write to `out`, so this costs a copy, except within ReadIntoNewBuffer.
  Result<size_t> RunRead(char* out, size_t n, std::function<Result<size_t>(char*)> read);
  // Restarts the limit of the call that runs on this thread, if any. For calls that consist of many steps.
  static void NoteProgress();
  // Drops the reference on a helper thread, before the next call or within a fraction of a second.
  void Release(std::shared_ptr<void> resource);

  // True while an abandoned call is running.
  bool stalled() const;
  // True once it has been running for the full limit, so that even required calls fail at once.
  bool dead() const;
  // True while the disk is stalled, and for a pause after it was stalled or slow. The pause doubles with each
  // incident. Calls are made regardless of the pause.
  bool avoided() const;
  // Describes why the disk is avoided or a call is late. Otherwise returns an empty string.
  std::string CurrentProblem() const;

 private:
  struct State;
  Status Execute(std::function<void()> work, bool is_read);

  const std::shared_ptr<State> state_;  // Shared with the helpers.
};

// Returns a buffer of `size` bytes that `fill` has filled. TimedCalls::RunRead writes to it directly. If such
// a call is abandoned, it can overwrite the buffer at any time, so `fill` runs again with another one. `fill`
// must therefore make no other use of the bytes.
Result<std::shared_ptr<Buffer>> ReadIntoNewBuffer(size_t size, const std::function<Status(char*)>& fill);

}  // namespace curvefs
