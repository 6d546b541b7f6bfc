#include "server/metaserver/process/run_history.h"

#include <algorithm>
#include <sstream>

namespace curvefs::metaserver {

Result<RunHistory> RunHistory::Parse(std::string_view text) {
  RunHistory history;
  std::istringstream in{std::string(text)};
  in >> history.floor_;
  uint64_t previous = history.floor_ - 1;
  for (Run run; in >> run.id >> run.last_seq && run.id > previous; previous = run.id)
    history.runs_.push_back(run);
  if (history.runs_.empty() || history.Format() != text) return Fail(Code::kCorrupt, "malformed run history");
  return history;
}

std::string RunHistory::Format() const {
  std::string text = std::to_string(floor_) + "\n";
  for (const Run& run : runs_) text += std::to_string(run.id) + " " + std::to_string(run.last_seq) + "\n";
  return text;
}

void RunHistory::BeginRun(uint64_t id, uint64_t durable_seq) {
  CURVEFS_CHECK(id > current_run());
  if (!runs_.empty()) runs_.back().last_seq = durable_seq;
  runs_.push_back({.id = id});
  if (runs_.size() <= kMaxRuns) return;
  floor_ = runs_.front().id + 1;
  runs_.erase(runs_.begin());
}

void RunHistory::ForgetEarlierRuns() {
  CURVEFS_CHECK(!runs_.empty());
  floor_ = current_run();
  runs_ = {Run{.id = floor_}};
}

bool RunHistory::Contains(uint64_t run, uint64_t seq, uint64_t durable_seq) const {
  if (run < floor_) return true;
  if (run == current_run()) return seq <= durable_seq;
  const auto found = std::ranges::find(runs_, run, &Run::id);
  return found != runs_.end() && seq <= found->last_seq;
}

}  // namespace curvefs::metaserver
