// The optional headers of an upload, and how the client finds out which of them a bucket requires.
//
// A bucket can reject a plain PUT: Object Lock requires a digest, and a bucket policy can require a header
// for server-side encryption or object ownership. No S3 request reports these rules to an ordinary user, so
// the client repeats a rejected upload with more headers and remembers the combination that succeeded. The
// header names and values are those of PutObject in the Amazon S3 API reference. Nothing here does I/O.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "common/base/status.h"
#include "store/cloud/errors.h"

namespace curvefs::store::cloud {

// What the user has configured for new objects. An empty field leaves the choice to the bucket.
struct ObjectSettings {
  std::string encryption;     // x-amz-server-side-encryption: "AES256" or "aws:kms".
  std::string kms_key;        // The id, alias or ARN of the key. Only with "aws:kms".
  std::string storage_class;  // x-amz-storage-class

  // Parses the values of --s3-sse ("", "default", "s3", "kms" or "kms:KEY") and --s3-storage-class ("",
  // "default" or a class name). Returns kInvalid for other values, and for archive classes, whose objects
  // cannot be read without restoring them first.
  static Result<ObjectSettings> Parse(std::string_view sse, std::string_view storage_class);
};

// The headers that the client adds because the bucket rejected an upload without them.
struct UploadRequirements {
  bool content_md5 = false;  // Content-MD5, which also replaces x-amz-checksum-crc32c
  bool sse_s3 = false;       // x-amz-server-side-encryption: AES256
  bool owner_acl = false;    // x-amz-acl: bucket-owner-full-control

  friend bool operator==(const UploadRequirements&, const UploadRequirements&) = default;
};

// Returns the headers of a PutObject request, except for the digest of its body.
std::vector<std::pair<std::string, std::string>> ObjectHeaders(const ObjectSettings& settings,
                                                               const UploadRequirements& requirements);

// What protects the body of an upload.
enum class Payload {
  kSigned,    // The signature covers its SHA-256.
  kUnsigned,  // The signature covers only a checksum. It requires TLS, because the store may ignore that.
  // A large upload has both at first. A store that verifies the CRC-32C repeats it in its reply, and from
  // then on gets only that.
  kAuto,
};

// The sequence of attempts of one upload. It makes at most five. Not thread-safe.
class UploadNegotiation {
 public:
  // `known` is what the last successful upload needed. `sends_crc32c`: the upload has the header
  // x-amz-checksum-crc32c unless it has Content-MD5.
  UploadNegotiation(const ObjectSettings& settings, const UploadRequirements& known, bool sends_crc32c);

  const UploadRequirements& current() const { return current_; }
  // Changes current() after an attempt has failed. Returns false if no untried header can help.
  bool Advance(const Failure& failure);

 private:
  const bool sends_crc32c_;
  UploadRequirements current_;
  std::vector<UploadRequirements> untried_;  // Combinations of sse_s3 and owner_acl. The last is next.
};

}  // namespace curvefs::store::cloud
