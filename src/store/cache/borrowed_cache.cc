#include "store/cache/borrowed_cache.h"

#include "common/base/private_path.h"
#include "common/base/timed_disk.h"
#include "store/forwarding_store.h"

namespace curvefs::store {
namespace {

// An open file still occupies the disk after the owner has evicted it, so the number is small.
constexpr size_t kBorrowedOpenFiles = 64;

struct BorrowedDisk {
  std::unique_ptr<TimedDisk> disk;
  std::unique_ptr<ObjectStore> objects;
};

class BorrowedCache final : public ForwardingStore {
 public:
  BorrowedCache(std::unique_ptr<ObjectStore> inner, std::vector<BorrowedDisk> caches)
      : ForwardingStore(std::move(inner)), caches_(std::move(caches)) {}

  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override {
    for (const auto& [disk, cache] : caches_) {
      if (disk->calls().avoided()) continue;
      if (cache->Read(name, digest, offset, out, n).ok()) return {};
      if (name.hint.packed && cache->Read(PartName(name, digest, offset, n), digest, 0, out, n).ok())
        return {};
    }
    return inner_->Read(name, digest, offset, out, n);
  }

  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override {
    for (const auto& [disk, cache] : caches_) {
      if (disk->calls().avoided()) continue;
      if (auto whole = cache->ReadWhole(name, digest)) return whole;
    }
    return inner_->ReadWhole(name, digest);
  }

 private:
  const std::vector<BorrowedDisk> caches_;
};

}  // namespace

Result<std::unique_ptr<ObjectStore>> BorrowDiskCache(Disk& disk, std::unique_ptr<ObjectStore> inner,
                                                     const std::vector<std::string>& dirs,
                                                     const std::string& uuid) {
  std::vector<BorrowedDisk> caches;
  for (const std::string& dir : dirs) {
    const std::string path = dir + "/" + uuid;
    auto timed = std::make_unique<TimedDisk>(disk, path, DiskTimeouts(), TimedCalls::Use::kOptional);
    const TimedCalls::Required required;
    RETURN_IF_ERROR(timed->Run(
        [path](Disk& raw) { return CheckPrivateDirectory(raw, path, {.follow_link = false, .depth = 2}); }));
    auto objects = MakeCacheDirectoryStore(*timed, path + "/read", kBorrowedOpenFiles);
    caches.push_back({std::move(timed), std::move(objects)});
  }
  return std::make_unique<BorrowedCache>(std::move(inner), std::move(caches));
}

}  // namespace curvefs::store
