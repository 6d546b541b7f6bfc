// Scenario is what a seed chooses before a run starts. As in swarm testing (Groce et al., 2012), each run
// omits a random part of the features and faults, because some of them keep others from reaching rare states.
#pragma once

#include <map>
#include <string>

#include "test/sim/os/os.h"

namespace curvefs::sim {

using namespace std::chrono_literals;  // NOLINT

class Scenario {
 public:
  // `overrides` has the choices of the command line.
  void Seed(uint64_t seed, std::map<std::string, int64_t> overrides);
  // Returns one of `values`. The result depends only on the seed and the name, so overriding or adding a
  // choice leaves the others unchanged. Exits if an override is negative, or is 0 although no value is.
  int64_t Choose(const std::string& name, std::initializer_list<int64_t> values);
  // Like Choose, for the values of an enumeration. An override must be one of them.
  int64_t ChooseKind(const std::string& name, std::initializer_list<int64_t> values);
  // Returns true in one of `runs` runs, or only through an override if that is 0.
  bool Enables(const std::string& name, uint64_t runs);
  // Prints a warning for each override that has named no choice.
  void CheckOverrides() const;

  bool standalone() { return Enables("standalone", 4); }
  enum Store { kS3, kVolume, kDirectory };
  Store store() {
    return static_cast<Store>(ChooseKind("store", {kS3, kS3, kVolume, standalone() ? kDirectory : kS3}));
  }
  bool writeback() { return store() == kS3 && Enables("writeback", 4); }
  bool disk_cache() { return writeback() || Enables("disk_cache", 4); }
  bool cache_group() { return !standalone() && store() == kS3 && Enables("cache_group", 3); }
  bool replica() { return store() != kDirectory && Enables("replica", 4); }
  bool forks() { return !standalone() && store() == kS3 && Enables("forks", 3); }
  bool quotas() { return Enables("quotas", 4); }
  bool accountant() { return Enables("accountant", 4); }  // It has a quota that restricts no other program.
  bool kernel_caches() { return Enables("kernel_caches", 2); }
  Duration trash() { return Choose("trash_s", {0, 0, 20, 3600}) * 1s; }
  std::string passphrase() { return Enables("encryption", 5) ? "passphrase" : ""; }
  bool mount_faults() { return Choose("mount_faults", {0, 1, 1}) != 0; }
  bool store_faults() { return store() != kDirectory && Enables("store_faults", 3); }
  Duration store_timeout() { return Choose("s3_timeout_s", {5, 5, 20, 60}) * 1s; }
  bool wrong_clocks() { return !standalone() && Enables("wrong_clocks", 3); }  // Of the mounts.
  bool server_faults() { return !standalone() && Enables("server_faults", 2); }
  // Returns whether the run has the fault of this name, provided that it has faults of that class.
  bool Injects(const std::string& fault);
  // Overlapping faults of a mount hide each other's losses. Some runs therefore have only one kind, in quick
  // succession. Returns its name, or an empty string.
  std::string only_mount_fault();
  // Returns whether faults wait for operations that a mount has completed, but not sent. Only those can be
  // lost.
  bool faults_await_queue() { return !standalone() && Enables("faults_await_queue", 2); }
  // They come at the moment when a new tree has been renamed.
  bool faults_await_release() { return faults_await_queue() && Enables("faults_await_release", 5); }
  // Returns whether every call and command must succeed promptly.
  bool is_calm() { return !mount_faults() && !store_faults() && !server_faults(); }
  // Returns whether a request to the data store can fail. Such a request can still take effect.
  bool store_requests_fail() { return store_faults() || (mount_faults() && Injects("mount_no_store")); }
  // Returns whether a mount can be paused for so long that its requests time out.
  bool long_mount_pauses() {
    return mount_faults() && (Injects("mount_pause") || Injects("mount_fence") || Injects("mount_expiry"));
  }

 private:
  int64_t Record(const std::string& name, int64_t drawn);

  uint64_t seed_ = 0;
  std::map<std::string, int64_t> overrides_, choices_;
};

Scenario& scenario();

// These abort the run unless an operation has succeeded.
void Must(const Status& status, std::string_view operation);
template <typename T>
T Must(Result<T> result, std::string_view operation) {
  if (!result) Must(result.error(), operation);
  return *std::move(result);
}
// Repeats `attempt` until it succeeds, and aborts the run after `limit`.
void Eventually(std::string_view operation, Duration limit, const std::function<Status()>& attempt);

}  // namespace curvefs::sim
