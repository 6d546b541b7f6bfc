#include "store/foreign_store.h"

#include <algorithm>

#include "common/base/bytes.h"
#include "common/base/limits.h"
#include "store/cloud/encoding.h"
#include "store/forwarding_store.h"

namespace curvefs::store {
namespace {

class ForeignStore final : public ForwardingStore {
 public:
  ForeignStore(std::unique_ptr<ObjectStore> inner, ForeignReader read)
      : ForwardingStore(std::move(inner)), read_(std::move(read)) {}

  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override {
    return name.foreign ? read_(*name.foreign, offset, {out, n}) : inner_->Read(name, digest, offset, out, n);
  }

  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override {
    if (!name.foreign) return inner_->ReadWhole(name, digest);
    auto bytes = Buffer::Make(name.foreign->size);
    RETURN_IF_ERROR(read_(*name.foreign, 0, {bytes->data(), bytes->size()}));
    return bytes;
  }

 private:
  const ForeignReader read_;
};

}  // namespace

// The owner of a bucket chooses the keys, so the hash must resist collisions. The object id has only 20 of
// its bits, because the id selects the subdirectory of a disk cache.
ObjectName ForeignBlockName(const std::string& object, uint64_t object_size, uint64_t offset) {
  const uint64_t begin = offset - offset % kBlockSize;
  std::string identity = object;
  PutBe(&identity, object_size, 8);
  PutBe(&identity, begin, 8);
  const std::string hash = cloud::Hasher::Sha256().Add({BufferSlice::CopyOf(identity)}).Finish();
  ByteReader bits(hash);
  return {.object_id =
              ObjectId(kFirstForeignObjectId + bits.Be(3) % (kFirstBackupObjectId - kFirstForeignObjectId)),
          .block = static_cast<uint32_t>(bits.Be(4)),
          .compaction = static_cast<uint32_t>(bits.Be(4)),
          .fs = FsId(static_cast<uint32_t>(bits.Be(4))),
          .inode = InodeId(bits.Be(8)),
          .foreign = std::make_shared<const ForeignBlock>(
              ForeignBlock{object, object_size, begin, std::min(kBlockSize, object_size - begin)})};
}

std::unique_ptr<ObjectStore> MakeForeignStore(std::unique_ptr<ObjectStore> inner, ForeignReader read) {
  return std::make_unique<ForeignStore>(std::move(inner), std::move(read));
}

}  // namespace curvefs::store
