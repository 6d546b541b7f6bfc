#include "store/object_store.h"

#include <charconv>
#include <random>

#include "common/base/format.h"
#include "common/base/timed_calls.h"

namespace curvefs::store {

std::string ObjectName::ToString() const {
  return fmt::format("{}_{}_{}_{}_{}", object_id.value, block, compaction, fs.value, inode.value);
}

Result<ObjectName> ObjectName::Parse(std::string_view text) {
  ObjectName name;
  const char *at = text.data(), *const end = at + text.size();
  const auto read = [&](auto& number) {
    at = std::from_chars(at, end, number).ptr;
    if (at != end) ++at;
  };
  read(name.object_id.value);
  read(name.block);
  read(name.compaction);
  read(name.fs.value);
  read(name.inode.value);
  if (name.object_id && name.ToString() == text) return name;  // Each name has exactly one spelling.
  return Fail(Code::kInvalid, "not an object name: " + std::string(text.substr(0, 100)));
}

// Block numbers and compaction counts never have these bits, and offsets and sizes do not need them.
constexpr uint32_t kPartMark = 0xff80'0000;
static_assert(kMaxObjectData <= ~kPartMark);

ObjectName PartName(const ObjectName& pack, uint32_t digest, uint64_t offset, size_t n) {
  return {pack.object_id, kPartMark | static_cast<uint32_t>(offset), kPartMark | static_cast<uint32_t>(n),
          FsId(digest), pack.inode};
}

size_t PartSize(const ObjectName& name) {
  return name.block >= kPartMark && name.compaction >= kPartMark ? name.compaction - kPartMark : 0;
}

Status NameConflict(const ObjectName& name) {
  return {Code::kExists,
          fmt::format("failed to store object {}: the store already has different data under this name; "
                      "check whether another copy of the file system uses the same store",
                      name.ToString())};
}

Status ObjectTooLarge(const ObjectName& name) {
  return {Code::kTooBig,
          fmt::format("failed to store object {}: it is larger than a block", name.ToString())};
}

Status WithObjectName(const ObjectName& name, const Status& error) {
  return {error.code(), fmt::format("object {}: {}", name.ToString(), error.message())};
}

Status ObjectStore::DeleteMany(std::span<const ObjectName> names) {
  Status first;
  for (const auto& name : names) {
    if (Status s = Delete(name); !s.ok() && first.ok()) first = std::move(s);
  }
  return first;
}

Status ObjectStore::List(ObjectId from, const std::function<bool(const ObjectName&)>& visit,
                         uint64_t* foreign) {
  return ListDetails(from, [&](const ObjectDetails& object) { return visit(object.name); }, foreign);
}

Result<Timestamp> ObjectStore::WrittenAt(const ObjectName& name) {
  return Fail(Code::kNotSupported,
              fmt::format("the data store does not report when object {} was written", name.ToString()));
}

Result<Timestamp> ObjectStore::StoreTime() {
  // Object id 0 is never allocated, so listings skip this object. The random inode avoids conflicts with
  // concurrent callers.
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
  return ReadIntoNewBuffer(stat.size, [&](char* out) { return Read(name, digest, 0, out, stat.size); });
}

}  // namespace curvefs::store
