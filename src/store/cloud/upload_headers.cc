#include "store/cloud/upload_headers.h"

#include <algorithm>

namespace curvefs::store::cloud {
namespace {

constexpr std::string_view kBucketDefault = "default";
constexpr std::string_view kKmsPrefix = "kms:";
constexpr size_t kMaxValueBytes = 2048;  // The length limit of a KMS key id.

// The values become HTTP headers.
bool IsHeaderWord(std::string_view text) {
  return !text.empty() && text.size() <= kMaxValueBytes &&
         std::ranges::all_of(text, [](char c) { return c > ' ' && c < 0x7f; });
}

}  // namespace

Result<ObjectSettings> ObjectSettings::Parse(std::string_view sse, std::string_view storage_class) {
  ObjectSettings settings;
  if (sse == "s3") {
    settings.encryption = "AES256";
  } else if (sse == "kms") {
    settings.encryption = "aws:kms";
  } else if (sse.starts_with(kKmsPrefix) && IsHeaderWord(sse.substr(kKmsPrefix.size()))) {
    settings.encryption = "aws:kms";
    settings.kms_key = sse.substr(kKmsPrefix.size());
  } else if (!sse.empty() && sse != kBucketDefault) {
    return Fail(Code::kInvalid, "--s3-sse '" + std::string(sse) +
                                    "' is not an encryption mode; use default, s3, kms or kms:KEY_ID");
  }
  if (storage_class.empty() || storage_class == kBucketDefault) return settings;
  const std::string option = "--s3-storage-class '" + std::string(storage_class) + "'";
  if (!IsHeaderWord(storage_class))
    return Fail(Code::kInvalid, option + " is not a storage class; use a name such as STANDARD_IA");
  if (storage_class == "GLACIER" || storage_class == "DEEP_ARCHIVE") {
    return Fail(Code::kInvalid, option +
                                    " is an archive class, whose objects cannot be read directly; use a "
                                    "class with immediate access, such as STANDARD_IA or GLACIER_IR");
  }
  settings.storage_class = storage_class;
  return settings;
}

std::vector<std::pair<std::string, std::string>> ObjectHeaders(const ObjectSettings& settings,
                                                               const UploadRequirements& requirements) {
  std::vector<std::pair<std::string, std::string>> headers;
  if (!settings.encryption.empty()) {
    headers.emplace_back("x-amz-server-side-encryption", settings.encryption);
  } else if (requirements.sse_s3) {
    headers.emplace_back("x-amz-server-side-encryption", "AES256");
  }
  if (!settings.kms_key.empty())
    headers.emplace_back("x-amz-server-side-encryption-aws-kms-key-id", settings.kms_key);
  if (!settings.storage_class.empty()) headers.emplace_back("x-amz-storage-class", settings.storage_class);
  if (requirements.owner_acl) headers.emplace_back("x-amz-acl", "bucket-owner-full-control");
  return headers;
}

UploadNegotiation::UploadNegotiation(const ObjectSettings& settings, const UploadRequirements& known,
                                     bool sends_crc32c)
    : sends_crc32c_(sends_crc32c), current_(known) {
  for (const bool sse_s3 : {true, false}) {
    for (const bool owner_acl : {true, false}) {
      if (sse_s3 && !settings.encryption.empty()) continue;  // Never replace the configured encryption.
      if (sse_s3 == known.sse_s3 && owner_acl == known.owner_acl) continue;
      untried_.push_back({.sse_s3 = sse_s3, .owner_acl = owner_acl});
    }
  }
}

bool UploadNegotiation::Advance(const Failure& failure) {
  if (!IsRequestRejected(failure)) return false;
  // Stores disagree on the error code for a missing or unsupported digest, so any bad request counts.
  const bool digest_may_help = failure.status == 400 || (failure.status == 501 && sends_crc32c_);
  if (digest_may_help && !current_.content_md5) {
    current_.content_md5 = true;
    return true;
  }
  // A store can also refuse a header that this negotiation has added. Another combination may still pass.
  const bool policy_may_help = failure.status == 403 || (failure.status == 400 && current_.owner_acl);
  if (!policy_may_help || untried_.empty()) return false;
  current_.sse_s3 = untried_.back().sse_s3;
  current_.owner_acl = untried_.back().owner_acl;
  untried_.pop_back();
  return true;
}

}  // namespace curvefs::store::cloud
