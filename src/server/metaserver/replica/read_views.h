// ReadViews provides point-in-time views of a copyset's state, so that fsck, gc and dump can read a whole
// file system in many requests while it is being modified (see docs/design/metadata.md). A "pin" is the
// handle of one view.
//
//   pin = views.Pause(owner, ...);  // Client mutations wait from now on.
//   views.Capture(pin);             // The view is fixed at the current state.
//   views.Resume(pin, owner);       // Mutations continue, unless another pin pauses them.
//   views.Find(pin, owner, now);    // Returns the view.
//
// The pause lets a client capture views of several copysets that are consistent with each other. Views are
// copy-on-write: BeforeApply saves the old value of each key that a batch modifies.
//
// Only the leader has pins. Not thread-safe; it belongs to the event loop of the copyset.
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/kv/overlay.h"
#include "meta/kv/view.h"

namespace curvefs::metaserver {

// Only its owner can read, resume or drop a pin. To any other caller the pin does not exist.
struct PinOwner {
  FsId fs;
  uint64_t principal = 0;  // Identifies the caller's token (MetaTarget::principal).
  friend bool operator==(const PinOwner&, const PinOwner&) = default;
};

class ReadViews {
 public:
  static constexpr Duration kMaxPause = std::chrono::seconds(5);
  // A pin expires if it is not read for this long.
  static constexpr Duration kIdleTimeout = std::chrono::seconds(60);
  static constexpr size_t kMaxSavedBytes = size_t{256} << 20;
  static constexpr size_t kMaxPins = 16;  // Per file system.

  // The pins share `max_saved_bytes` equally. A pin that exceeds its share loses its view.
  explicit ReadViews(const kv::View& state, size_t max_saved_bytes = kMaxSavedBytes)
      : state_(state), max_saved_bytes_(max_saved_bytes) {}

  // Starts a term. Pin ids count up from `first`, which no earlier leader may have reached.
  void Start(uint64_t first);
  // Drops all pins and resumes waiting mutations.
  void Clear();

  // Creates a pin that pauses mutations for at most `time`. Overlapping pauses last at most kMaxPause in
  // total. The id of the pin is a counter plus `salt`. Fails with kBusy at kMaxPins.
  Result<uint64_t> Pause(PinOwner owner, Duration time, SteadyTime now, uint64_t salt = 0);
  void Capture(uint64_t pin);
  // Ends the pin's pause. Fails with kStale if the pause had already ended, and with kNotFound if the pin
  // does not exist.
  Status Resume(uint64_t pin, PinOwner owner);
  bool IsPausing(uint64_t pin, PinOwner owner) {
    const Pin* found = FindPin(pin, owner);
    return found != nullptr && found->pauses;
  }
  // Returns null if the pin does not exist, is not captured yet, or has lost its view.
  const kv::View* Find(uint64_t pin, PinOwner owner, SteadyTime now);
  void Drop(uint64_t pin, PinOwner owner);

  // Returns true if client mutations must wait. Check this before every evaluation, including repeated ones.
  bool paused() const { return paused_; }
  // Runs `then` now, or when the pause ends.
  void WhenResumed(std::function<void()> then) {
    if (!paused_) return then();
    waiting_.push_back(std::move(then));
  }

  bool empty() const { return pins_.empty(); }
  // Returns zero if the file system has no pin.
  Duration AgeOfOldestPin(FsId fs, SteadyTime now) const;
  // Must be called before each batch is applied to the state.
  void BeforeApply(std::string_view encoded);
  // Expires pauses and idle pins.
  void Tick(SteadyTime now);

 private:
  struct Pin {
    PinOwner owner;
    bool pauses = false;
    SteadyTime created{}, pause_until{}, idle_until{};
    std::unique_ptr<kv::Overlay> before;  // The old values. Null before Capture, or if the view is lost.
    std::set<std::string, std::less<>> changed;  // The keys in `before`.
    size_t saved_bytes = 0;
  };
  Pin* FindPin(uint64_t pin, PinOwner owner);
  void SaveOldValue(Pin* pin, std::string_view key) const;
  void ResumeIfUnpaused();

  const kv::View& state_;
  const size_t max_saved_bytes_;
  uint64_t next_ = 1;
  std::map<uint64_t, Pin> pins_;
  bool paused_ = false;
  SteadyTime paused_since_{};  // Valid while paused_.
  std::vector<std::function<void()>> waiting_;
};

}  // namespace curvefs::metaserver
