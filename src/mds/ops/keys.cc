// S3 credentials, which are stored encrypted in the file system's record and decrypted for its mounts.
#include <algorithm>
#include <utility>

#include "mds/ops/operations.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMaxKeyBytes = 16 << 10;  // Session tokens can have several KiB.

std::string OwnerOf(const proto::FsInfo& fs, bool read_only) {
  return (read_only ? "s3 read keys of " : "s3 keys of ") + fs.uuid();
}

// The credentials become part of HTTP headers, so control characters are rejected.
Status CheckKeys(const proto::S3Keys& keys) {
  const std::string all = keys.access_key() + keys.secret_key() + keys.session_token();
  if (keys.access_key().empty() || keys.secret_key().empty() || keys.ByteSizeLong() > kMaxKeyBytes ||
      std::ranges::any_of(all, [](unsigned char c) { return c < ' '; }))
    return {Code::kInvalid,
            "S3 credentials need an access key and a secret key, without control characters and at most 16 "
            "KiB in total"};
  return {};
}

Status NoMasterKey() {
  return {
      Code::kNotSupported,
      "the MDS leader cannot store or read secrets without --master-key-file; give every MDS the same key"};
}

}  // namespace

Result<proto::S3Keys> OpenS3Keys(const OpContext& context, const proto::FsInfo& fs, bool read_only) {
  const std::string& sealed = (read_only ? fs.s3_read_keys() : fs.s3_keys()).sealed();
  if (sealed.empty())
    return Fail(Code::kNotFound,
                fmt::format("no credentials are stored; add them with 'curvefs fs keys set {}{}'",
                            fs.fs_name(), read_only ? " --read-only" : ""));
  if (!context.master_key) return Fail(NoMasterKey());
  ASSIGN_OR_RETURN(const std::string plain, context.master_key->Open(OwnerOf(fs, read_only), sealed));
  proto::S3Keys keys;
  if (!keys.ParseFromString(plain))
    return Fail(Code::kCorrupt,
                "the stored S3 credentials are corrupt; replace them with 'curvefs fs keys set'");
  return keys;
}

Status SetS3Keys(StateTxn& txn, OpContext& context, const proto::SetS3KeysRequest& request,
                 proto::SetS3KeysResponse*) {
  ASSIGN_OR_RETURN(const proto::FsInfo* found, GetFsByName(txn.state(), request.fs_name()));
  if (!found->has_s3())
    return {Code::kInvalid, "file system '" + request.fs_name() + "' does not store its data in S3"};
  proto::FsInfo fs = *found;
  if (request.has_keys()) {
    RETURN_IF_ERROR(CheckKeys(request.keys()));
    if (!context.master_key) return NoMasterKey();
    proto::SealedS3Keys* keys = request.read_only() ? fs.mutable_s3_read_keys() : fs.mutable_s3_keys();
    ASSIGN_OR_RETURN(*keys->mutable_sealed(), context.master_key->Seal(OwnerOf(fs, request.read_only()),
                                                                       request.keys().SerializeAsString()));
    keys->set_version(context.random() | 1);
  } else if (request.read_only()) {
    fs.clear_s3_read_keys();
  } else {
    fs.clear_s3_keys();
  }
  txn.Put(std::move(fs));
  return {};
}

void FillS3Keys(const OpContext& context, const proto::FsInfo& fs, proto::MountFsResponse* response) {
  auto keys = OpenS3Keys(context, fs, response->read_only());
  if (!keys) return response->set_no_s3_keys_reason(keys.error().message());
  *response->mutable_s3_keys() = *std::move(keys);
}

}  // namespace curvefs::mds
