// The memory engine of KVStore. All pairs are in a PairMap, and the durable state is a checkpoint file.
#include <algorithm>
#include <atomic>
#include <map>
#include <optional>
#include <vector>

#include "common/base/bytes.h"
#include "common/base/mutex.h"
#include "meta/kv/checkpoint.h"
#include "meta/kv/pair_map.h"
#include "meta/kv/scratch_memory.h"
#include "meta/kv/store.h"

namespace curvefs::kv {
namespace {

// Limits on what Save copies per acquisition of the lock, which bound how long it blocks Apply.
constexpr size_t kSavePairs = 1000;
constexpr size_t kSaveBytes = 256 << 10;

// A shared lock that is reentrant within a thread, because a Scan visitor may call Get or Scan.
class CURVEFS_SCOPED_CAPABILITY ReadLock {
 public:
  explicit ReadLock(SharedMutex& mu) CURVEFS_ACQUIRE_SHARED(mu) CURVEFS_NO_THREAD_SAFETY_ANALYSIS
      : mu_(mu),
        outer_(held) {
    if (outer_ == &mu_) return;
    mu_.LockShared();
    held = &mu_;
  }
  ~ReadLock() CURVEFS_RELEASE() CURVEFS_NO_THREAD_SAFETY_ANALYSIS {
    if (outer_ == &mu_) return;
    held = outer_;
    mu_.UnlockShared();
  }
  ReadLock(const ReadLock&) = delete;
  ReadLock& operator=(const ReadLock&) = delete;

 private:
  static inline thread_local const SharedMutex* held = nullptr;
  SharedMutex& mu_;
  const SharedMutex* const outer_;
};

class MemoryStore final : public KVStore {
 public:
  // Without `scratch`, the pairs are on the heap.
  MemoryStore(Disk& disk, std::string dir, std::unique_ptr<ScratchMemory> scratch = nullptr)
      : disk_(disk),
        path_(std::move(dir) + "/snapshot"),
        scratch_(std::move(scratch)),
        pairs_(scratch_ ? scratch_.get() : std::pmr::new_delete_resource()) {}

  Status Load() override;
  Status Apply(std::string_view encoded, Seq seq) override;
  Seq applied() const override { return applied_.load(std::memory_order_acquire); }
  Result<Seq> Save() override;
  StoreStats stats() const override;
  Status Get(std::string_view key, std::string* value) const override;
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override;

 private:
  // The copy-on-write state of a Save in progress. Keys <= `cursor` have been copied out. For each later key
  // that was modified since the Save began, `before` holds the original value, or nullopt if the key did not
  // exist. Apply updates this under the exclusive lock, and Save under the shared lock.
  struct Saving {
    std::string cursor;
    std::map<std::string, std::optional<std::string>, std::less<>> before;
  };

  void PreserveForSave(std::string_view key) CURVEFS_REQUIRES(mu_);
  bool CopyNextSlice(std::string* out, std::vector<std::pair<uint32_t, uint32_t>>* lengths);

  Disk& disk_;
  const std::string path_;
  const std::unique_ptr<ScratchMemory> scratch_;
  Mutex save_mu_ CURVEFS_ACQUIRED_BEFORE(mu_);  // Serializes Save calls. Held during their I/O.

  mutable SharedMutex mu_;
  PairMap pairs_ CURVEFS_GUARDED_BY(mu_);
  std::optional<Saving> saving_ CURVEFS_GUARDED_BY(mu_);
  std::atomic<Seq> applied_{0};  // Written under mu_.
};

Status MemoryStore::Load() {
  WriterLock lock(mu_);  // Uncontended: no other thread uses the store before Load returns.
  Status read =
      ReadCheckpoint(disk_, path_, [&](std::string_view key, std::string_view value) CURVEFS_REQUIRES(mu_) {
        if (key == kAppliedKey) {
          if (value.size() == sizeof(Seq)) applied_ = GetLe<Seq>(value.data());
          return;
        }
        pairs_.Set(key, value);
      });
  if (read.code() == Code::kNotFound) return {};
  return read;
}

Status MemoryStore::Apply(std::string_view encoded, Seq seq) {
  CURVEFS_CHECK(seq > applied());
  WriterLock lock(mu_);
  WriteBatch::ForEachTrusted(encoded, [&](RecordType type, std::string_view key, std::string_view value) {
    mu_.AssertHeld();
    CURVEFS_CHECK(key != kAppliedKey);
    PreserveForSave(key);
    if (type == RecordType::kSet) {
      pairs_.Set(key, value);
    } else {
      pairs_.Erase(key);
    }
  });
  applied_.store(seq, std::memory_order_release);
  return {};
}

void MemoryStore::PreserveForSave(std::string_view key) {
  if (!saving_ || key <= std::string_view(saving_->cursor)) return;
  auto it = saving_->before.lower_bound(key);
  if (it != saving_->before.end() && it->first == key) return;  // The original value is already recorded.
  saving_->before.emplace_hint(it, key, std::optional<std::string>(pairs_.Find(key)));
}

Result<Seq> MemoryStore::Save() {
  MutexLock save_lock(save_mu_);
  Seq seq;
  uint64_t pairs;
  {
    WriterLock lock(mu_);
    seq = applied();
    pairs = pairs_.size() + 1;
    std::string applied_value;
    PutLe<Seq>(&applied_value, seq);
    saving_.emplace();
    saving_->before.emplace(kAppliedKey, applied_value);  // Merged into the file in key order.
  }
  Status status = [&]() -> Status {
    ASSIGN_OR_RETURN(auto writer, CheckpointWriter::Create(disk_, path_, pairs));
    std::string bytes;
    std::vector<std::pair<uint32_t, uint32_t>> lengths;
    for (bool more = true; more;) {
      more = CopyNextSlice(&bytes, &lengths);
      const char* p = bytes.data();
      for (auto [key, value] : lengths) {
        RETURN_IF_ERROR(writer->Add({p, key}, {p + key, value}));
        p += key + value;
      }
    }
    RETURN_IF_ERROR(RunBarrier(seq));
    return writer->Finish();
  }();
  WriterLock lock(mu_);
  saving_.reset();
  if (!status.ok()) return Fail(std::move(status));
  return seq;
}

// Copies the next pairs of the checkpoint to `out` as concatenated keys and values. Returns true if more
// remain.
bool MemoryStore::CopyNextSlice(std::string* out, std::vector<std::pair<uint32_t, uint32_t>>* lengths) {
  out->clear();
  lengths->clear();
  ReadLock lock(mu_);
  std::string& cursor = saving_->cursor;
  auto& before = saving_->before;
  PairMap::Cursor pair(pairs_, cursor + '\0');
  auto old = before.begin();  // All keys in `before` are greater than the cursor.
  auto put = [&](std::string_view k, std::string_view v) {
    out->append(k).append(v);
    lengths->emplace_back(k.size(), v.size());
  };
  for (size_t seen = 0; seen < kSavePairs && out->size() < kSaveBytes; ++seen) {
    const bool has_old = old != before.end();
    if (!pair.valid() && !has_old) break;
    if (has_old && (!pair.valid() || old->first <= pair.key())) {
      if (pair.valid() && old->first == pair.key()) pair.Next();  // The original replaces the current value.
      cursor = old->first;
      if (old->second) put(cursor, *old->second);
      ++old;
    } else {
      cursor = pair.key();
      put(cursor, pair.value());
      pair.Next();
    }
  }
  const bool more = pair.valid() || old != before.end();
  before.erase(before.begin(), old);
  return more;
}

StoreStats MemoryStore::stats() const {
  ReadLock lock(mu_);
  return {pairs_.size(), pairs_.key_value_bytes(), pairs_.memory_bytes()};
}

Status MemoryStore::Get(std::string_view key, std::string* value) const {
  ReadLock lock(mu_);
  const auto found = pairs_.Find(key);
  if (!found) return Code::kNotFound;
  value->assign(*found);
  return {};
}

Status MemoryStore::Scan(std::string_view begin, std::string_view end, const Visitor& visit) const {
  ReadLock lock(mu_);
  for (PairMap::Cursor pair(pairs_, begin); pair.valid(); pair.Next()) {
    if ((!end.empty() && pair.key() >= end) || !visit(pair.key(), pair.value())) break;
  }
  return {};
}

}  // namespace

Status KVStore::Checkpoint(const std::string&) {
  return {Code::kNotSupported, "this storage engine does not support checkpoints"};
}

std::unique_ptr<KVStore> MakeMemoryStore(Disk& disk, std::string dir) {
  return std::make_unique<MemoryStore>(disk, std::move(dir));
}

std::unique_ptr<KVStore> MakeScratchStore() {
  return std::make_unique<MemoryStore>(Disk::Posix(), "", std::make_unique<ScratchMemory>());
}

}  // namespace curvefs::kv
