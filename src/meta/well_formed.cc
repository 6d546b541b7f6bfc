#include "meta/well_formed.h"

#include "base/limits.h"
#include "meta/records.h"

namespace curvefs::meta {

bool IsWellFormed(const ParsedKey& key, std::string_view value) {
  if (value.size() > kMaxValue / 4) return false;  // none is as long; it has room to grow
  switch (key.kind) {
    case KeyKind::kInode: {
      const auto inode = DecodeInode(key.inode, value);
      return inode && inode->length <= kMaxFileSize && inode->symlink.size() <= kMaxSymlink;
    }
    case KeyKind::kDentry:
      return DecodeDentry(value).has_value();
    case KeyKind::kChunk:
      return DecodeChunk(key.inode, key.sequence, value).has_value();
    case KeyKind::kXattr:
      return value.size() <= kMaxXattrValue;
    case KeyKind::kOrphan:
      return value == "1";
    case KeyKind::kLink:
      return value.empty();
    case KeyKind::kQuota:
      return DecodeQuota(value).has_value();
    case KeyKind::kFree:
      return DecodeFreeObject(key.chunk, value).has_value();
    case KeyKind::kRefs:
      return DecodeRefs(value).has_value();
    case KeyKind::kShared:
      return DecodeShared(key.chunk, value).has_value();
    case KeyKind::kPartition:
      return DecodePartition(value).has_value();
    default:
      return false;
  }
}

Status CheckNoPlaintext(const FsContext& fs, const ChunkRecord& record) {
  if (!fs.encrypted || !record.is_inline()) return {};
  return {Code::kInvalid,
          "file system " + std::to_string(fs.fs.value) +
              " is encrypted and does not accept inline data; store it in an encrypted object"};
}

}  // namespace curvefs::meta
