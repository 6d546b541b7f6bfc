// Creates, replaces and removes the entries that stand for objects in a bucket, for `curvefs import`. See
// docs/design/data.md. No other operation accepts a new foreign extent.
#pragma once

#include <string_view>

#include "meta/model/ops/create.h"

namespace curvefs::meta {

inline constexpr uint64_t kMaxImportedExtents = 1'024;  // Per call. A file has one for each chunk.

// Inode::import_version has a hash of the imported attributes in these bits, and one of the data in the
// others.
inline constexpr uint64_t kImportedAttributesMask = 0xff'ffff;

struct EntryToImport {
  // With the mode 0, the entry is only removed. With an empty name, `create.parent` itself gets the tags.
  CreateOp create;
  // The inode that must have the name now, or 0 if the name must be unused. If it has the same data, it stays
  // and gets the new attributes.
  InodeId replaces;
  // Whether the mode and the owner come from the bucket. Otherwise they are only defaults: a new inode
  // inherits from its directory, and a replacement from the file that it replaces.
  bool exact = false;
  Timestamp mtime;
  uint32_t import_name = 0;  // See Inode.
  uint64_t import_version = 0;
  uint64_t size = 0;         // Of a regular file, in bytes.
  std::string_view foreign;  // Its encoded ForeignObject.
  // For a file with more than kMaxImportedExtents: an unnamed file in the same directory. Each call extends
  // it, and the call that completes it gives it the name.
  InodeId unnamed;
  Deletion trash;
};

// Returns whether an import has created the inode, and its data version is still the initial one.
bool IsUnwrittenImport(const Inode& inode);
// Returns whether a later import may replace or remove the inode, which it found under the name whose hash is
// `import_name`. Changes of the attributes do not count.
bool IsUntouchedImport(const Inode& inode, uint32_t import_name);

// Returns the new inode, or the removed one if there is none. Returns 0, and leaves the name unchanged, if
// `replaces` does not match, is not an untouched import, or if a protection flag forbids the change.
// Fails like Create.
Result<InodeId> ImportEntry(Txn& txn, const EntryToImport& entry);

}  // namespace curvefs::meta
