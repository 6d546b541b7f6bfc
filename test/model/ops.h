// The operations of the model test. They are plain values, so a program can be printed, shrunk and replayed.
#pragma once

#include <cstdint>
#include <random>
#include <string>
#include <vector>

namespace curvefs::test {

enum class Kind : uint8_t {
  kLookup,
  kCreate,
  kMkDir,
  kMkNod,
  kSymlink,
  kLink,
  kUnlink,
  kRmDir,
  kRename,
  kReadLink,
  kSetAttr,
  kTruncate,
  kSetXattr,
  kGetXattr,
  kListXattr,
  kRemoveXattr,
  kOpen,
  kTmpFile,
  kLinkSlot,
  kClose,
  kRead,
  kWrite,
  kSlotTruncate,
  kFallocate,
  kCopy,
  kSeek,
  kFsync,
  kSyncFs,
  kFsyncDir,
  kOpenDir,
  kReadDir,
  kCheckpoint,
  kCheckAll,
  kRemount,
  kCrash,
  kCount_
};

inline constexpr uint32_t kSlots = 6;     // The maximum number of open files.
inline constexpr uint32_t kDirSlots = 3;  // The maximum number of open directories.

// The meaning of each field depends on `kind`; see RandomOp.
struct Op {
  Kind kind = Kind::kLookup;
  std::string a, b;  // Paths relative to the root. `b` can also be a symlink target or an xattr name.
  uint32_t slot = 0, slot2 = 0;
  uint32_t mode = 0;  // Permission bits (with the type for kMkNod), a RenameKind, or a mode of the operation.
  int flags = 0;      // As for open(2).
  uint64_t at = 0, at2 = 0, n = 0;
  uint32_t uid = 0, gid = 0;
  uint64_t seed = 0;  // Determines the data that is written, or what survives a crash.
};

std::string Describe(const Op& op);

// Which disruptive operations RandomOp may return.
struct Mix {
  bool remounts = true;
  bool crashes = false;
};
Op RandomOp(std::mt19937_64* random, const Mix& mix);

// Returns `n` non-zero bytes that depend on `seed`.
std::string Fill(uint64_t seed, uint64_t n);

}  // namespace curvefs::test
