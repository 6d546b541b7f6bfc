// ForwardingStore passes every call to another store. A wrapper derives from it and overrides what it
// changes.
#pragma once

#include <memory>
#include <utility>

#include "store/object_store.h"

namespace curvefs::store {

class ForwardingStore : public ObjectStore {
 public:
  explicit ForwardingStore(std::unique_ptr<ObjectStore> inner) : inner_(std::move(inner)) {}

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override {
    return inner_->Put(name, data);
  }
  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override {
    return inner_->Read(name, digest, offset, out, n);
  }
  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override {
    return inner_->ReadWhole(name, digest);
  }
  Status Delete(const ObjectName& name) final { return DeleteMany(std::span(&name, 1)); }
  Status DeleteMany(std::span<const ObjectName> names) override { return inner_->DeleteMany(names); }
  Result<VolumeLocation> Locate(const ObjectName& name) override { return inner_->Locate(name); }
  Status Sync(std::span<const ObjectName> names) override { return inner_->Sync(names); }
  Result<ObjectStat> Stat(const ObjectName& name) override { return inner_->Stat(name); }
  Result<Timestamp> WrittenAt(const ObjectName& name) override { return inner_->WrittenAt(name); }
  Result<Timestamp> StoreTime() override { return inner_->StoreTime(); }
  Status ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) override {
    return inner_->ListDetails(from, visit, foreign);
  }
  Result<DiskSpace> Space() override { return inner_->Space(); }

 protected:
  const std::unique_ptr<ObjectStore> inner_;
};

}  // namespace curvefs::store
