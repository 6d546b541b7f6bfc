#include "client/meta/delegation/operation_queue.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <random>
#include <set>

#include "common/base/limits.h"

namespace curvefs::client {
namespace {

// Each operation is labeled with one letter. Capital letters commit data.
class OperationQueueTest : public testing::Test {
 protected:
  static constexpr InodeId kA{1}, kB{2};
  static constexpr size_t kThird = OperationQueue::kMaxBatchWeight / 3;

  uint64_t Push(const char* label, size_t weight = 1) {
    return queue_.Push({.request = label, .weight = weight});
  }
  uint64_t PushData(const char* label, std::vector<InodeId> files, uint64_t depends_on = 0) {
    return queue_.PushData({.request = label, .weight = 1}, files, depends_on);
  }
  void Store(const char* label, const std::vector<InodeId>& files, uint64_t depends_on = 0) {
    PushData(label, files, depends_on);
    for (const InodeId file : files) queue_.NoteStored(file, queue_.last());
  }
  std::string Send() {
    std::string labels;
    for (const QueuedOperation& operation : queue_.TakeBatch()) labels += operation.request;
    queue_.NoteCommitted();
    return labels;
  }

  OperationQueue queue_;
};

TEST_F(OperationQueueTest, TracksPositionsAndWeight) {
  EXPECT_EQ(Push("a", 10), 1u);
  EXPECT_EQ(Push("b", 20), 2u);
  EXPECT_EQ(queue_.weight(), 30u);
  EXPECT_EQ(queue_.TakeBatch().size(), 2u);
  Push("c", 5);
  EXPECT_EQ(queue_.committed(), 0u);
  queue_.NoteCommitted();
  EXPECT_EQ(queue_.committed(), 2u);
  EXPECT_EQ(queue_.weight(), 5u);
  EXPECT_EQ(Send(), "c");
}

TEST_F(OperationQueueTest, HoistsDataToItsClose) {
  Push("a");
  queue_.Defer(kA);
  Push("b");
  queue_.Defer(kB);
  Push("c");
  EXPECT_EQ(Send(), "a");
  EXPECT_EQ(Send(), "");
  Store("A", {kA});
  EXPECT_EQ(Send(), "Ab");
  Store("B", {kB});
  EXPECT_EQ(Send(), "Bc");
}

TEST_F(OperationQueueTest, DataFollowsLastModificationOfItsFile) {
  queue_.Defer(kA);
  Push("a");
  queue_.Defer(kB);
  const uint64_t chmod = Push("b");
  Push("c");
  Store("A", {kA}, chmod);
  EXPECT_EQ(Send(), "") << "no batch may end between the close and the data";
  Store("B", {kB});
  EXPECT_EQ(Send(), "aBbAc");
}

TEST_F(OperationQueueTest, PackIsCommittedAtItsLastClose) {
  queue_.Defer(kA);
  Push("a");
  queue_.Defer(kB);
  Push("b");
  Store("P", {kA, kB});
  EXPECT_EQ(Send(), "aPb");
}

TEST_F(OperationQueueTest, DataThatIsNotDeferredIsAppended) {
  queue_.Defer(kA);
  Push("a");
  Store("P", {kA, kB});
  Push("b");
  Store("B", {kB});
  EXPECT_EQ(Send(), "aPbB");
}

TEST_F(OperationQueueTest, FileClosedAgainDuringStoreStaysDeferred) {
  const uint64_t through = queue_.Defer(kA);
  PushData("A", {kA});
  queue_.Defer(kA);
  Push("a");
  queue_.NoteStored(kA, through);
  EXPECT_TRUE(queue_.IsDeferred(kA));
  EXPECT_EQ(Send(), "A");
  Store("B", {kA});
  EXPECT_EQ(Send(), "Ba");
}

TEST_F(OperationQueueTest, DiscardedDataIsCommittedWithWhatSupersedesIt) {
  queue_.Defer(kA);
  Push("a");
  queue_.Defer(kB);
  queue_.NoteSuperseded(kA, Push("b"));
  queue_.NoteStored(kA, queue_.last());
  EXPECT_EQ(Send(), "") << "a crash must not leave the file without its data";
  Store("B", {kB});
  EXPECT_EQ(Send(), "aBb");
}

TEST_F(OperationQueueTest, StalledFileDoesNotBlockQueue) {
  queue_.Defer(kA);
  Push("a");
  queue_.Defer(kB);
  Push("b");
  queue_.NoteStalled(kA);
  queue_.NoteStalled(kA);
  EXPECT_EQ(queue_.stalled_files(), 1u);
  EXPECT_EQ(queue_.DeferredFiles(/*stalled=*/true), std::vector{kA});
  EXPECT_EQ(queue_.DeferredFiles(/*stalled=*/false), std::vector{kB});
  EXPECT_EQ(Send(), "a");
  Store("A", {kA});
  Store("B", {kB});
  EXPECT_EQ(Send(), "BbA");
  EXPECT_EQ(queue_.deferred_files() + queue_.stalled_files(), 0u);
}

TEST_F(OperationQueueTest, LimitsWeightOfBatch) {
  for (const char* label : {"a", "b", "c", "d"}) Push(label, kThird);
  Push("e", 2 * OperationQueue::kMaxBatchWeight);
  Push("f");
  for (const char* expected : {"abc", "d", "e", "f"}) EXPECT_EQ(Send(), expected);
}

TEST_F(OperationQueueTest, LimitsOperationsInBatch) {
  for (size_t i = 0; i <= kMaxDelegatedOperations; ++i) Push("a");
  const size_t first = Send().size();
  EXPECT_LE(first, kMaxDelegatedOperations);
  EXPECT_EQ(first + Send().size(), kMaxDelegatedOperations + 1);
}

TEST_F(OperationQueueTest, FullBatchEndsBeforeSpan) {
  Push("a", 2 * kThird);
  queue_.Defer(kA);
  Push("b", kThird);
  Store("A", {kA}, Push("c", kThird));
  EXPECT_EQ(Send(), "a");
  EXPECT_EQ(Send(), "bcA");
}

TEST_F(OperationQueueTest, SplitsSpanThatExceedsAnyBatch) {
  queue_.Defer(kA);
  Push("a", 2 * kThird);
  Store("A", {kA}, Push("b", 2 * kThird));
  EXPECT_EQ(Send(), "a");
  EXPECT_EQ(Send(), "bA");
}

TEST_F(OperationQueueTest, ClearCountsReportableLosses) {
  Push("a");
  queue_.Push({.best_effort = true});
  queue_.Defer(kA);
  queue_.NoteStalled(kA);
  EXPECT_EQ(queue_.Clear(), 2u);
  EXPECT_EQ(queue_.size() + queue_.weight() + queue_.deferred_files() + queue_.stalled_files(), 0u);
  EXPECT_EQ(queue_.committed(), queue_.last());
  Push("b");
  EXPECT_EQ(Send(), "b");
}

// Drives a queue like a mount does. The history consists of numbered events: operations and closes. A close
// is durable when the operation with its data is.
class RandomHistory {
 public:
  explicit RandomHistory(uint64_t seed) : random_(seed) {}

  void Step() {
    const InodeId file(1 + random_() % 5);
    switch (random_() % 7) {
      case 0:
        Push({});
        break;
      case 1:
        Push(file);
        break;
      case 2:
        if (queue_.IsDeferred(file)) repeated_closes_.insert(events_);
        queue_.Defer(file);
        dirty_[file].push_back(events_++);
        break;
      case 3:
        Send();
        break;
      default:
        AdvanceWriter();
    }
  }

  void Finish() {
    while (queue_.deferred_files() > 0) AdvanceWriter();
    Send();
    EXPECT_EQ(durable_.size(), events_);
    EXPECT_EQ(queue_.committed(), queue_.last());
  }

 private:
  struct Operation {
    std::vector<InodeId> files;
    std::vector<size_t> events;
  };

  QueuedOperation Record(Operation operation) {
    operations_.push_back(std::move(operation));
    return {.request = std::to_string(operations_.size() - 1)};
  }
  void Push(InodeId file) { modified_[file] = queue_.Push(Record({{file}, {events_++}})); }

  // Begins a round, stores one pack, or ends the round.
  void AdvanceWriter() {
    if (round_.empty()) {
      unstored_ = round_ = queue_.DeferredFiles(/*stalled=*/false);
      std::ranges::shuffle(unstored_, random_);
      through_ = queue_.last();
    } else if (!unstored_.empty()) {
      StorePack();
    } else {
      for (const InodeId file : std::exchange(round_, {})) queue_.NoteStored(file, through_);
    }
  }

  void StorePack() {
    Operation pack;
    uint64_t depends_on = 0;
    for (size_t n = 1 + random_() % unstored_.size(); n > 0; --n, unstored_.pop_back()) {
      const InodeId file = unstored_.back();
      if (dirty_[file].empty()) continue;
      pack.files.push_back(file);
      for (const size_t close : std::exchange(dirty_[file], {})) pack.events.push_back(close);
      depends_on = std::max(depends_on, modified_[file]);
    }
    if (pack.files.empty()) return;
    const uint64_t position = queue_.PushData(Record(pack), pack.files, depends_on);
    for (const InodeId file : pack.files) modified_[file] = position;
  }

  void Send() {
    for (const QueuedOperation& queued : queue_.TakeBatch()) {
      const size_t index = std::stoul(queued.request);
      for (const InodeId file : operations_[index].files)
        EXPECT_LE(std::exchange(last_sent_[file], index), index) << "the operations on a file were reordered";
      for (const size_t event : operations_[index].events) EXPECT_TRUE(durable_.insert(event).second);
    }
    queue_.NoteCommitted();
    size_t first_lost = 0;
    while (durable_.contains(first_lost)) ++first_lost;
    for (auto event = durable_.upper_bound(first_lost); event != durable_.end(); ++event)
      EXPECT_TRUE(repeated_closes_.contains(*event)) << *event << " is durable before " << first_lost;
  }

  std::mt19937_64 random_;
  OperationQueue queue_;
  std::vector<Operation> operations_;  // In the order of evaluation.
  size_t events_ = 0;
  std::set<size_t> durable_;
  // Closes of files that were still deferred. Only their data may become durable ahead of earlier events.
  std::set<size_t> repeated_closes_;
  std::map<InodeId, std::vector<size_t>> dirty_;  // The closes whose data is not queued yet.
  std::map<InodeId, uint64_t> modified_;
  std::map<InodeId, size_t> last_sent_;
  std::vector<InodeId> round_, unstored_;
  uint64_t through_ = 0;
};

TEST(OperationQueue, EveryBatchEndsAtPrefixOfHistory) {
  for (uint64_t seed = 1; seed <= 300; ++seed) {
    RandomHistory history(seed);
    for (int step = 0; step < 200 && !HasFailure(); ++step) history.Step();
    history.Finish();
    ASSERT_FALSE(HasFailure()) << "seed " << seed;
  }
}

}  // namespace
}  // namespace curvefs::client
