// ObjectStore is the interface to the data store, which holds file data as immutable, named objects. It is
// implemented for a directory, for S3 and for a block volume, and by wrappers that add caching, compression
// and encryption.
//
// Each object has a CRC32C for every kChecksumUnit of its data (see object_format.h). Put returns a digest of
// those checksums, which the caller stores in the metadata and passes to Read. A damaged, foreign or outdated
// object therefore causes an error that names it, and never wrong data.
//
// Implementations are thread-safe. Methods block during their I/O.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <tuple>
#include <vector>

#include "common/base/buffer.h"
#include "common/base/clock.h"
#include "common/base/disk.h"
#include "common/base/ids.h"
#include "common/base/status.h"
#include "common/base/volume_extent.h"
#include "store/object_format.h"

namespace curvefs::store {

// The bytes [offset, offset + size) of a foreign object. See foreign_store.h.
struct ForeignBlock {
  std::string object;  // An encoded ForeignObject.
  uint64_t object_size = 0, offset = 0, size = 0;
};

// What a read is for. Caches use it to decide how much to fetch, and whom to serve. All fields may be unset.
struct ReadHint {
  InodeId file;  // Has an extent in the object at `file_offset`.
  uint64_t file_offset = 0;
  uint32_t object_bytes = 0;  // The size of the object before compression and encryption.
  bool packed = false;        // The rest of the object belongs to other files.
  bool repeated = false;  // The data will probably be read again, so a local disk should use the page cache.
};

// The name of an object.
struct ObjectName {
  ObjectId object_id;       // Unique within the file system.
  uint32_t block = 0;       // The index of the block within its chunk.
  uint32_t compaction = 0;  // How many times the data has been compacted.
  FsId fs;
  InodeId inode;  // The file that the object was first written for. Other files may share it.
  // A volume has no directory, so it needs this to find an object. It is not part of the object's identity.
  VolumeLocation location;
  // Set if the name stands for such a block, which has no digest and is never encoded. Likewise not compared.
  std::shared_ptr<const ForeignBlock> foreign;
  ReadHint hint;  // Likewise not compared.

  std::string ToString() const;  // "<object_id>_<block>_<compaction>_<fs>_<inode>", in decimal.
  static Result<ObjectName> Parse(std::string_view text);
  auto identity() const { return std::tie(object_id, block, compaction, fs, inode); }
  friend auto operator<=>(const ObjectName& a, const ObjectName& b) { return a.identity() <=> b.identity(); }
  friend bool operator==(const ObjectName& a, const ObjectName& b) { return a.identity() == b.identity(); }
};

struct ObjectNameHash {
  size_t operator()(const ObjectName& n) const noexcept {
    uint64_t h = n.object_id.value * 0x9e3779b97f4a7c15u ^ n.inode.value ^ (uint64_t{n.block} << 32) ^
                 (uint64_t{n.compaction} << 48) ^ n.fs.value;
    h = (h ^ h >> 31) * 0xbf58476d1ce4e5b9u;
    return static_cast<size_t>(h ^ h >> 29);
  }
};

// The objects of metadata backups have ids from this value upward (client/features/backup/backup.h). No file
// refers to them.
inline constexpr uint64_t kFirstBackupObjectId = uint64_t{1} << 63;
inline bool IsBackupObject(const ObjectName& name) {
  return name.object_id.value >= kFirstBackupObjectId;
}

// A disk cache stores the range [offset, offset + n) of a pack as an object of its own, called a part. The
// name of a part includes the digest of the pack, so reading it needs no digest.
ObjectName PartName(const ObjectName& pack, uint32_t digest, uint64_t offset, size_t n);
// Returns the `n` of PartName, or 0 if `name` is not that of a part.
size_t PartSize(const ObjectName& name);

struct ObjectStat {
  uint64_t size = 0;  // The size of the data, without the trailer.
  uint32_t digest = 0;
};

// An entry of a listing, with the attributes that the store provides without further requests.
struct ObjectDetails {
  ObjectName name;
  std::optional<uint64_t> size;  // The size of the data. If unset, call Stat.
  Timestamp written;             // If 0, call WrittenAt.
};
using ObjectVisitor = std::function<bool(const ObjectDetails&)>;

class ObjectStore {
 public:
  virtual ~ObjectStore() = default;

  // Stores a new object of at most kMaxObjectData bytes and returns its digest. Returns kExists if the name
  // already holds different data. Storing the same data again succeeds, so a Put with an unknown outcome can
  // be retried. A failure never leaves a readable partial object. Unless the store encodes the data, the
  // digest is that of MakeTrailer.
  virtual Result<uint32_t> Put(const ObjectName& name, const BufferList& data) = 0;

  // Returns the location of an object that this store has just Put, which the caller must record and pass to
  // later calls. It is empty unless the store is a volume, which returns kNotFound for other objects.
  virtual Result<VolumeLocation> Locate(const ObjectName&) { return VolumeLocation(); }

  // Makes earlier Puts of these objects durable.
  virtual Status Sync(std::span<const ObjectName> names) = 0;

  // Reads and verifies [offset, offset + n) of the object's data. Returns kNotFound if the object does not
  // exist, kCorrupt if it is damaged, has another digest or is too short, and kIo if the store fails.
  virtual Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) = 0;

  // Reads and verifies the whole object. Fails like Read.
  virtual Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest);

  // Succeeds if the object does not exist. Pass a location only if the object was never committed: a volume
  // then reuses its space at once. The space of a committed object is released through the metadata.
  virtual Status Delete(const ObjectName& name) = 0;

  // Deletes the objects durably, in as few requests as possible, and returns the first error. After an error
  // any of them may be gone, and the caller may retry all of them.
  virtual Status DeleteMany(std::span<const ObjectName> names);

  // Returns the size and digest from the object's trailer, without reading its data. Returns kNotFound or
  // kCorrupt like Read.
  virtual Result<ObjectStat> Stat(const ObjectName& name) = 0;
  Result<uint64_t> Size(const ObjectName& name);
  // Returns the checksums of an object. Fails like Read. Only a directory store supports it.
  virtual Result<ChecksumTable> ReadChecksums(const ObjectName&, uint32_t /*digest*/) {
    return Fail(Code::kNotSupported);
  }

  // Returns when the object was written, by the store's clock. Returns kNotFound, or kNotSupported if the
  // store has no such times.
  virtual Result<Timestamp> WrittenAt(const ObjectName& name);

  // Returns the current time by the store's clock, by writing and deleting a small object. Fails like Put and
  // WrittenAt.
  virtual Result<Timestamp> StoreTime();

  // Calls `visit` for each object whose id is at least `from`, in order of id, until it returns false. Skips
  // entries that are not CurveFS objects, and stores their number in *foreign if that is not null.
  virtual Status ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign = nullptr) = 0;
  Status List(ObjectId from, const std::function<bool(const ObjectName&)>& visit,
              uint64_t* foreign = nullptr);

  // Returns the free and total bytes of the store.
  virtual Result<DiskSpace> Space() = 0;
};

// Returns a store whose objects are the files `dir`/<object id / 4096, in hex>/<name>. `dir` must exist. The
// store keeps up to `open_files` files open; 0 derives the number from RLIMIT_NOFILE.
std::unique_ptr<ObjectStore> MakeDirectoryStore(Disk& disk, std::string dir, size_t open_files = 0);
// Like MakeDirectoryStore, but a request fails with kUnavailable if the disk does not respond for `timeout`.
std::unique_ptr<ObjectStore> MakeTimedDirectoryStore(Disk& disk, std::string dir, Duration timeout);
// Like MakeDirectoryStore, but Put replaces an existing object, and the store can hold parts.
std::unique_ptr<ObjectStore> MakeCacheDirectoryStore(Disk& disk, std::string dir, size_t open_files);
// A directory store syncs up to this many objects one by one, and more of them with a single syncfs(2).
inline constexpr size_t kDirectorySyncOneByOne = 16;
// Returns the path of an object relative to the directory of a directory store.
std::string DirectoryStorePath(const ObjectName& name);

// Errors that the implementations share.
Status NameConflict(const ObjectName& name);    // The kExists error of Put.
Status ObjectTooLarge(const ObjectName& name);  // The kTooBig error of Put.
// Returns `error` with the object's name in front of its message.
Status WithObjectName(const ObjectName& name, const Status& error);

}  // namespace curvefs::store
