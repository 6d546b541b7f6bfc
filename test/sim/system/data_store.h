// The simulated S3 bucket and block volume. They replace cloud::Transport and OpenBlockDevice.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "test/sim/os/os.h"

namespace curvefs::sim {

struct DataStore {
  static DataStore& Get();

  os::Machine& machine = os::AddMachine("store");  // A request stalls while the network cannot deliver it.
  Duration latency = std::chrono::milliseconds(5);
  // The probability that a request fails, stalls, takes effect late, or loses all or part of its reply.
  double failure_rate = 0;
  bool full = false;
  bool has_been_full = false;  // The bucket has refused an upload because of its own quota.
  bool drops_objects = false;  // Sabotage: some uploads are acknowledged, but not stored.
};

inline constexpr char kUnversionedPrefix[] = "unversioned";
// The bucket retains all versions of the keys below this prefix.
inline constexpr char kVersionedPrefix[] = "versioned/";
// These access the bucket at once, as another program. Nullopt stands for no object.
void SetObject(const std::string& key, const std::optional<std::string>& bytes);
std::optional<std::string> FindObject(const std::string& key);
std::vector<std::string> ListObjects(const std::string& prefix);

}  // namespace curvefs::sim
