#include "store/family_store.h"

#include <algorithm>

#include "common/base/fork_objects.h"
#include "store/forwarding_store.h"

namespace curvefs::store {
namespace {

class FamilyMemberStore final : public ForwardingStore {
 public:
  FamilyMemberStore(std::unique_ptr<ObjectStore> inner, uint32_t number, uint32_t tag)
      : ForwardingStore(std::move(inner)), number_(number), tag_(tag), shift_(number * kBackupIdsPerFork) {}

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override {
    return inner_->Put(Stored(name), data);
  }
  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override {
    return inner_->Read(Stored(name), digest, offset, out, n);
  }
  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override {
    return inner_->ReadWhole(Stored(name), digest);
  }
  Result<ObjectStat> Stat(const ObjectName& name) override { return inner_->Stat(Stored(name)); }
  Result<Timestamp> WrittenAt(const ObjectName& name) override { return inner_->WrittenAt(Stored(name)); }
  Status Sync(std::span<const ObjectName> names) override {
    return number_ == 0 ? inner_->Sync(names) : inner_->Sync(Stored(names));
  }
  // A fork frees inherited objects like its own, and a hostile client can make it free any other.
  Status DeleteMany(std::span<const ObjectName> names) override {
    std::vector<ObjectName> own = Stored(names);
    std::erase_if(own, [&](const ObjectName& name) { return ForkNumberOf(name.object_id) != number_; });
    return own.empty() ? Status() : inner_->DeleteMany(own);
  }

  // Starts a new listing wherever the objects of other members begin.
  Status ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) override {
    if (foreign != nullptr) *foreign = 0;
    for (std::optional<ObjectId> next = NextOwnId(Stored(ObjectName{from}).object_id); next;) {
      uint64_t skipped = 0;
      const auto filter = [&](const ObjectDetails& object) {
        if (ForkNumberOf(object.name.object_id) != number_)
          return next = NextOwnId(object.name.object_id), false;
        if (number_ == 0 || !IsBackupObject(object.name)) return visit(object);
        ObjectDetails shown = object;
        shown.name.object_id.value -= shift_;
        return shown.name.fs != tag_ || visit(shown);
      };
      RETURN_IF_ERROR(
          inner_->ListDetails(*std::exchange(next, {}), filter, foreign != nullptr ? &skipped : nullptr));
      if (foreign != nullptr) *foreign = std::max(*foreign, skipped);
    }
    return {};
  }

 private:
  ObjectName Stored(ObjectName name) const {
    if (number_ == 0 || !IsBackupObject(name) || ForkNumberOf(name.object_id) != 0) return name;
    name.object_id.value += shift_;
    name.fs = tag_;
    return name;
  }

  std::vector<ObjectName> Stored(std::span<const ObjectName> names) const {
    std::vector<ObjectName> stored;
    for (const ObjectName& name : names) stored.push_back(Stored(name));
    return stored;
  }

  // Returns the lowest id of this member from `id` on.
  std::optional<ObjectId> NextOwnId(ObjectId id) const {
    if (ForkNumberOf(id) == number_) return id;
    for (const ObjectId first :
         {FirstDataIdOfFork(number_ == 0 ? kMaxForkNumber + 1 : number_), FirstBackupIdOfFork(number_)}) {
      if (id < first) return first;
    }
    return std::nullopt;
  }

  const uint32_t number_;
  const FsId tag_;
  const uint64_t shift_;  // From the id of a backup object to the stored one.
};

}  // namespace

std::unique_ptr<ObjectStore> MakeFamilyMemberStore(std::unique_ptr<ObjectStore> inner, uint32_t number,
                                                   uint32_t tag) {
  return std::make_unique<FamilyMemberStore>(std::move(inner), number, tag);
}

}  // namespace curvefs::store
