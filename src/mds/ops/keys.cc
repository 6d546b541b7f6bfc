// Keys to S3: sealed in the record of their file system, and opened for who mounts it.
#include <algorithm>
#include <utility>

#include "mds/ops/operations.h"

namespace curvefs::mds {
namespace {

constexpr size_t kMaxKeyBytes = 16 << 10;  // session tokens have thousands

std::string OwnerOf(const proto::FsInfo& fs, bool read_only) {
  return (read_only ? "s3 read keys of " : "s3 keys of ") + fs.uuid();
}

// They become part of the headers of requests.
Status CheckKeys(const proto::S3Keys& keys) {
  const std::string all = keys.access_key() + keys.secret_key() + keys.session_token();
  if (keys.access_key().empty() || keys.secret_key().empty() || keys.ByteSizeLong() > kMaxKeyBytes ||
      std::ranges::any_of(all, [](unsigned char c) { return c < ' '; }))
    return {Code::kInvalid,
            "keys to S3 are an access key and a secret key, without control characters, of 16 KiB at most"};
  return {};
}

Status NoMasterKey() {
  return {Code::kNotSupported,
          "the leading MDS has no --master-key-file, and so keeps no secrets; give all MDS the same"};
}

Result<proto::S3Keys> OpenKeys(const OpContext& v, const proto::FsInfo& fs, bool read_only) {
  const std::string& sealed = (read_only ? fs.s3_read_keys() : fs.s3_keys()).sealed();
  if (sealed.empty())
    return Fail(Code::kNotFound, "'curvefs fs keys set " + fs.fs_name() + (read_only ? " --read-only" : "") +
                                     "' would give it some");
  if (!v.master_key) return Fail(NoMasterKey());
  ASSIGN_OR_RETURN(const std::string plain, v.master_key->Open(OwnerOf(fs, read_only), sealed));
  proto::S3Keys keys;
  if (!keys.ParseFromString(plain)) return Fail(Code::kCorrupt, "what was sealed are no keys");
  return keys;
}

}  // namespace

Status SetS3Keys(StateTxn& draft, OpContext& v, const proto::SetS3KeysRequest& request,
                 proto::SetS3KeysResponse*) {
  ASSIGN_OR_RETURN(const proto::FsInfo* found, Named(draft.state(), request.fs_name()));
  if (!found->has_s3()) return {Code::kInvalid, "the data of '" + request.fs_name() + "' are not in S3"};
  proto::FsInfo fs = *found;
  if (request.has_keys()) {
    RETURN_IF_ERROR(CheckKeys(request.keys()));
    if (!v.master_key) return NoMasterKey();
    proto::SealedS3Keys* keys = request.read_only() ? fs.mutable_s3_read_keys() : fs.mutable_s3_keys();
    ASSIGN_OR_RETURN(*keys->mutable_sealed(), v.master_key->Seal(OwnerOf(fs, request.read_only()),
                                                                 request.keys().SerializeAsString()));
    keys->set_version(v.random() | 1);
  } else if (request.read_only()) {
    fs.clear_s3_read_keys();
  } else {
    fs.clear_s3_keys();
  }
  draft.Put(std::move(fs));
  return {};
}

void HandOutS3Keys(const OpContext& v, const proto::FsInfo& fs, proto::MountFsResponse* response) {
  auto keys = OpenKeys(v, fs, response->read_only());
  if (!keys) return response->set_why_no_s3_keys(keys.error().message());
  *response->mutable_s3_keys() = *std::move(keys);
}

}  // namespace curvefs::mds
