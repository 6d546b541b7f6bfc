// VolumeStore is the ObjectStore on a block volume. See docs/design/data.md.
//
// An object has the format of object_format.h, padded to whole blocks, and is never written in place. It is
// durable when Put returns. The volume has no directory: the metadata records each object's location, and the
// caller passes it in ObjectName. Without a location, the store finds and lists only the objects that it has
// written recently. The space of a deleted object is reused, so reading it may fail with kCorrupt.
#pragma once

#include <cstdint>
#include <map>
#include <memory>

#include "common/base/mutex.h"
#include "store/object_format.h"
#include "store/object_lru.h"
#include "store/object_store.h"
#include "store/volume/volume.h"

namespace curvefs::store {

// Provides the space for new objects. Implementations are thread-safe.
class VolumeAllocator {
 public:
  virtual ~VolumeAllocator() = default;

  enum class Purpose {
    kFlush,    // The data exists only in memory, so it may use all of the client's reservation.
    kRewrite,  // The data is durable elsewhere, so it leaves the space of dirty data alone and waits briefly.
  };
  // Returns exactly `bytes`, a multiple of kVolumeBlockBytes, for an object of a file in `partition`. The
  // caller must report the outcome with EndWrite. May block. Returns kNoSpace if the volume is full.
  virtual Result<VolumeLocation> Allocate(PartitionId partition, uint64_t bytes, Purpose purpose) = 0;
  // Returns the time until which a write to the location may start. Returns kFenced if the space may have
  // been given to another client. May block.
  virtual Result<SteadyTime> WriteDeadline(PartitionId partition, const VolumeLocation& location) = 0;
  enum class Outcome {
    kWritten,  // The caller commits the object, or passes it to Free.
    kFailed,   // The space can be reused.
    kUnknown,  // A write may still reach the space.
  };
  virtual void EndWrite(PartitionId partition, const VolumeLocation& location, Outcome outcome) = 0;
  // Takes back the space of a written object that was never committed. Call it at most once per object.
  virtual void Free(PartitionId partition, const VolumeLocation& location) = 0;
  // Returns the size of the volume and the space that no file uses. Blocks only briefly.
  virtual DiskSpace Space() = 0;
};

class VolumeStore final : public ObjectStore {
 public:
  explicit VolumeStore(std::shared_ptr<Volume> volume);

  // Until this is called, Put fails with kReadOnly. The allocator needs the metadata, which is opened later.
  void SetAllocator(std::shared_ptr<VolumeAllocator> allocator);

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override;
  Result<VolumeLocation> Locate(const ObjectName& name) override;
  Status Sync(std::span<const ObjectName>) override { return {}; }
  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override;
  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override;
  Status Delete(const ObjectName& name) override;
  Result<ObjectStat> Stat(const ObjectName& name) override;
  Status ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) override;
  Result<DiskSpace> Space() override;

 private:
  struct Written {
    VolumeLocation location;
    uint32_t digest = 0;
  };
  using Table = std::shared_ptr<const ChecksumTable>;

  std::shared_ptr<VolumeAllocator> allocator();
  Result<VolumeLocation> WriteOnce(VolumeAllocator& allocator, const ObjectName& name, const char* bytes,
                                   uint64_t length);
  Result<VolumeLocation> LocationOf(const ObjectName& name);
  Status ReadBlocks(const VolumeLocation& location, uint64_t offset, uint64_t length, char* out);
  Result<Table> ParseTable(const ObjectName& name, const VolumeLocation& location, std::string_view tail);
  Result<Table> LoadTable(const ObjectName& name, const VolumeLocation& location);
  Status Damaged(const ObjectName& name, const VolumeLocation& location, std::string_view what);

  const std::shared_ptr<Volume> volume_;
  ObjectLru<ChecksumTable> tables_;
  Mutex mu_;  // A leaf in the lock order.
  std::shared_ptr<VolumeAllocator> allocator_ CURVEFS_GUARDED_BY(mu_);
  std::map<ObjectName, Written> recent_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::store
