#include "meta/model/well_formed.h"

#include "common/base/format.h"
#include "common/base/limits.h"
#include "meta/model/ops/create.h"
#include "meta/model/records.h"
#include "meta/model/snapshots.h"
#include "meta/model/volume_space.h"

namespace curvefs::meta {

bool IsWellFormed(const Inode& inode) {
  const uint32_t mode = inode.mode;
  const bool special = S_ISCHR(mode) || S_ISBLK(mode) || S_ISFIFO(mode) || S_ISSOCK(mode);
  return (inode.is_file() || inode.is_dir() || inode.is_symlink() || special) &&
         inode.length <= kMaxFileSize && inode.symlink.size() <= kMaxSymlink;
}

bool IsWellFormed(const ParsedKey& key, std::string_view value) {
  if (value.size() > kMaxValue / 4) return false;  // Valid records are shorter. The margin lets them grow.
  switch (key.kind) {
    case KeyKind::kInode: {
      const auto inode = DecodeInode(key.inode, value);
      return inode && IsWellFormed(*inode);
    }
    case KeyKind::kDentry:
      return CheckName(key.name).ok() && DecodeDentry(value).has_value();
    case KeyKind::kChunk:
    case KeyKind::kLoan:
      return DecodeChunk(key.inode, key.sequence, value).has_value();
    case KeyKind::kXattr:
      return value.size() <= kMaxXattrValue && key.name.size() <= kMaxXattrName && !key.name.contains('\0');
    case KeyKind::kOrphan:
      return value == "1";
    case KeyKind::kTombstone:
      return CheckName(DecodeTombstone(key.inode, key.time, value).value_or(Tombstone()).name).ok();
    case KeyKind::kLink:
      return CheckName(key.name).ok() && value.empty();
    case KeyKind::kQuota:
      return DecodeQuota(value).has_value();
    case KeyKind::kSource:
    case KeyKind::kCatalog:
    case KeyKind::kDirectoryCatalog:
    case KeyKind::kVersion:
    case KeyKind::kPin:
    case KeyKind::kHold:
      return !value.empty();
    case KeyKind::kMarker:
      return DecodeMarker(key.snapshot, value).has_value();
    case KeyKind::kRetained:
    case KeyKind::kFree:
      return DecodeFreeObject(key.object_id, value).has_value();
    case KeyKind::kRefs:
      return DecodeRefs(value).has_value();
    case KeyKind::kShared:
      return DecodeShared(key.object_id, value).has_value();
    case KeyKind::kSpace:
      return DecodeSpaceGroup(key.space_group, value).has_value();
    case KeyKind::kVolume:
      return DecodeVolume(value).has_value();
    case KeyKind::kPartition:
      return DecodePartition(value).has_value();
    default:
      return false;
  }
}

Status CheckNoPlaintext(const FsContext& fs, const ChunkRecord& record) {
  if (!fs.encrypted || !record.is_inline()) return {};
  return {Code::kInvalid,
          fmt::format("file system {} is encrypted and does not accept inline data; store it in an encrypted "
                      "object",
                      fs.fs)};
}

}  // namespace curvefs::meta
