#include "client/data/data_cache.h"

#include <algorithm>
#include <utility>

#include "client/data/budget.h"
#include "client/data/compactor.h"
#include "client/data/data_counters.h"
#include "client/data/file_table.h"
#include "client/data/object_io.h"
#include "client/data/reader.h"
#include "client/data/write_cache.h"

namespace curvefs::data {
namespace {

constexpr uint64_t kMinWriteCache = 8 << 20;  // One block being filled and one being stored.

DataOptions ClampOptions(DataOptions o) {
  o.write_cache_bytes = std::max(o.write_cache_bytes, kMinWriteCache);
  o.inline_max = std::min<uint64_t>(o.inline_max, kMaxInlineRecord);
  o.flush_threads = std::max<uint32_t>(o.flush_threads, 1);
  o.ahead_threads = std::max<uint32_t>(o.ahead_threads, 1);
  return o;
}

}  // namespace

// Each part refers only to the parts declared before it, so its threads stop before those are destroyed.
struct DataCache::Parts {
  Parts(ChunkIndex& index, object::ObjectStore& objects, DataOptions requested)
      : options(ClampOptions(std::move(requested))),
        budget(options.write_cache_bytes, options.overdraft_bytes),
        io(options, index, objects, counters),
        files(budget),
        compactor(options, index, files, io, counters),
        reader(options, index, files, io, compactor, counters),
        write_cache(options, index, files, io, budget, compactor, counters) {}

  const DataOptions options;
  DataCounters counters;
  Budget budget;
  ObjectIo io;
  FileTable files;
  Compactor compactor;
  Reader reader;
  WriteCache write_cache;
};

DataCache::DataCache(ChunkIndex& index, object::ObjectStore& objects, DataOptions options)
    : parts_(std::make_unique<Parts>(index, objects, std::move(options))) {}

DataCache::~DataCache() {
  parts_->compactor.RequestStop();  // It must not start new work while the flush threads are being joined.
}

Status DataCache::Write(InodeId inode, uint64_t offset, BufferSlice data, const WriteOptions& options) {
  return parts_->write_cache.Write(inode, offset, std::move(data), options);
}

FilePtr DataCache::Pin(InodeId inode) {
  return parts_->files.FindOrCreate(inode);
}

void DataCache::Unpin(FilePtr file) {
  parts_->files.Release(std::move(file));
}

bool DataCache::LacksReservedSpace() const {
  const auto& reservation = parts_->options.reservation;
  return reservation && !reservation->CoversDirtyData();
}

bool DataCache::IsOverdrawn() const {
  return parts_->budget.overdrawn();
}

Status DataCache::WaitUntilWithinLimit() {
  return IsOverdrawn() ? parts_->write_cache.WaitForMemory(0) : Status();
}

Result<BufferList> DataCache::Read(InodeId inode, uint64_t offset, size_t n, uint64_t length,
                                   ReadStream* stream) {
  return parts_->reader.Read(inode, offset, n, length, stream);
}

uint64_t DataCache::DirtyEnd(InodeId inode) const {
  const FilePtr file = parts_->files.Find(inode);
  return file ? file->GetUncommitted().end : 0;
}

Status DataCache::Flush(InodeId inode, bool durable_soon) {
  return parts_->write_cache.Flush(inode, durable_soon ? FlushMode::kDurableSoon : FlushMode::kAll);
}

bool DataCache::MayStage(uint64_t bytes) const {
  return parts_->compactor.MayStage(bytes);
}

Status DataCache::FlushAll() {
  return parts_->write_cache.FlushAll();
}

Status DataCache::FlushForShutdown() {
  return parts_->write_cache.FlushForShutdown();
}

std::vector<InodeId> DataCache::FlushFiles(std::span<const InodeId> inodes, bool urgent) {
  return parts_->write_cache.FlushFiles(inodes, urgent);
}

bool DataCache::RunBetweenFlushes(InodeId inode, const std::function<bool()>& f) {
  return parts_->write_cache.RunBetweenFlushes(inode, f);
}

Status DataCache::MutateRange(InodeId inode, uint64_t offset, uint64_t len,
                              const std::function<Status()>& commit) {
  return parts_->write_cache.MutateRange(inode, offset, len, commit);
}

void DataCache::Forget(InodeId inode) {
  parts_->write_cache.Forget(inode);
  parts_->io.read_cache().Forget(inode);
}

void DataCache::DropClean() {
  parts_->io.read_cache().Clear();
}

Result<uint64_t> DataCache::SeekData(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes) {
  return parts_->reader.Seek(inode, offset, length, unit_bytes, /*data=*/true);
}

Result<uint64_t> DataCache::SeekHole(InodeId inode, uint64_t offset, uint64_t length, uint64_t unit_bytes) {
  return parts_->reader.Seek(inode, offset, length, unit_bytes, /*data=*/false);
}

Status DataCache::Compact(InodeId inode, uint32_t chunk_index, CompactionGoal goal) {
  return parts_->compactor.Compact(inode, chunk_index, goal);
}

void DataCache::FinishCompaction(Duration timeout) {
  parts_->compactor.Finish(timeout);
}

Status DataCache::Repack() {
  return parts_->compactor.Repack();
}

DataStats DataCache::stats() const {
  const DataCounters& counters = parts_->counters;
  DataStats s;
  s.flushing_bytes = counters.flushing_bytes;
  const uint64_t used = parts_->budget.used();
  s.dirty_bytes = used - std::min(used, s.flushing_bytes);
  s.read_cache_bytes = parts_->io.read_cache().bytes();
  s.read_bytes = counters.read_bytes;
  s.read_hits = counters.read_hits;
  s.read_misses = counters.read_misses;
  s.written_bytes = counters.written_bytes;
  s.flushes = counters.flushes;
  s.flush_failures = counters.flush_failures;
  s.objects_put = counters.objects_put;
  s.inline_records = counters.inline_records;
  s.compactions = counters.compactions;
  s.refusals = counters.refusals;
  s.waits = counters.waits;
  return s;
}

}  // namespace curvefs::data
