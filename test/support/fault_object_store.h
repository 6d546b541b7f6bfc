// An ObjectStore decorator that injects errors, loses unsynced objects and blocks calls. A seed determines
// which calls fail.
#pragma once

#include <condition_variable>
#include <cstdint>
#include <map>
#include <mutex>
#include <random>
#include <set>
#include <thread>

#include "store/object_store.h"

namespace curvefs::test {

// Each double is a probability from 0 to 1 that applies to one call.
struct ObjectFaults {
  double put_fails = 0;        // Put fails without storing the object.
  double put_fails_after = 0;  // Put stores the object, and then fails.
  double read_fails = 0;       // Read fails with kIo.
  double delete_fails = 0;     // Delete or DeleteMany fails with kIo and deletes nothing.
  Code code = Code::kIo;       // The error code of a failed Put.
  std::string message;         // Appended to the error message of `put_fails`.
  double yields = 0;           // The calling thread yields first, to vary the interleaving.
};

// Thread-safe.
class FaultObjectStore final : public store::ObjectStore {
 public:
  FaultObjectStore(store::ObjectStore& base, uint64_t seed, ObjectFaults faults = {})
      : base_(base), random_(seed), faults_(faults) {}

  Result<uint32_t> Put(const store::ObjectName& name, const BufferList& data) override;
  Status Sync(std::span<const store::ObjectName> names) override;
  Status Read(const store::ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override;
  Status Delete(const store::ObjectName& name) override;
  Status DeleteMany(std::span<const store::ObjectName> names) override;
  Result<store::ObjectStat> Stat(const store::ObjectName& name) override;
  Result<Timestamp> WrittenAt(const store::ObjectName& name) override {
    return written_at_ ? written_at_(name) : base_.WrittenAt(name);
  }
  Status ListDetails(ObjectId from, const store::ObjectVisitor& visit, uint64_t* foreign) override {
    return base_.ListDetails(from, visit, foreign);
  }
  Result<DiskSpace> Space() override;

  void SetFaults(ObjectFaults faults);
  void SetWrittenAt(std::function<Result<Timestamp>(const store::ObjectName&)> f) {
    written_at_ = std::move(f);
  }
  // Simulates a power failure: deletes each object that was put but not synced, with the given probability.
  void LoseUnsynced(double probability = 1);
  // While `hold` is true, every Put blocks. AwaitBlockedPuts waits until at least `n` calls are blocked.
  void HoldPuts(bool hold);
  void AwaitBlockedPuts(uint32_t n);
  // Like HoldPuts and AwaitBlockedPuts, for Read.
  void HoldReads(bool hold);
  void AwaitBlockedReads(uint32_t n);
  void SetSpace(DiskSpace space);  // Overrides the result of Space.

  uint64_t puts() const;
  uint64_t puts_by_this_thread();
  uint64_t reads() const;
  uint64_t read_bytes() const;

 private:
  std::function<Result<Timestamp>(const store::ObjectName&)> written_at_;
  bool Happens(double probability);  // Requires mu_.
  void MaybeYield();

  store::ObjectStore& base_;
  mutable std::mutex mu_;
  std::condition_variable changed_;
  std::mt19937_64 random_;
  ObjectFaults faults_;
  std::set<store::ObjectName> unsynced_;
  bool hold_puts_ = false;
  uint32_t blocked_puts_ = 0;
  bool hold_reads_ = false;
  uint32_t blocked_reads_ = 0;
  bool has_space_ = false;
  DiskSpace space_;
  uint64_t puts_ = 0, reads_ = 0, read_bytes_ = 0;
  std::map<std::thread::id, uint64_t> puts_by_thread_;
};

}  // namespace curvefs::test
