// The options of a DataCache. data_cache.h explains inline and staged data.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "common/base/clock.h"
#include "common/base/layout.h"
#include "common/base/limits.h"
#include "store/volume/write_reservation.h"

namespace curvefs::data {

// The read-ahead from a bucket. The window is enough for a store in the same region.
inline constexpr uint32_t kRemoteAheadThreads = 64;
inline constexpr uint64_t kRemoteReadAheadBytes = 64 << 20;

struct DataOptions {
  Layout layout;                           // The block and chunk sizes of the file system.
  uint64_t write_cache_bytes = 256 << 20;  // The memory limit for data that is dirty or being flushed.
  uint64_t read_cache_bytes = 256 << 20;
  uint64_t overdraft_bytes = 128 << 20;     // How far writeback from the kernel may exceed write_cache_bytes.
  Duration final_flush_timeout{0};          // How long FlushForShutdown retries while the store fails.
  uint64_t inline_max = kDefaultInlineMax;  // Files up to this many bytes are inline. 0 disables that.
  uint64_t staged_max = kStagedInlineMax;   // A durable flush of up to this many bytes is staged.
  // If all files together have more staged bytes than this, compaction starts at once. At twice as many,
  // nothing more is staged.
  uint64_t staged_total = 128 << 20;
  uint64_t readahead_bytes = 16 << 20;  // The read-ahead window of a sequential reader.
  // The window grows up to this size with the latency of the store (read_ahead_window.h). The read cache
  // limits it too.
  uint64_t max_readahead_bytes = 0;
  // Returns the time that the store needs to start a reply, or 0 if that is unknown. Null means that the
  // window does not grow. Must not block.
  std::function<Duration()> store_latency;
  // The same for the buckets of imports. Null means that the store cannot read foreign blocks.
  std::function<Duration()> foreign_latency;
  Duration flush_age = std::chrono::seconds(1);  // Dirty data is flushed in the background at this age.
  Duration idle = std::chrono::seconds(5);       // A chunk is compacted after this time without writes.
  // Whether background compaction also covers data that this cache did not just write: underused packs,
  // truncated objects, and fragmented or staged data that a read finds.
  bool compact_existing_data = true;
  // The file system is encrypted. Inline records are not authenticated, so reading one fails with kCorrupt.
  bool encrypted = false;
  // An object whose upload began longer ago is deleted instead of committed, because 'curvefs gc' may delete
  // unreferenced objects after ten minutes.
  Duration max_commit_delay = std::chrono::minutes(5);
  uint32_t flush_threads = 2;         // Each flushes one file or one pack at a time.
  uint32_t put_threads = 1;           // Additional threads that upload the objects of one file in parallel.
  uint32_t ahead_threads = 2;         // Threads for read-ahead.
  bool high_latency_store = false;    // Even small reads of the store are slow, as with S3.
  uint64_t reserve_bytes = 32 << 20;  // Writes fail with kNoSpace if the store has less free space.
  std::shared_ptr<store::WriteReservation> reservation;  // Set if the store can reserve space for writes.
  uint64_t disk_cache_bytes = 0;
  bool below_page_cache = true;  // The kernel caches what applications read. False for the library.
  // Returns true if an application is reading all files of a directory. May be null.
  std::function<bool()> scans_directory;
  // Returns true while the files of a pack can be read from a cache, but not the whole pack. May be null.
  std::function<bool()> avoids_whole_packs;
  // Set if other clients use a write-back cache, and so may commit a record before they upload its object. A
  // read that finds an object missing calls it. It describes those caches for an error message, or returns an
  // empty string if there are none, which means that the object is lost. It may block.
  std::function<std::string()> locate_pending_uploads;
  Duration upload_wait_timeout = std::chrono::seconds(60);  // How long a read waits for such an upload.
};

}  // namespace curvefs::data
