// ReadViews: the state of a copyset as it was at some moments, while it goes on changing; for who reads
// all of a file system in pieces (docs/adr/0016-checks-of-a-cluster.md).
//
//   pin = pins.Hold(owner, …)  changes of clients wait from here on (WhenResumed)
//   pins.Take(pin)             what is in the state now is what is read later
//   pins.Resume(pin)           they go on, if nobody else holds them
//   pins.Find(pin, …)          to read
//
// Before a batch is applied (Before), what it changes is kept as it was: nothing is copied ahead of that, and
// whoever does not read pays nothing. Only a leader has pins. On the loop of the copyset.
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

#include "base/clock.h"
#include "base/ids.h"
#include "base/status.h"
#include "kv/overlay.h"
#include "kv/view.h"

namespace curvefs::metaserver {

// Only its owner can read, resume or drop a pin. To any other caller the pin does not exist.
struct PinOwner {
  FsId fs;
  uint64_t principal = 0;  // identifies the caller's token (MetaTarget::principal)
  friend bool operator==(const PinOwner&, const PinOwner&) = default;
};

class ReadViews {
 public:
  static constexpr Duration kLongestHold = std::chrono::seconds(5);
  static constexpr Duration kIdle = std::chrono::seconds(60);  // a pin that nobody reads for so long goes
  static constexpr size_t kMaxKept = size_t{256} << 20;
  static constexpr size_t kMaxPins = 16;

  // A pin that comes to keep more than its part of `max_kept` bytes goes.
  explicit ReadViews(const kv::View& state, size_t max_kept = kMaxKept)
      : state_(state), max_kept_(max_kept) {}

  // A new leader: numbers from `first` on, that no other leader has given out.
  void Start(uint64_t first);
  // What waits goes on.
  void Clear();

  // kBusy: there are kMaxPins. Changes wait for kLongestHold at most, whoever holds them.
  // The id of the pin is a counter plus `salt`.
  Result<uint64_t> Hold(PinOwner owner, Duration time, SteadyTime now, uint64_t salt = 0);
  void Take(uint64_t pin);
  // kStale: changes have not waited all the time. kNotFound: there is no such pin.
  Status Resume(uint64_t pin, PinOwner owner);
  // Null: there is no such pin (any more).
  const kv::View* Find(uint64_t pin, PinOwner owner, SteadyTime now);
  void Drop(uint64_t pin, PinOwner owner);

  // Whether changes of clients wait. Each looks here before it is evaluated, also for another time.
  bool holding() const { return holding_; }
  void WhenResumed(std::function<void()> then) {
    if (!holding_) return then();
    waiting_.push_back(std::move(then));
  }

  bool empty() const { return pins_.empty(); }
  // A batch is about to be applied to the state.
  void Before(std::string_view encoded);
  // Holds and pins come to their end.
  void Tick(SteadyTime now);

 private:
  struct Pin {
    PinOwner owner;
    bool holds = false;
    SteadyTime hold_until{}, idle_until{};
    std::unique_ptr<kv::Overlay> before;         // null: not taken yet, or too large
    std::set<std::string, std::less<>> changed;  // the keys in it
    size_t kept = 0;                             // bytes
  };
  Pin* Of(uint64_t pin, PinOwner owner);
  void Keep(Pin* pin, std::string_view key) const;
  void Release();

  const kv::View& state_;
  const size_t max_kept_;
  uint64_t next_ = 1;
  std::map<uint64_t, Pin> pins_;
  bool holding_ = false;
  SteadyTime held_since_{};  // while holding_
  std::vector<std::function<void()>> waiting_;
};

}  // namespace curvefs::metaserver
