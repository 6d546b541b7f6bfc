#include "test/sim/system/call_history.h"

#include <algorithm>
#include <map>
#include <unordered_set>
#include <utility>

#include "common/base/format.h"
#include "common/base/hash.h"

namespace curvefs::sim {
namespace {

uint64_t HashPair(uint64_t a, uint64_t b) {
  const uint64_t pair[] = {a, b};
  return Xxh3(std::string_view(reinterpret_cast<const char*>(pair), sizeof pair));
}

// A sequential file system whose modifications can be undone. Each node is a set of numbered fields that are
// initially 0. The fields below kNamesPerDirectory are its entries.
class SequentialModel {
 public:
  explicit SequentialModel(const std::set<NodeId>& unknown_data) : unknown_data_(unknown_data) {
    Set(kRootNode, kLinked, 1);
  }

  // Executes the call and returns whether it has the recorded result.
  bool Execute(const FsCall& call) {
    if (call.mutates_names()) return MutateNames(call) == call.result;
    if (call.kind == Kind::kLookup) {
      const uint64_t child = Get(call.node, call.name);
      return child == 0 ? call.result == Code::kNotFound : call.result == Code::kOk && call.value == child;
    }
    if (Get(call.node, kLinked) == 0) return true;  // The leader may purge the inode at any time.
    if (call.result != Code::kOk) return false;
    if (call.kind == Kind::kChmod) Set(call.node, kMode, call.value);
    if (call.kind == Kind::kAppend && !unknown_data_.contains(call.node)) {
      Set(call.node, kLength, Get(call.node, kLength) + call.value);
      Set(call.node, kContent, ContentValue(Get(call.node, kContent), call.other));
    }
    const FsCall expected = Predict(call);
    return call.value == expected.value && call.other == expected.other;
  }

  // Returns the call with the values that it should read.
  FsCall Predict(FsCall call) const {
    if (call.kind == Kind::kLookup) call.value = Get(call.node, call.name);
    if (call.kind == Kind::kList) call.value = Names(call.node);
    if (call.kind == Kind::kStat) call.value = Get(call.node, kMode);
    if (unknown_data_.contains(call.node)) return call;
    if (call.kind == Kind::kStat) call.other = static_cast<uint32_t>(Get(call.node, kLength));
    if (call.kind == Kind::kRead) call.value = Get(call.node, kContent);
    return call;
  }

  uint64_t hash() const { return hash_; }
  size_t modifications() const { return undo_.size(); }
  void UndoTo(size_t modifications) {
    for (; undo_.size() > modifications; undo_.pop_back()) Store(undo_.back().first, undo_.back().second);
  }

 private:
  using Kind = FsCall::Kind;
  enum Field : uint32_t { kLinked = kNamesPerDirectory, kMode, kLength, kContent, kFields };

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
    const uint64_t key = node * kFields + field;
    return key < fields_.size() ? fields_[key] : 0;
  }
  void Set(uint64_t node, uint32_t field, uint64_t value) {
    undo_.emplace_back(node * kFields + field, Get(node, field));
    Store(node * kFields + field, value);
  }
  void Store(uint64_t key, uint64_t value) {
    if (key >= fields_.size()) fields_.resize(key + 1);
    hash_ ^= HashPair(key, std::exchange(fields_[key], value)) ^ HashPair(key, value);
  }

  const std::set<NodeId>& unknown_data_;
  std::vector<uint64_t> fields_;
  std::vector<std::pair<uint64_t, uint64_t>> undo_;
  uint64_t hash_ = 0;
};

// A depth-first search. It does not recurse, because the stacks of simulated threads are small.
class OrderSearch {
 public:
  explicit OrderSearch(const CallHistory& history)
      : history_(history), model_(history.files_with_unknown_data) {
    for (const CallSequence& calls : history.sequences) {
      for (const FsCall& call : calls) {
        if (!UsesWholeDirectory(call)) continue;
        directory_uses_[call.node].push_back(&call);
        if (call.kind == FsCall::Kind::kRename) directory_uses_[call.other].push_back(&call);
      }
    }
    for (const CallSequence& calls : history.sequences) lanes_.push_back(Analyze(calls));
  }

  Status Run(size_t max_states) {
    steps_.push_back({Positions(lanes_.size() + history_.uncertain.size()), model_.modifications()});
    for (size_t states = 0; !steps_.empty(); ++states) {
      if (states == max_states) return {Code::kTimedOut, "the search gives up at" + DescribeFurthest()};
      Step step = std::move(steps_.back());
      steps_.pop_back();
      model_.UndoTo(step.modifications);
      if (step.call != nullptr) (void)model_.Execute(*step.call);
      const uint64_t deadline = PlaceCallsWithoutEffect(&step.at);
      if (deadline == kEnd) return {};
      uint64_t state = model_.hash();
      for (const size_t position : step.at) state = HashPair(state, position);
      if (!visited_.insert(state).second) continue;
      if (deadline > furthest_) NoteFurthest(step.at, deadline);
      AddSteps(step.at, deadline);
    }
    return {Code::kInvalid, "no order explains" + DescribeFurthest()};
  }

 private:
  static constexpr uint64_t kEnd = UINT64_MAX;

  struct Entry {
    const FsCall* call;
    bool checked = true;
    std::vector<size_t> after_loss{};  // Where the lane can continue if this is its first lost call.
  };
  using Lane = std::vector<Entry>;
  // The next call of each lane, followed by a 1 for each uncertain call that has taken effect.
  using Positions = std::vector<size_t>;
  // A state to visit. Its model results from `call`, if any, after the first `modifications`.
  struct Step {
    Positions at;
    size_t modifications;
    const FsCall* call = nullptr;
  };

  static bool UsesWholeDirectory(const FsCall& call) {
    return call.result == Code::kOk && (call.mutates_names() || call.kind == FsCall::Kind::kList);
  }

  Lane Analyze(const CallSequence& calls) {
    Lane lane(calls.size());
    std::vector<size_t> after_loss;
    for (size_t i = calls.size(); i-- > 0;) {
      const FsCall& call = calls[i];
      if (call.precedes_loss) after_loss.push_back(i + 1);
      if (call.synced) after_loss.clear();
      if (!after_loss.empty() && call.has_effect() && call.mutates_names())
        std::erase_if(after_loss, [limit = FindLossLimit(calls, i)](size_t next) { return next > limit; });
      // A listing is not atomic.
      const bool races = call.kind == FsCall::Kind::kList &&
                         std::ranges::any_of(directory_uses_[call.node], [&](const FsCall* use) {
                           return use->mutates() && use->begin < call.end && call.begin < use->end;
                         });
      lane[i] = {&call, !races, after_loss};
    }
    return lane;
  }

  // Another mount can use the directory of a lost mutation only after the fence, when the delegation must
  // have expired. Returns the first call that therefore cannot be lost together with the one at `lost`.
  size_t FindLossLimit(const CallSequence& calls, size_t lost) {
    const FsCall& mutation = calls[lost];
    uint64_t fenced_by = kEnd;
    for (const FsCall* use : directory_uses_[mutation.node]) {
      if (use->begin > mutation.end && use->end < fenced_by && use->mount != mutation.mount)
        fenced_by = use->end;
    }
    for (size_t i = lost; i < calls.size(); ++i) {
      if (calls[i].begin > fenced_by && calls[i].node == mutation.node && UsesWholeDirectory(calls[i]))
        return i;
    }
    return calls.size();
  }

  // Returns the lane's next entry, unless that began after `deadline`.
  const Entry* Next(const Positions& at, size_t lane, uint64_t deadline) const {
    if (at[lane] == lanes_[lane].size()) return nullptr;
    const Entry& entry = lanes_[lane][at[lane]];
    return entry.call->begin <= deadline ? &entry : nullptr;
  }

  bool HasRecordedResult(const FsCall& call) {
    const size_t before = model_.modifications();
    const bool matches = model_.Execute(call);
    model_.UndoTo(before);
    return matches;
  }

  // A call without an effect can be placed as soon as it has the right result, so it needs no backtracking.
  // Returns the earliest end of a remaining call. Only a call that began by then can be next.
  uint64_t PlaceCallsWithoutEffect(Positions* at) {
    for (;;) {
      uint64_t deadline = kEnd;
      for (size_t i = 0; i < lanes_.size(); ++i) {
        if (const Entry* next = Next(*at, i, deadline)) deadline = std::min(deadline, next->call->end);
      }
      bool progress = false;
      for (size_t i = 0; i < lanes_.size(); ++i) {
        const Entry* next = Next(*at, i, deadline);
        if (next != nullptr && !next->call->has_effect() &&
            (!next->checked || HasRecordedResult(*next->call)))
          ++(*at)[i], progress = true;
      }
      if (!progress) return deadline;
    }
  }

  // Adds the likely steps last, so that they are taken first.
  void AddSteps(const Positions& at, uint64_t deadline) {
    const auto add = [&](size_t lane, size_t position, const FsCall* call) {
      if (call != nullptr && !HasRecordedResult(*call)) return;
      steps_.push_back({at, model_.modifications(), call});
      steps_.back().at[lane] = position;
    };
    for (size_t i = lanes_.size(); i < at.size(); ++i) {
      const FsCall& call = history_.uncertain[i - lanes_.size()];
      if (at[i] == 0 && call.begin <= deadline) add(i, 1, &call);
    }
    for (const bool ends_first : {false, true}) {
      for (size_t i = 0; i < lanes_.size(); ++i) {
        const Entry* next = Next(at, i, deadline);
        if (next == nullptr || (next->call->end == deadline) != ends_first) continue;
        for (const size_t position : next->after_loss) add(i, position, nullptr);
        add(i, at[i] + 1, next->call);
      }
    }
  }

  void NoteFurthest(const Positions& at, uint64_t deadline) {
    furthest_ = deadline;
    for (size_t i = 0; i < lanes_.size(); ++i) {
      const Entry* next = Next(at, i, deadline);
      if (next == nullptr || next->call->end != deadline) continue;
      unexplained_ = *next->call;
      predicted_ = model_.Predict(unexplained_);
    }
  }

  std::string DescribeFurthest() const {
    const FsCall& call = unexplained_;
    return fmt::format(" call {} on {}: {} = {}{}", call.begin, call.mount, call.ToString(),
                       Status(call.result), call.mutates() ? "" : "; expected " + predicted_.ToString());
  }

  const CallHistory& history_;
  std::map<NodeId, std::vector<const FsCall*>> directory_uses_;
  std::vector<Lane> lanes_;
  SequentialModel model_;
  std::vector<Step> steps_;
  std::unordered_set<uint64_t> visited_;
  uint64_t furthest_ = 0;  // The latest deadline so far, which is the end of `unexplained_`.
  FsCall unexplained_, predicted_;
};

}  // namespace

std::string FsCall::ToString() const {
  static constexpr const char* kFormats[] = {
      "lookup n{0}/{1} -> n{4}",     "list n{0} -> names {4:08b}", "stat n{0} -> mode {4:o} length {2}",
      "read n{0} -> records {4}",    "create n{0}/{1} as n{2}",    "remove n{0}/{1}",
      "rename n{0}/{1} to n{2}/{3}", "chmod n{0} to {4:o}",        "append record {2} ({4} bytes) to n{0}"};
  return fmt::format(fmt::runtime(kFormats[std::to_underlying(kind)]), node, name, other, other_name, value);
}

Status CheckLinearizable(const CallHistory& history, size_t max_states) {
  return OrderSearch(history).Run(max_states);
}

}  // namespace curvefs::sim
