#include "test/sim/client/call_history.h"

#include <algorithm>
#include <set>
#include <unordered_map>
#include <unordered_set>
#include <utility>

#include "common/base/format.h"
#include "test/sim/world.h"

namespace curvefs::sim {
namespace {

using Kind = FsCall::Kind;

constexpr size_t kMaxSearchStates = 1'000'000;

uint64_t HashPair(uint64_t a, uint64_t b) {
  return Random(Random(a).Next() + b).Next();
}

// A sequential file system whose modifications can be undone. Each node is a set of numbered fields that are
// initially 0. The fields below kNamesPerDirectory are its entries.
class SequentialModel {
 public:
  SequentialModel() { Set(kRootNode, kLinked, 1); }

  // Executes the call and returns whether it has the recorded result.
  bool Execute(const FsCall& call) {
    if (call.kind == Kind::kCreate || call.kind == Kind::kRemove || call.kind == Kind::kRename)
      return MutateNames(call) == call.result;
    if (call.kind == Kind::kLookup) {
      const uint64_t child = Get(call.node, call.name);
      return child == 0 ? call.result == Code::kNotFound : call.result == Code::kOk && call.value == child;
    }
    if (Get(call.node, kLinked) == 0) return true;  // The leader may purge the inode at any time.
    if (call.result != Code::kOk && call.end != FsCall::kNever) return false;
    if (call.kind == Kind::kChmod) Set(call.node, kMode, call.value);
    if (call.kind == Kind::kAppend) {
      Set(call.node, kLength, Get(call.node, kLength) + call.value);
      Set(call.node, kContent, ContentValue(Get(call.node, kContent), call.other));
    }
    return call.mutates() || call.value == Observe(call);
  }

  // Returns the value that a read-only call should have.
  uint64_t Observe(const FsCall& call) const {
    if (call.kind == Kind::kLookup) return Get(call.node, call.name);
    if (call.kind == Kind::kList) return Names(call.node);
    if (call.kind == Kind::kRead) return Get(call.node, kContent);
    return AttributesValue(Get(call.node, kMode), Get(call.node, kLength));
  }

  uint64_t hash() const { return hash_; }
  size_t modifications() const { return undo_.size(); }
  void UndoTo(size_t modifications) {
    for (; undo_.size() > modifications; undo_.pop_back()) Store(undo_.back().first, undo_.back().second);
  }

 private:
  enum Field : uint32_t { kLinked = kNamesPerDirectory, kMode, kLength, kContent };

  Code MutateNames(const FsCall& call) {
    const uint64_t child = Get(call.node, call.name);
    if (call.kind == Kind::kCreate) {
      if (Get(call.node, kLinked) == 0) return Code::kNotFound;
      if (child != 0) return Code::kExists;
      Set(call.node, call.name, call.other);
      Set(call.other, kLinked, 1);
      Set(call.other, kMode, call.value);
      return Code::kOk;
    }
    const bool rename = call.kind == Kind::kRename;
    if (child == 0 || (rename && Get(call.other, kLinked) == 0)) return Code::kNotFound;
    const uint64_t removed = rename ? Get(call.other, call.other_name) : child;
    if (rename && removed == child) return Code::kOk;
    if (removed != 0) {
      if (Names(removed) != 0) return Code::kNotEmpty;
      Set(removed, kLinked, 0);
      for (const Field field : {kMode, kLength, kContent}) Set(removed, field, 0);  // Equal states merge.
    }
    Set(call.node, call.name, 0);
    if (rename) Set(call.other, call.other_name, child);
    return Code::kOk;
  }

  uint64_t Names(uint64_t dir) const {
    uint64_t names = 0;
    for (uint32_t name = 0; name < kNamesPerDirectory; ++name) names |= uint64_t{Get(dir, name) != 0} << name;
    return names;
  }
  uint64_t Get(uint64_t node, uint32_t field) const {
    const auto found = fields_.find(node << 8 | field);
    return found == fields_.end() ? 0 : found->second;
  }
  void Set(uint64_t node, uint32_t field, uint64_t value) {
    undo_.emplace_back(node << 8 | field, Get(node, field));
    Store(node << 8 | field, value);
  }
  void Store(uint64_t key, uint64_t value) {
    hash_ ^= HashPair(key, std::exchange(fields_[key], value)) ^ HashPair(key, value);
  }

  std::unordered_map<uint64_t, uint64_t> fields_;
  std::vector<std::pair<uint64_t, uint64_t>> undo_;
  uint64_t hash_ = 0;
};

// Searches for an order of the calls, as they were known at the time `horizon`.
class OrderSearch {
 public:
  OrderSearch(const std::vector<CallSequence>& mounts, uint64_t horizon) {
    for (const CallSequence& calls : mounts) {
      Lane& lane = lanes_.emplace_back();
      for (FsCall call : calls) {
        if (call.end > horizon) call.end = FsCall::kNever;
        if (call.losable_after >= horizon) call.losable_after = 0;
        if (call.begin <= horizon && (call.mutates() || call.end != FsCall::kNever))
          lane.calls.push_back(call);
      }
      lane.first_end.resize(lane.calls.size() + 1, FsCall::kNever);
      for (size_t i = lane.calls.size(); i-- > 0;)
        lane.first_end[i] = std::min(lane.calls[i].end, lane.first_end[i + 1]);
    }
  }

  std::string FindViolation() {
    if (Search(Positions(lanes_.size()))) return {};
    if (visited_.size() >= kMaxSearchStates) return "the search has given up at:" + furthest_calls_;
    return "no order explains the calls:" + furthest_calls_;
  }

 private:
  struct Lane {
    CallSequence calls;
    std::vector<uint64_t> first_end;  // For each position, the earliest end of a call from there on.
  };
  using Positions = std::vector<size_t>;  // The next call of each lane.

  // Only a call that began by this time can be next.
  uint64_t Deadline(const Positions& at) const {
    uint64_t deadline = FsCall::kNever;
    for (size_t i = 0; i < at.size(); ++i) deadline = std::min(deadline, lanes_[i].first_end[at[i]]);
    return deadline;
  }
  const FsCall* Next(const Positions& at, size_t lane) const {
    return at[lane] < lanes_[lane].calls.size() ? &lanes_[lane].calls[at[lane]] : nullptr;
  }

  // A call without an effect can be placed as soon as it has the right result, so it needs no backtracking.
  void PlaceCallsWithoutEffect(Positions* at) {
    for (bool progress = true; std::exchange(progress, false);) {
      for (size_t i = 0; i < at->size(); ++i) {
        const FsCall* call = Next(*at, i);
        if (call == nullptr || call->end == FsCall::kNever ||
            (call->mutates() && call->result == Code::kOk) || call->begin > Deadline(*at))
          continue;
        const size_t before = model_.modifications();
        if (model_.Execute(*call)) ++(*at)[i], progress = true;
        model_.UndoTo(before);
      }
    }
  }

  bool Search(Positions at) {
    PlaceCallsWithoutEffect(&at);
    const uint64_t deadline = Deadline(at);
    if (deadline == FsCall::kNever) return true;
    uint64_t state = model_.hash();
    for (const size_t position : at) state = HashPair(state, position);
    if (visited_.size() >= kMaxSearchStates || !visited_.insert(state).second) return false;

    const auto continue_at = [&](size_t lane, size_t position) {
      Positions next = at;
      next[lane] = position;
      return Search(std::move(next));
    };
    for (size_t i = 0; i < at.size(); ++i) {
      const FsCall* call = Next(at, i);
      if (call == nullptr || call->begin > deadline) continue;
      const bool unknown = call->end == FsCall::kNever;
      const size_t before = model_.modifications();
      if ((model_.Execute(*call) || unknown) && continue_at(i, at[i] + 1)) return true;
      model_.UndoTo(before);
      if (unknown && continue_at(i, at[i] + 1)) return true;
      if (call->losable_after != 0 && SearchAfterLoss(at, i, at[i], DeferredFiles(i, at[i]))) return true;
    }
    if (deadline > furthest_) Describe(at, deadline);
    return false;
  }

  // Returns the files whose data may have been deferred when the lane lost the call at `cut`.
  std::set<NodeId> DeferredFiles(size_t lane, size_t cut) const {
    const CallSequence& calls = lanes_[lane].calls;
    std::set<NodeId> files;
    for (size_t i = cut; i-- > 0 && calls[i].losable_after == calls[cut].losable_after;) {
      if (calls[i].kind == Kind::kAppend) files.insert(calls[i].node);
    }
    return files;
  }

  // Skips the lane's lost calls. The first appends to each of the `deferred` files may survive nevertheless.
  bool SearchAfterLoss(Positions at, size_t lane, size_t cut, std::set<NodeId> deferred) {
    const CallSequence& calls = lanes_[lane].calls;
    while (at[lane] < calls.size() && calls[at[lane]].losable_after == calls[cut].losable_after) {
      const FsCall& call = calls[at[lane]++];
      if (call.kind != Kind::kAppend || !deferred.contains(call.node)) continue;
      const size_t before = model_.modifications();
      (void)model_.Execute(call);
      if (SearchAfterLoss(at, lane, cut, deferred)) return true;
      model_.UndoTo(before);
      deferred.erase(call.node);
    }
    return Search(std::move(at));
  }

  void Describe(const Positions& at, uint64_t deadline) {
    furthest_ = deadline;
    furthest_calls_.clear();
    for (size_t i = 0; i < at.size(); ++i) {
      const FsCall* call = Next(at, i);
      if (call == nullptr || call->begin > deadline) continue;
      furthest_calls_ += fmt::format("\n  sequence {}: {}", i, call->ToString());
      if (!call->mutates()) furthest_calls_ += fmt::format("; the model has {}", model_.Observe(*call));
    }
  }

  std::vector<Lane> lanes_;
  SequentialModel model_;
  std::unordered_set<uint64_t> visited_;
  uint64_t furthest_ = 0;  // The latest deadline of a dead end.
  std::string furthest_calls_;
};

}  // namespace

std::string FsCall::ToString() const {
  static constexpr const char* kNames[] = {"lookup", "list",   "stat",  "read",  "create",
                                           "remove", "rename", "chmod", "append"};
  return fmt::format("{} node={}/{} other={}/{} value={} result={} begin={} end={}",
                     kNames[std::to_underlying(kind)], node, name, other, other_name, value, Status(result),
                     begin, end == kNever ? "never" : std::to_string(end));
}

std::string FindContractViolation(const std::vector<CallSequence>& mounts) {
  std::set<uint64_t> horizons{FsCall::kNever};
  for (const CallSequence& calls : mounts) {
    for (const FsCall& call : calls) {
      if (call.losable_after != 0) horizons.insert(call.losable_after);
    }
  }
  for (const uint64_t horizon : horizons) {
    if (std::string violation = OrderSearch(mounts, horizon).FindViolation(); !violation.empty())
      return violation;
  }
  return {};
}

}  // namespace curvefs::sim
