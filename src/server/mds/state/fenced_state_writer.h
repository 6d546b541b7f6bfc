// Writes the MDS state to etcd so that only the current leader can change it. Changes commit in order and in
// groups: all changes that arrive while a transaction is in flight share the next one.
//
// Every transaction has two conditions. The fence, which is the election key of this leadership epoch, makes
// a delayed transaction of a deposed leader fail. The serial key, to which each transaction writes its
// sequence number, makes a retry idempotent and reveals whether a transaction that timed out was committed.
//
// All calls and callbacks run on the loop. A writer serves one leadership epoch and is destroyed when it
// ends.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "common/base/loop.h"
#include "server/mds/etcd/coordinator.h"
#include "server/mds/lifetime.h"

namespace curvefs::mds {

struct StateWriterOptions {
  std::string prefix;                                 // Prefix of all state keys; ends with '/'.
  Duration commit_timeout = std::chrono::seconds(1);  // Timeout of one attempt to commit.
  Duration read_timeout = std::chrono::seconds(10);   // Timeout of one read.
  size_t page = 100;  // Entries per read. This many of the largest rows must fit into one etcd reply.
};

class FencedStateWriter {
 public:
  using Done = std::function<void(Status)>;
  // Keys, without the prefix, and their values.
  using Pairs = std::vector<std::pair<std::string, std::string>>;

  // `failed` is called once if a transaction is rejected, which ends this leadership epoch. `coordinator`
  // must outlive the writer.
  FencedStateWriter(Loop& loop, Coordinator& coordinator, StateWriterOptions options, Condition fence,
                    std::function<void(const Status&)> failed);
  // Completes all callbacks: with kTimedOut for changes in flight, whose outcome is unknown, and with
  // kNotLeader for changes that were not sent.
  ~FencedStateWriter();

  // Reads a consistent view of the whole state. Call it once, before any Append.
  void Load(std::function<void(Result<Pairs>)> done);

  // Commits `changes` atomically, after all earlier ones, and then calls `done`. The keys must be distinct
  // and without the prefix, and there may be at most kMaxAppend of them. An empty list waits for all earlier
  // changes.
  void Append(std::vector<KeyChange> changes, Done done);
  static constexpr size_t kMaxAppend = kMaxTransactionChanges - 1;
  static constexpr size_t kMaxAppendBytes = kMaxTransactionBytes / 2;  // Bytes of keys and values.

  uint64_t commits() const { return commits_; }
  uint64_t unknown() const { return unknown_; }  // Attempts that timed out or found etcd unavailable.

 private:
  struct QueuedAppend {
    std::vector<KeyChange> changes;
    Done done;
  };
  void LoadPage(std::shared_ptr<Pairs> pairs, std::string from, Revision at,
                std::function<void(Result<Pairs>)> done);
  void SendNextGroup();
  void Attempt();
  void OnReply(const Result<CommitResult>& outcome);
  void CheckSerial(bool refused);
  void OnCommitted(Revision revision);
  void Fail(const Status& status);
  std::string SerialValue() const;

  Loop& loop_;
  Coordinator& coordinator_;
  const StateWriterOptions options_;
  const Condition fence_;
  const std::function<void(const Status&)> failed_;
  Lifetime alive_;

  std::deque<QueuedAppend> queue_;
  std::vector<Done> sent_;  // Callbacks of the transaction in flight.
  Transaction transaction_;
  bool in_flight_ = false, outcome_unknown_ = false, stopped_ = false;
  Revision serial_changed_ = 0;  // The etcd revision of the last write to the serial key.
  uint64_t number_ = 0;          // The sequence number of the transaction in flight, within this epoch.
  uint64_t commits_ = 0, unknown_ = 0;
};

}  // namespace curvefs::mds
