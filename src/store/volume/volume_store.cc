#include "store/volume/volume_store.h"

#include <algorithm>
#include <cstring>
#include <utility>
#include <vector>

#include "common/base/format.h"
#include "store/object_format.h"

namespace curvefs::store {
namespace {

// An object is committed or deleted long before this many others have been written. One that is deleted
// later stays in the reservation until the session ends.
constexpr size_t kMaxRecentObjects = 16'384;
constexpr size_t kVolumeTableCacheBytes = 64 << 20;  // The checksums of about 60 GiB.
// If the checksums are not cached, one request reads them with the data if that adds at most this much.
constexpr uint64_t kMaxSkippedBytes = 64 << 10;

uint64_t RoundDownToBlocks(uint64_t bytes) {
  return bytes / kVolumeBlockBytes * kVolumeBlockBytes;
}

uint64_t StoredBytes(const VolumeLocation& location) {
  return location.data_bytes + TrailerBytes(location.data_bytes);
}

// Large buffers have one size, so that they are recycled.
std::shared_ptr<Buffer> MakeIoBuffer(uint64_t bytes) {
  return Buffer::Make(bytes > kBlockSize / 2 ? RoundUpToVolumeBlocks(kMaxObjectFile) : bytes);
}

}  // namespace

VolumeStore::VolumeStore(std::shared_ptr<Volume> volume)
    : volume_(std::move(volume)), tables_(kVolumeTableCacheBytes) {}

void VolumeStore::SetAllocator(std::shared_ptr<VolumeAllocator> allocator) {
  const MutexLock lock(mu_);
  allocator_.swap(allocator);
}

std::shared_ptr<VolumeAllocator> VolumeStore::allocator() {
  const MutexLock lock(mu_);
  return allocator_;
}

// ---- Writing

// Each attempt uses new space, because a write without a reply may arrive after the space has been reused.
Result<VolumeLocation> VolumeStore::WriteOnce(VolumeAllocator& allocator, const ObjectName& name,
                                              const char* bytes, uint64_t length) {
  using Outcome = VolumeAllocator::Outcome;
  using Purpose = VolumeAllocator::Purpose;
  const PartitionId partition = PartitionOf(name.inode);
  const Purpose purpose = name.compaction > 0 ? Purpose::kRewrite : Purpose::kFlush;
  ASSIGN_OR_RETURN(VolumeLocation location, allocator.Allocate(partition, length, purpose));
  for (const VolumeExtent& extent : location.extents) {
    const auto deadline = allocator.WriteDeadline(partition, location);
    const Status s = deadline ? volume_->device().Write(extent, bytes, *deadline) : deadline.error();
    if (!s.ok()) {
      // The space of a write that the kernel still holds stays in use, because no quarantine is long enough.
      if (s.code() == Code::kTimedOut && volume_->device().stalled()) return Fail(s);
      allocator.EndWrite(partition, location,
                         s.code() == Code::kTimedOut ? Outcome::kUnknown : Outcome::kFailed);
      return Fail(s.code() == Code::kFenced ? Code::kUnavailable : s.code(), s.message());
    }
    bytes += extent.length;
  }
  allocator.EndWrite(partition, location, Outcome::kWritten);
  return location;
}

Result<uint32_t> VolumeStore::Put(const ObjectName& name, const BufferList& data) {
  const size_t size = TotalSize(data);
  if (size > kMaxObjectData) return Fail(ObjectTooLarge(name));
  const std::shared_ptr<VolumeAllocator> space = allocator();
  if (space == nullptr) return Fail(Code::kReadOnly, volume_->url() + " is not open for writing");
  const Trailer trailer = MakeTrailer(data);
  {
    const MutexLock lock(mu_);
    if (const auto known = recent_.find(name); known != recent_.end()) {
      if (known->second.digest != trailer.digest) return Fail(NameConflict(name));
      return trailer.digest;
    }
  }
  const uint64_t end = size + trailer.bytes.size(), length = RoundUpToVolumeBlocks(end);
  const auto buffer = MakeIoBuffer(length);
  CopyOut(data, buffer->data());
  std::memcpy(buffer->data() + size, trailer.bytes.data(), trailer.bytes.size());
  std::memset(buffer->data() + end, 0, length - end);

  Result<VolumeLocation> location;
  const Status written = volume_->Retry([&] {
    location = WriteOnce(*space, name, buffer->data(), length);
    return StatusOnly(location);
  });
  if (!written.ok()) return Fail(WithObjectName(name, written));
  location->data_bytes = size;
  (void)ParseTable(name, *location, trailer.bytes);  // Caches the checksums.
  const MutexLock lock(mu_);
  if (recent_.size() >= kMaxRecentObjects) recent_.erase(recent_.begin());
  recent_[name] = {*std::move(location), trailer.digest};
  return trailer.digest;
}

Result<VolumeLocation> VolumeStore::Locate(const ObjectName& name) {
  const MutexLock lock(mu_);
  if (const auto found = recent_.find(name); found != recent_.end()) return found->second.location;
  return Fail(Code::kNotFound,
              fmt::format("object {} has no location on {}", name.ToString(), volume_->url()));
}

Status VolumeStore::Delete(const ObjectName& name) {
  tables_.Erase(name);
  bool was_recent;
  {
    const MutexLock lock(mu_);
    was_recent = recent_.erase(name) > 0;
  }
  const auto space = allocator();
  if (was_recent && !name.location.empty() && space != nullptr)
    space->Free(PartitionOf(name.inode), name.location);
  return {};
}

// ---- Reading

Status VolumeStore::Damaged(const ObjectName& name, const VolumeLocation& location, std::string_view what) {
  tables_.Erase(name);
  return {
      Code::kCorrupt,
      fmt::format("object {} at offset {} of {}: {}; restore or delete the affected files, which 'curvefs "
                  "fsck --deep' lists",
                  name.ToString(), location.extents.front().offset, volume_->url(), what)};
}

Result<VolumeLocation> VolumeStore::LocationOf(const ObjectName& name) {
  ASSIGN_OR_RETURN(VolumeLocation location, name.location.empty() ? Locate(name) : name.location);
  if (TotalLength(location.extents) < StoredBytes(location))
    return Fail(Damaged(name, location, "its extents are shorter than its size"));
  return location;
}

// Reads whole blocks. `offset` is relative to the object.
Status VolumeStore::ReadBlocks(const VolumeLocation& location, uint64_t offset, uint64_t length, char* out) {
  for (const VolumeExtent& extent : SliceExtents(location.extents, offset, length)) {
    RETURN_IF_ERROR(volume_->Retry([&] { return volume_->device().Read(extent, out); }));
    out += extent.length;
  }
  return {};
}

// `tail` ends with the object's trailer.
Result<VolumeStore::Table> VolumeStore::ParseTable(const ObjectName& name, const VolumeLocation& location,
                                                   std::string_view tail) {
  auto parsed = ParseTrailer(StoredBytes(location), tail);
  if (!parsed) return Fail(Damaged(name, location, "its checksum table is damaged or has been overwritten"));
  Table table = std::make_shared<const ChecksumTable>(*std::move(parsed));
  tables_.Insert(name, table, table->memory_bytes());
  return table;
}

Result<VolumeStore::Table> VolumeStore::LoadTable(const ObjectName& name, const VolumeLocation& location) {
  const uint64_t begin = RoundDownToBlocks(location.data_bytes), end = StoredBytes(location);
  const auto tail = Buffer::Make(RoundUpToVolumeBlocks(end) - begin);
  RETURN_IF_ERROR(ReadBlocks(location, begin, tail->size(), tail->data()));
  return ParseTable(name, location, {tail->data(), end - begin});
}

Status VolumeStore::Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) {
  ASSIGN_OR_RETURN(const VolumeLocation location, LocationOf(name));
  const uint64_t size = location.data_bytes;
  if (offset > size || n > size - offset)
    return Damaged(name, location,
                   fmt::format("a read up to offset {} exceeds its size of {}", offset + n, size));
  const uint64_t begin = RoundDownToBlocks(offset), end = RoundUpToVolumeBlocks(offset + n);
  const bool aligned =
      begin == offset && end == offset + n && reinterpret_cast<uintptr_t>(out) % kVolumeBlockBytes == 0;

  Table table = tables_.Find(name);
  const bool with_table =
      table == nullptr && size - (offset + n) <= kMaxSkippedBytes && (!aligned || n <= kMaxSkippedBytes);
  if (table == nullptr && !with_table) {
    ASSIGN_OR_RETURN(table, LoadTable(name, location));
  }
  const uint64_t length = (with_table ? RoundUpToVolumeBlocks(StoredBytes(location)) : end) - begin;
  const auto bounce = aligned && !with_table ? nullptr : MakeIoBuffer(length);
  char* const bytes = bounce != nullptr ? bounce->data() : out;
  RETURN_IF_ERROR(ReadBlocks(location, begin, length, bytes));
  if (with_table) {
    ASSIGN_OR_RETURN(table, ParseTable(name, location, {bytes, StoredBytes(location) - begin}));
  }
  if (table->digest != digest) return Damaged(name, location, "its digest does not match the metadata");
  const uint64_t damage = table->FindDamage(begin / kChecksumUnit, bytes, std::min(end, size) - begin);
  if (damage != ~uint64_t{0})
    return Damaged(name, location, fmt::format("wrong checksum at offset {}", damage));
  if (bounce != nullptr && n > 0) std::memcpy(out, bytes + (offset - begin), n);
  return {};
}

Result<std::shared_ptr<Buffer>> VolumeStore::ReadWhole(const ObjectName& name, uint32_t digest) {
  ASSIGN_OR_RETURN(const VolumeLocation location, LocationOf(name));
  auto bytes = Buffer::Make(location.data_bytes);
  RETURN_IF_ERROR(Read(name, digest, 0, bytes->data(), bytes->size()));
  return bytes;
}

Result<ObjectStat> VolumeStore::Stat(const ObjectName& name) {
  ASSIGN_OR_RETURN(const VolumeLocation location, LocationOf(name));
  Table table = tables_.Find(name);
  if (table == nullptr) {
    ASSIGN_OR_RETURN(table, LoadTable(name, location));
  }
  return ObjectStat{.size = table->data_bytes, .digest = table->digest};
}

Status VolumeStore::ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) {
  std::vector<ObjectDetails> objects;
  {
    const MutexLock lock(mu_);
    for (auto it = recent_.lower_bound({.object_id = from}); it != recent_.end(); ++it)
      objects.push_back({.name = it->first});
  }
  if (foreign != nullptr) *foreign = 0;
  (void)std::ranges::all_of(objects, visit);
  return {};
}

Result<DiskSpace> VolumeStore::Space() {
  if (const auto space = allocator()) return space->Space();
  ASSIGN_OR_RETURN(const uint64_t size, volume_->device().Size());
  return DiskSpace{.total_bytes = size};
}

}  // namespace curvefs::store
