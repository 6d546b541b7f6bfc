#include "server/metaserver/process/last_ids.h"

#include <algorithm>
#include <sstream>

namespace curvefs::metaserver {
namespace {

bool IsCounterName(const std::string& name) {
  return !name.empty() && std::ranges::all_of(name, [](char c) { return c >= 'a' && c <= 'z'; });
}

}  // namespace

LastIds::LastIds(Disk& disk, const std::string& dir) : disk_(disk), path_(dir + "/last_ids") {
  std::istringstream lines(disk_.ReadWholeFile(path_, 64 << 10).value_or(std::string()));
  uint64_t id = 0;
  for (std::string name; lines >> name >> id;) {
    if (IsCounterName(name)) ids_[name] = id;
  }
}

void LastIds::Report(proto::HeartbeatRequest* heartbeat) const {
  for (const auto& [name, id] : ids_) (*heartbeat->mutable_last_ids())[name] = id;
}

Status LastIds::Raise(const proto::HeartbeatResponse& response) {
  for (const auto& entry : response.last_ids()) {
    if (!IsCounterName(entry.first) || entry.second <= ids_[entry.first]) continue;
    ids_[entry.first] = entry.second;
    dirty_ = true;
  }
  if (!dirty_) return {};
  std::string text;
  for (const auto& [name, id] : ids_) text += name + " " + std::to_string(id) + "\n";
  RETURN_IF_ERROR(disk_.WriteFileAtomically(path_, text));
  dirty_ = false;
  return {};
}

}  // namespace curvefs::metaserver
