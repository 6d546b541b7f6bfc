#include "store/cache/borrowed_cache.h"

#include "common/base/private_path.h"
#include "store/forwarding_store.h"

namespace curvefs::object {
namespace {

// An open file still occupies the disk after the owner has evicted it, so the number is small.
constexpr size_t kBorrowedOpenFiles = 64;

class BorrowedCache final : public ForwardingStore {
 public:
  BorrowedCache(std::unique_ptr<ObjectStore> inner, std::vector<std::unique_ptr<ObjectStore>> caches)
      : ForwardingStore(std::move(inner)), caches_(std::move(caches)) {}

  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override {
    for (const auto& cache : caches_) {
      if (cache->Read(name, digest, offset, out, n).ok()) return {};
      if (name.hint.packed && cache->Read(PartName(name, digest, offset, n), digest, 0, out, n).ok())
        return {};
    }
    return inner_->Read(name, digest, offset, out, n);
  }

  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override {
    for (const auto& cache : caches_) {
      if (auto whole = cache->ReadWhole(name, digest)) return whole;
    }
    return inner_->ReadWhole(name, digest);
  }

 private:
  const std::vector<std::unique_ptr<ObjectStore>> caches_;
};

}  // namespace

Result<std::unique_ptr<ObjectStore>> BorrowDiskCache(Disk& disk, std::unique_ptr<ObjectStore> inner,
                                                     const std::vector<std::string>& dirs,
                                                     const std::string& uuid) {
  std::vector<std::unique_ptr<ObjectStore>> caches;
  for (const std::string& dir : dirs) {
    const std::string path = dir + "/" + uuid;
    RETURN_IF_ERROR(CheckPrivateDirectory(disk, path, {.follow_link = false, .depth = 2}));
    caches.push_back(MakeCacheDirectoryStore(disk, path + "/read", kBorrowedOpenFiles));
  }
  return std::make_unique<BorrowedCache>(std::move(inner), std::move(caches));
}

}  // namespace curvefs::object
