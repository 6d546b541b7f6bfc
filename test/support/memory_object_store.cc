#include "test/support/memory_object_store.h"

#include <map>
#include <memory>

#include "common/base/format.h"
#include "common/base/limits.h"
#include "common/base/mutex.h"
#include "store/object_format.h"
#include "store/object_store.h"

namespace curvefs::store {
namespace {

class MemoryObjectStore final : public ObjectStore {
 public:
  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override {
    const size_t size = TotalSize(data);
    if (size > kMaxObjectData) return Fail(ObjectTooLarge(name));
    auto object = std::make_shared<Object>();
    object->data.resize(size);
    CopyOut(data, object->data.data());
    object->digest = MakeTrailer(data).digest;
    WriterLock lock(mu_);
    const auto& stored = objects_.try_emplace(name, object).first->second;
    if (stored->data != object->data) return Fail(NameConflict(name));
    return stored->digest;
  }

  Status Sync(std::span<const ObjectName> names) override {
    ReaderLock lock(mu_);
    for (const auto& name : names) {
      if (!objects_.contains(name)) {
        return {Code::kIo, fmt::format("failed to sync object {}: it does not exist", name.ToString())};
      }
    }
    return {};
  }

  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override {
    auto object = Find(name);
    if (!object) return {Code::kNotFound, fmt::format("object {} does not exist", name.ToString())};
    if (object->digest != digest) {
      return WithObjectName(name, {Code::kCorrupt, "its digest does not match the metadata"});
    }
    if (offset > object->data.size() || n > object->data.size() - offset) {
      return {Code::kCorrupt, fmt::format("object {}: a read up to offset {} exceeds its size of {}",
                                          name.ToString(), offset + n, object->data.size())};
    }
    object->data.copy(out, n, offset);
    return {};
  }

  Status Delete(const ObjectName& name) override {
    WriterLock lock(mu_);
    objects_.erase(name);
    return {};
  }

  Result<ObjectStat> Stat(const ObjectName& name) override {
    auto object = Find(name);
    if (!object) return Fail(Code::kNotFound, fmt::format("object {} does not exist", name.ToString()));
    return ObjectStat{.size = object->data.size(), .digest = object->digest};
  }

  Status ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) override {
    if (foreign != nullptr) *foreign = 0;
    std::vector<ObjectName> names;  // A copy, because `visit` may call this store.
    {
      ReaderLock lock(mu_);
      ObjectName first;
      first.object_id = from;
      for (auto it = objects_.lower_bound(first); it != objects_.end(); ++it) names.push_back(it->first);
    }
    for (const auto& name : names) {
      if (!visit({.name = name})) break;
    }
    return {};
  }

  Result<DiskSpace> Space() override { return DiskSpace{uint64_t{1} << 40, uint64_t{1} << 40}; }

 private:
  struct Object {
    std::string data;
    uint32_t digest = 0;
  };
  std::shared_ptr<const Object> Find(const ObjectName& name) const {
    ReaderLock lock(mu_);
    auto it = objects_.find(name);
    return it == objects_.end() ? nullptr : it->second;
  }

  mutable SharedMutex mu_;  // A leaf in the lock order.
  std::map<ObjectName, std::shared_ptr<const Object>> objects_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace

std::unique_ptr<ObjectStore> MakeMemoryObjectStore() {
  return std::make_unique<MemoryObjectStore>();
}

}  // namespace curvefs::store
