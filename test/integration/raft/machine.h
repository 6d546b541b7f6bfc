// The state machines that the simulator replicates. Each one holds numbered registers with one value each.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <string>

#include "common/base/disk.h"
#include "server/metaserver/replica/replicated_copyset.h"
#include "server/raft/group.h"
#include "server/raft/seams.h"

namespace curvefs::sim {

// The payload that writes the unique `value` to the register `key`.
std::string EncodeWrite(uint64_t key, uint64_t value, size_t padding);
bool DecodeWrite(std::string_view bytes, uint64_t* key, uint64_t* value);

// Callbacks through which a state machine reports to the simulator.
struct Watcher {
  // An entry was applied. `hash` covers the entry and possibly all earlier ones.
  std::function<void(const raft::Entry&, uint64_t hash)> applied;
  std::function<void(raft::Index, uint64_t hash)> restored;  // `hash` is 0 if unknown.
  std::function<void(bool leads, raft::Term)> leads;
  std::function<void(const raft::Members&)> members;
  // Runs a function later, unless the state machine has been destroyed by then.
  std::function<void(std::function<void()>)> later;
};

class Machine : public raft::StateMachine {
 public:
  // Receives the index of the entry, or 0 if the implementation does not report it.
  using Written = std::function<void(Result<raft::Index>)>;
  virtual void Write(uint64_t key, uint64_t value, size_t padding, Written done) = 0;
  virtual void Read(uint64_t key, std::function<void(Result<uint64_t>)> done) = 0;
  // Serializes the state, so that replicas can be compared.
  virtual std::string Dump() const = 0;
  virtual void Attach(raft::Group* group) = 0;
  // Null unless the state machine is a real copyset.
  virtual metaserver::ReplicatedCopyset* copyset() { return nullptr; }
};

// The simplest Machine. It maintains a hash of all applied entries, so that replicas can be compared at every
// index, and it stores its checkpoint in one file.
class RegisterMachine final : public Machine {
 public:
  // Loads the checkpoint at `path`. If there is none, the initial state is `first`.
  RegisterMachine(Disk& disk, std::string path, raft::CheckpointMeta first, Watcher watcher);

  void Write(uint64_t key, uint64_t value, size_t padding, Written done) override;
  void Read(uint64_t key, std::function<void(Result<uint64_t>)> done) override;
  std::string Dump() const override { return Encode(checkpoint_at_zero_); }
  void Attach(raft::Group* group) override { group_ = group; }

  raft::CheckpointMeta checkpoint() const override { return checkpoint_; }
  raft::Index applied() const override { return applied_; }
  Status Apply(std::span<const raft::Entry> entries) override;
  void MembersChanged(const raft::Members& members, const raft::MemberChange& change) override;
  void LeadershipChanged(bool leads, raft::Term term) override { watcher_.leads(leads, term); }
  void TakeCheckpoint(CheckpointDone done) override;
  Result<std::unique_ptr<raft::CheckpointReader>> OpenCheckpoint() override;
  Result<std::unique_ptr<raft::CheckpointSink>> ReceiveCheckpoint(const raft::CheckpointMeta& meta) override;
  void Restore(std::unique_ptr<raft::CheckpointSink> sink, const raft::CheckpointMeta& meta,
               Done done) override;

 private:
  std::string Encode(const raft::CheckpointMeta& meta) const;
  Status Decode(std::string_view bytes);

  Disk& disk_;
  const std::string path_;
  Watcher watcher_;
  raft::Group* group_ = nullptr;
  const raft::CheckpointMeta checkpoint_at_zero_;
  raft::CheckpointMeta checkpoint_;
  raft::Term term_ = 0;  // The term of the entry at applied_.
  raft::Members members_;
  raft::Index applied_ = 0;
  uint64_t hash_ = 0;
  std::map<uint64_t, uint64_t> registers_;
};

}  // namespace curvefs::sim
