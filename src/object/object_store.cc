#include "object/object_store.h"

#include <random>

namespace curvefs::object {

Status NameConflict(const ObjectName& name) {
  return {Code::kExists, "failed to store object " + name.ToString() +
                             ": the store already has different data under this name; check whether another "
                             "copy of the file system uses the same store"};
}

Status ObjectStore::DeleteMany(std::span<const ObjectName> names) {
  Status first;
  for (const auto& name : names) {
    if (Status s = Delete(name); !s.ok() && first.ok()) first = std::move(s);
  }
  return first;
}

Status ObjectStore::ListDetails(ObjectId from, const std::function<bool(const ObjectDetails&)>& visit,
                                uint64_t* foreign) {
  return List(from, [&](const ObjectName& name) { return visit({.name = name}); }, foreign);
}

Result<Timestamp> ObjectStore::WrittenAt(const ObjectName& name) {
  return Fail(Code::kNotSupported, "the object store cannot say when " + name.ToString() + " was written");
}

Result<Timestamp> ObjectStore::StoreTime() {
  // No file system has chunk 0, so no list shows this one. Others may ask at the same time.
  const ObjectName probe{ObjectId(0), 0, 0, FsId(0), InodeId(std::random_device()())};
  ASSIGN_OR_RETURN(const uint32_t digest, Put(probe, {BufferSlice::CopyOf("now")}));
  (void)digest;
  auto now = WrittenAt(probe);
  RETURN_IF_ERROR(Delete(probe));
  return now;
}

Result<uint64_t> ObjectStore::Size(const ObjectName& name) {
  ASSIGN_OR_RETURN(const ObjectStat stat, Stat(name));
  return stat.size;
}

Result<std::shared_ptr<Buffer>> ObjectStore::ReadWhole(const ObjectName& name, uint32_t digest) {
  ASSIGN_OR_RETURN(const ObjectStat stat, Stat(name));
  auto bytes = Buffer::Make(stat.size);
  RETURN_IF_ERROR(Read(name, digest, 0, bytes->data(), stat.size));
  return bytes;
}

}  // namespace curvefs::object
