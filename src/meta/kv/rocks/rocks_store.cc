// The RocksDB engine of KVStore. RocksDB's write-ahead log is disabled, because batches are already in the
// journal or the Raft log. Each write includes the new applied sequence number and goes into a single
// memtable, so every flush leaves a consistent state on disk together with its sequence number.
#include <rocksdb/cache.h>
#include <rocksdb/convenience.h>
#include <rocksdb/db.h>
#include <rocksdb/filter_policy.h>
#include <rocksdb/listener.h>
#include <rocksdb/table.h>
#include <rocksdb/utilities/checkpoint.h>
#include <rocksdb/utilities/table_properties_collectors.h>
#include <rocksdb/write_batch.h>
#include <rocksdb/write_buffer_manager.h>
#include <sys/resource.h>

#include <algorithm>
#include <atomic>
#include <chrono>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/mutex.h"
#include "meta/kv/checkpoint.h"
#include "meta/kv/journal.h"
#include "meta/kv/overlay.h"
#include "meta/kv/store.h"

namespace curvefs::kv {
namespace {

constexpr int kBloomBitsPerKey = 10;
constexpr uint64_t kMinWriteBuffer = 1 << 20;
constexpr uint64_t kMaxWriteBufferShared = 16 << 20;
constexpr uint64_t kArenaBlockShared = 64 << 10;  // The minimum memory use of a nonempty memtable.

}  // namespace

// Memtables count against the cache, so `bytes` bounds both together.
class RocksMemory {
 public:
  RocksMemory(uint64_t bytes, bool shared)
      : bytes(bytes),
        shared(shared),
        cache(rocksdb::NewLRUCache(bytes)),
        write_buffers(
            std::make_shared<rocksdb::WriteBufferManager>(std::max(bytes / 2, kMinWriteBuffer), cache)) {}
  const uint64_t bytes;
  const bool shared;
  const std::shared_ptr<rocksdb::Cache> cache;
  const std::shared_ptr<rocksdb::WriteBufferManager> write_buffers;
};

namespace {

rocksdb::Slice ToSlice(std::string_view s) {
  return {s.data(), s.size()};
}
std::string_view ToView(const rocksdb::Slice& s) {
  return {s.data(), s.size()};
}

// Returns how many files one store may have open. A store has about one table file per 64 MiB, so only large
// stores reach the limit. A lookup in a table that is not open has to read its index and filter first.
int MaxOpenFiles() {
  rlimit limit{};
  if (::getrlimit(RLIMIT_NOFILE, &limit) != 0) return 32;
  return static_cast<int>(std::clamp<rlim_t>(limit.rlim_cur / 32, 32, 4096));
}

rocksdb::Options MakeOptions(const RocksOptions& wanted) {
  rocksdb::Options options;
  if (wanted.env != nullptr) options.env = wanted.env;
  options.create_if_missing = true;
  const std::shared_ptr<RocksMemory> memory =
      wanted.memory ? wanted.memory : std::make_shared<RocksMemory>(wanted.memory_bytes, false);
  options.max_open_files = MaxOpenFiles();
  // With the default of 64 shards, two busy tables can evict each other from a shard that holds one.
  options.table_cache_numshardbits = 0;
  options.max_background_jobs = 2;
  options.keep_log_file_num = 2;
  options.max_log_file_size = 4 << 20;
  options.info_log_level = rocksdb::WARN_LEVEL;
  options.stats_dump_period_sec = 0;
  options.avoid_flush_during_shutdown = true;

  options.write_buffer_size = std::max(memory->bytes / 8, kMinWriteBuffer);
  if (memory->shared) {
    options.write_buffer_size = std::min<uint64_t>(options.write_buffer_size, kMaxWriteBufferShared);
    options.arena_block_size = kArenaBlockShared;
  }
  // Flushes stall while the journal cannot be written. The memtables must be able to hold as much as the
  // journal buffers, or mutations would hang instead of failing.
  options.max_write_buffer_number =
      memory->shared ? 3 : 3 + static_cast<int>(kJournalBufferBytes / options.write_buffer_size);
  options.write_buffer_manager = memory->write_buffers;

  rocksdb::BlockBasedTableOptions table;
  table.block_cache = memory->cache;
  table.cache_index_and_filter_blocks = true;
  table.cache_index_and_filter_blocks_with_high_priority = true;
  table.pin_l0_filter_and_index_blocks_in_cache = true;
  table.filter_policy.reset(rocksdb::NewBloomFilterPolicy(kBloomBitsPerKey));
  // The filter or the index of a whole file has megabytes. Once it no longer fits into its shard of the
  // cache, each lookup would read it again. Partitions have the size of a data block.
  table.index_type = rocksdb::BlockBasedTableOptions::kTwoLevelIndexSearch;
  table.partition_filters = true;
  table.pin_top_level_index_and_filter = true;
  table.checksum = rocksdb::kXXH3;
  table.format_version = 5;
  options.table_factory.reset(rocksdb::NewBlockBasedTableFactory(table));

  // Scans have to skip tombstones until they are compacted. Purged orphans, freed objects and emptied
  // directories leave long runs of them.
  options.table_properties_collector_factories.push_back(
      rocksdb::NewCompactOnDeletionCollectorFactory(/*sliding_window_size=*/8192, /*deletion_trigger=*/4096));

  auto compressions = rocksdb::GetSupportedCompressions();
  bool lz4 =
      std::find(compressions.begin(), compressions.end(), rocksdb::kLZ4Compression) != compressions.end();
  options.compression = lz4 ? rocksdb::kLZ4Compression : rocksdb::kNoCompression;
  return options;
}

// Runs the store's barrier before every flush, including automatic ones, and tracks background errors.
class FlushGate final : public rocksdb::EventListener {
 public:
  explicit FlushGate(std::function<Status()> barrier) : barrier_(std::move(barrier)) {}

  // A listener cannot cancel a flush, so block it until the barrier succeeds.
  void OnFlushBegin(rocksdb::DB*, const rocksdb::FlushJobInfo&) override {
    RelockableMutexLock lock(mu_);
    while (!closing_) {
      lock.Unlock();
      if (barrier_().ok()) return;
      lock.Lock();
      const auto retry_at = std::chrono::steady_clock::now() + kRetryAfter;
      while (!closing_ && changed_.WaitUntil(mu_, retry_at)) {
      }
    }
  }
  // After a hard I/O error, RocksDB rejects writes until Save calls Resume. Automatic recovery from a full
  // disk is disabled below, because RocksDB rejects Resume while it is running.
  void OnBackgroundError(rocksdb::BackgroundErrorReason, rocksdb::Status* error) override {
    if (error->severity() >= rocksdb::Status::Severity::kHardError)
      stopped_ = error->IsNoSpace() ? Code::kNoSpace : Code::kIo;
    resume_ = true;
  }
  void OnErrorRecoveryBegin(rocksdb::BackgroundErrorReason, rocksdb::Status error,
                            bool* auto_recovery) override {
    if (error.IsNoSpace()) *auto_recovery = false;
  }
  void OnErrorRecoveryEnd(const rocksdb::BackgroundErrorRecoveryInfo& info) override {
    if (info.new_bg_error.ok()) stopped_ = Code::kOk;
  }
  Code stopped() const { return stopped_; }
  rocksdb::Status Resume(rocksdb::DB* db) {
    if (!resume_.exchange(false)) return {};
    rocksdb::Status resumed = db->Resume();  // Flushes first. Writes fail until that succeeds.
    if (resumed.ok()) {
      stopped_ = Code::kOk;
    } else {
      resume_ = true;
    }
    return resumed;
  }
  // Releases blocked flushes. Call CancelAllBackgroundWork first, so that RocksDB discards their results.
  void Close() {
    MutexLock lock(mu_);
    closing_ = true;
    changed_.NotifyAll();
  }

 private:
  static constexpr std::chrono::milliseconds kRetryAfter{100};
  const std::function<Status()> barrier_;
  Mutex mu_;
  CondVar changed_;
  bool closing_ CURVEFS_GUARDED_BY(mu_) = false;
  std::atomic<Code> stopped_{Code::kOk};
  std::atomic<bool> resume_{false};
};

// RocksDB has no status code for a LOCK file that is held by this or another process.
bool IsLockError(const std::string& text) {
  return text.find("While lock file") != std::string::npos ||
         text.find("lock hold by current process") != std::string::npos;
}

// `what` is the action that failed, and `dir` is the store's directory.
Status FromRocksStatus(const rocksdb::Status& status, std::string_view what, const std::string& dir) {
  if (status.ok()) return {};
  Code code = Code::kIo;
  if (status.IsNoSpace()) {
    code = Code::kNoSpace;
  } else if (status.IsCorruption()) {
    code = Code::kCorrupt;
  } else if (status.IsBusy() || IsLockError(status.ToString())) {
    code = Code::kBusy;
  }
  return {code, fmt::format("failed to {} the RocksDB store in {}: {}", what, dir, status.ToString())};
}

// A view of the database that hides kAppliedKey.
class DatabaseView final : public View {
 public:
  DatabaseView(rocksdb::DB* const& db, const std::string& dir) : db_(db), dir_(dir) {}

  Status Get(std::string_view key, std::string* value) const override {
    if (db_ == nullptr || key == kAppliedKey) return Code::kNotFound;
    rocksdb::Status read = db_->Get({}, ToSlice(key), value);
    if (read.IsNotFound()) return Code::kNotFound;
    return read.ok() ? Status() : FromRocksStatus(read, "read", dir_);
  }

  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override {
    if (db_ == nullptr) return {};
    rocksdb::ReadOptions options;
    rocksdb::Slice upper = ToSlice(end);
    if (!end.empty()) options.iterate_upper_bound = &upper;
    std::unique_ptr<rocksdb::Iterator> it(db_->NewIterator(options));
    for (it->Seek(ToSlice(begin)); it->Valid(); it->Next()) {
      std::string_view key = ToView(it->key());
      if (key == kAppliedKey) continue;
      if (!visit(key, ToView(it->value()))) break;
    }
    return it->status().ok() ? Status() : FromRocksStatus(it->status(), "scan", dir_);
  }

 private:
  rocksdb::DB* const& db_;  // Null if a read-only store has no database on disk.
  const std::string& dir_;
};

class RocksStore final : public KVStore {
 public:
  RocksStore(std::string dir, RocksOptions options)
      : dir_(std::move(dir)),
        options_(MakeOptions(options)),
        read_only_(options.read_only),
        gate_(std::make_shared<FlushGate>([this] { return RunBarrier(applying_.load()); })) {
    options_.listeners.push_back(gate_);
  }

  // Discards the memtables without flushing. Their batches are replayed from the log.
  ~RocksStore() override {
    if (db_ == nullptr) return;
    rocksdb::CancelAllBackgroundWork(db_, /*wait=*/false);
    gate_->Close();
    (void)db_->Close();
    delete db_;
  }

  Status Load() override {
    if (read_only_ && options_.env->FileExists(dir_ + "/CURRENT").IsNotFound()) return {};
    rocksdb::Status opened = read_only_ ? rocksdb::DB::OpenForReadOnly(options_, dir_, &db_)
                                        : rocksdb::DB::Open(options_, dir_, &db_);
    if (!opened.ok()) {
      db_ = nullptr;
      return FromRocksStatus(opened, "open", dir_);
    }
    std::string value;
    rocksdb::Status read = db_->Get({}, ToSlice(kAppliedKey), &value);
    if (read.IsNotFound()) {
      std::unique_ptr<rocksdb::Iterator> it(db_->NewIterator({}));
      it->SeekToFirst();
      if (it->Valid()) return MissingAppliedSeq();
      return FromRocksStatus(it->status(), "read", dir_);
    }
    if (!read.ok()) return FromRocksStatus(read, "read", dir_);
    if (value.size() != sizeof(Seq)) return MissingAppliedSeq();
    applied_ = applying_ = GetLe<Seq>(value.data());
    return {};
  }

  Status Apply(std::string_view encoded, Seq seq) override {
    CURVEFS_CHECK(seq > applied());
    if (read_only_) {
      replayed_.Add(encoded, seq);
      applied_.store(seq, std::memory_order_release);
      return {};
    }
    rocksdb::WriteBatch batch(encoded.size() + 64);
    WriteBatch::ForEachTrusted(encoded, [&](RecordType type, std::string_view key, std::string_view value) {
      CURVEFS_CHECK(key != kAppliedKey);
      if (type == RecordType::kSet) {
        batch.Put(ToSlice(key), ToSlice(value));
      } else {
        batch.Delete(ToSlice(key));
      }
    });
    batch.Put(ToSlice(kAppliedKey), {reinterpret_cast<const char*>(&seq), sizeof seq});
    rocksdb::WriteOptions options;
    options.disableWAL = true;
    applying_.store(seq);
    rocksdb::Status written = db_->Write(options, &batch);
    if (!written.ok()) return FromRocksStatus(written, "write to", dir_);
    applied_.store(seq, std::memory_order_release);
    return {};
  }

  Status Writable() const override {
    const Code stopped = gate_->stopped();
    if (stopped == Code::kOk) return {};
    return {stopped, fmt::format("the RocksDB store in {} cannot be written after a disk error; writes "
                                 "resume automatically once the disk works and has free space",
                                 dir_)};
  }

  Seq applied() const override { return applied_.load(std::memory_order_acquire); }

  Result<Seq> Save() override {
    if (read_only_)
      return Fail(Code::kReadOnly,
                  fmt::format("cannot save the RocksDB store in {}: it is open read-only", dir_));
    if (rocksdb::Status resumed = gate_->Resume(db_); !resumed.ok())
      return Fail(FromRocksStatus(resumed, "resume writing to", dir_));
    Seq seq = applied();               // The flush below includes at least the batches up to seq.
    RETURN_IF_ERROR(RunBarrier(seq));  // FlushGate runs it again, but cannot report an error.
    rocksdb::FlushOptions options;
    options.wait = true;
    if (rocksdb::Status flushed = db_->Flush(options); !flushed.ok())
      return Fail(FromRocksStatus(flushed, "flush", dir_));
    return seq;
  }

  Status Checkpoint(const std::string& dir) override {
    rocksdb::Checkpoint* created = nullptr;
    rocksdb::Status status = gate_->Resume(db_);
    if (status.ok()) status = rocksdb::Checkpoint::Create(db_, &created);
    const std::unique_ptr<rocksdb::Checkpoint> checkpoint(created);
    if (status.ok())
      status = checkpoint->CreateCheckpoint(dir);  // Flushes first, because the write-ahead log is off.
    return FromRocksStatus(status, fmt::format("create checkpoint {} of", dir), dir_);
  }

  Status Verify() override { return FromRocksStatus(db_->VerifyChecksum(), "verify", dir_); }

  StoreStats stats() const override {
    StoreStats stats;
    if (db_ == nullptr) return stats;
    db_->GetIntProperty(rocksdb::DB::Properties::kEstimateNumKeys, &stats.pairs);
    if (stats.pairs > 0) --stats.pairs;  // kAppliedKey
    uint64_t tables = 0, memtables = 0;
    db_->GetIntProperty(rocksdb::DB::Properties::kEstimateLiveDataSize, &tables);
    db_->GetIntProperty(rocksdb::DB::Properties::kCurSizeAllMemTables, &memtables);
    stats.key_value_bytes = tables + memtables;
    uint64_t cached = 0, readers = 0;
    db_->GetIntProperty(rocksdb::DB::Properties::kBlockCacheUsage, &cached);  // Includes the memtables.
    db_->GetIntProperty(rocksdb::DB::Properties::kEstimateTableReadersMem, &readers);
    stats.memory_bytes = cached + readers;
    return stats;
  }

  Status Get(std::string_view key, std::string* value) const override {
    return read_only_ ? replayed_.Get(key, value) : pairs_.Get(key, value);
  }

  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override {
    return read_only_ ? replayed_.Scan(begin, end, visit) : pairs_.Scan(begin, end, visit);
  }

 private:
  Status MissingAppliedSeq() const {
    return {Code::kCorrupt, fmt::format("the RocksDB store in {} has no valid applied sequence number; "
                                        "restore it from a backup or another replica",
                                        dir_)};
  }

  const std::string dir_;
  rocksdb::Options options_;
  const bool read_only_;
  const std::shared_ptr<FlushGate> gate_;
  rocksdb::DB* db_ = nullptr;
  const DatabaseView pairs_{db_, dir_};
  Overlay replayed_{pairs_};  // In read-only mode, holds the batches replayed from the log.
  std::atomic<Seq> applied_{0};
  std::atomic<Seq> applying_{0};  // The last batch passed to RocksDB. A flush contains no later one.
};

}  // namespace

std::shared_ptr<RocksMemory> MakeRocksMemory(uint64_t bytes) {
  return std::make_shared<RocksMemory>(bytes, true);
}

std::unique_ptr<KVStore> MakeRocksStore(std::string dir, RocksOptions options) {
  return std::make_unique<RocksStore>(std::move(dir), options);
}

}  // namespace curvefs::kv
