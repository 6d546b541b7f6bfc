#include "store/cloud/errors.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <string_view>

#include "common/base/format.h"
#include "store/cloud/protocol.h"

namespace curvefs::store::cloud {
namespace {

constexpr size_t kMaxMessage = 300;
constexpr int kMaxRetryAfter = 60;  // Seconds.

struct Known {
  std::string_view code;
  Code means;
  std::string_view remedy;
};
// The S3 error codes that have a specific Code or remedy. See "Error responses" in the Amazon S3 API
// Reference.
constexpr auto kKnown = std::to_array<Known>({
    {"NoSuchBucket", Code::kIo, "create the bucket first, or correct its name in the URL"},
    {"InvalidBucketName", Code::kInvalid, "correct the bucket's name in the URL"},
    {"InvalidAccessKeyId", Code::kAccessDenied,
     "the store does not recognize the access key. Check AWS_ACCESS_KEY_ID or ~/.aws/credentials, and that "
     "--s3-endpoint is the store that issued the key"},
    {"SignatureDoesNotMatch", Code::kAccessDenied,
     "the secret key does not match the access key. Check AWS_SECRET_ACCESS_KEY or ~/.aws/credentials"},
    {"RequestTimeTooSkewed", Code::kAccessDenied,
     "this machine's clock differs from the store's by more than 15 minutes. Synchronize the clock with NTP"},
    {"ExpiredToken", Code::kAccessDenied,
     "the session token has expired. Renew the credentials; a running mount reloads the credentials file"},
    {"TokenRefreshRequired", Code::kAccessDenied, "renew the session token"},
    {"InvalidToken", Code::kAccessDenied,
     "the session token does not match the access key. Check AWS_SESSION_TOKEN or ~/.aws/credentials"},
    {"AccessDenied", Code::kAccessDenied,
     "check that the credentials are still valid and have the permissions s3:GetObject, s3:PutObject, "
     "s3:DeleteObject and s3:ListBucket. If the bucket policy requires KMS encryption or a storage class, "
     "set --s3-sse or --s3-storage-class. Requester Pays buckets are not supported"},
    {"InvalidStorageClass", Code::kIo, "the store does not offer this class; change --s3-storage-class"},
    {"InvalidObjectState", Code::kIo,
     "the object has been archived; restore it, and exclude this prefix from the bucket's lifecycle rules"},
    {"AllAccessDisabled", Code::kAccessDenied, "the bucket's owner has disabled access to it"},
    {"AccountProblem", Code::kAccessDenied, "contact the store's operator about the account"},
    {"QuotaExceeded", Code::kQuotaExceeded, "delete files, or raise the quota of the bucket or user"},
    {"XMinioStorageFull", Code::kNoSpace, "delete files, or add space to the store"},
    {"EntityTooLarge", Code::kTooBig, "raise the object size limit of the store or its proxy"},
    {"NotImplemented", Code::kNotSupported, "the store does not support this request"},
    {"MethodNotAllowed", Code::kNotSupported,
     "check that --s3-endpoint is an S3 server and that --s3-style is correct"},
    {"InvalidRange", Code::kInvalid, ""},
    {"PreconditionFailed", Code::kExists, ""},
    {"NoSuchKey", Code::kNotFound, ""},
    // Google Cloud Storage.
    {"authError", Code::kAccessDenied,
     "the store does not accept the access token. Check the credentials, and that STORAGE_EMULATOR_HOST is "
     "not set"},
    {"forbidden", Code::kAccessDenied,
     "check that the account has the role Storage Object User, and that the access scopes of the machine "
     "allow writes"},
    // Azure Blob Storage.
    {"BlobNotFound", Code::kNotFound, ""},
    {"BlobAlreadyExists", Code::kExists, ""},
    {"ConditionNotMet", Code::kExists, ""},
    {"ContainerNotFound", Code::kIo, "create the container first, or correct its name in the URL"},
    {"BlobArchived", Code::kIo, "rehydrate the blob, and exclude this prefix from the lifecycle rules"},
    {"AuthenticationFailed", Code::kAccessDenied,
     "check the account key or SAS token, and this machine's clock"},
    {"InvalidAuthenticationInfo", Code::kAccessDenied,
     "check that the identity belongs to the account's tenant"},
    {"AuthorizationFailure", Code::kAccessDenied, "check the credentials and the account's network rules"},
    {"AuthorizationPermissionMismatch", Code::kAccessDenied,
     "an identity needs the role Storage Blob Data Contributor, and a SAS token the permissions rwdl"},
});

constexpr std::string_view kThrottlingCodes[] = {
    "SlowDown",        "Throttling",           "ThrottlingException", "RequestThrottled",
    "TooManyRequests", "RequestLimitExceeded", "ServerBusy"};
// The last three mean that the body was damaged in transit.
constexpr std::string_view kTransientCodes[] = {
    "InternalError",    "ServiceUnavailable",         "RequestTimeout",
    "OperationAborted", "ConditionalRequestConflict", "BadDigest",
    "Md5Mismatch",      "XAmzContentSHA256Mismatch"};

const Known* Find(std::string_view code) {
  auto found = std::ranges::find(kKnown, code, &Known::code);
  return found == kKnown.end() ? nullptr : &*found;
}

// Extracts the region from a message that ends in "expecting 'eu-west-1'".
std::string ExpectedRegion(std::string_view message) {
  constexpr std::string_view kMark = "expecting '";
  const size_t at = message.find(kMark);
  if (at == message.npos) return {};
  message.remove_prefix(at + kMark.size());
  return std::string(message.substr(0, message.find('\'')));
}

bool WrongRegion(const Failure& f, const ErrorContext& c) {
  if (f.code == "AuthorizationHeaderMalformed" || f.code == "IllegalLocationConstraintException") return true;
  return f.status == 301 || (!f.region.empty() && f.region != c.region && f.status == 400);
}

Failure WithDocument(const Exchange& e, const ErrorDocument& document, Failure f) {
  f.status = e.status;
  f.code = document.code;
  f.message = document.message.substr(0, kMaxMessage);
  f.region = document.region;
  f.request_id = document.request_id;
  if (f.region.empty()) f.region = ExpectedRegion(document.message);
  if (const std::string after = e.Header("retry-after"); !after.empty()) {
    int seconds = 0;
    std::from_chars(after.data(), after.data() + after.size(), seconds);
    f.retry_after = std::chrono::seconds(std::clamp(seconds, 0, kMaxRetryAfter));
  }
  return f;
}

Status NetworkError(const Failure& f, const ErrorContext& c) {
  switch (f.outcome) {
    case Exchange::Outcome::kNoAddress:
      return {Code::kUnavailable,
              fmt::format("{}: cannot resolve the host name of {} ({}); check --s3-endpoint and DNS", c.what,
                          c.endpoint, f.message)};
    case Exchange::Outcome::kNoConnection:
      return {Code::kUnavailable,
              fmt::format("{}: cannot connect to {} ({}); check that the server is running, and the host, "
                          "port and scheme (http or https) of --s3-endpoint",
                          c.what, c.endpoint, f.message)};
    case Exchange::Outcome::kUntrusted:
      return {Code::kAccessDenied,
              fmt::format("{}: the TLS certificate of {} is not trusted ({}); pass the certificate of its CA "
                          "with --s3-ca FILE",
                          c.what, c.endpoint, f.message)};
    case Exchange::Outcome::kTimedOut:
      return {Code::kUnavailable, fmt::format("{}: no reply from {} ({}); check the network and the server",
                                              c.what, c.endpoint, f.message)};
    case Exchange::Outcome::kTooLong:
      return {Code::kIo, fmt::format("{}: the reply is longer than requested; check that {} is an S3 server, "
                                     "and that it and any proxy support range requests",
                                     c.what, c.endpoint)};
    default:
      return {Code::kUnavailable,
              fmt::format("{}: lost the connection to {} ({}); check the network and the server", c.what,
                          c.endpoint, f.message)};
  }
}

}  // namespace

bool Succeeded(const Exchange& e, const Protocol& protocol) {
  return e.outcome == Exchange::Outcome::kReplied && e.status / 100 == 2 && !protocol.IsProxyPage(e);
}

Failure FailureOf(const Exchange& e, const Protocol& protocol) {
  Failure f;
  f.outcome = e.outcome;
  if (e.outcome == Exchange::Outcome::kReplied) {
    f = WithDocument(e, protocol.ReadError(e), f);
    // A proxy that has lost its backend may reply "404 page not found", which must not be taken for a missing
    // key.
    const bool page = f.status / 100 == 2 && protocol.IsProxyPage(e);
    if (page || (f.status == 404 && f.code.empty() && !e.text.empty())) {
      f.message = fmt::format(
          "the actual status was {}, but the reply is not from an S3 server, so it "
          "probably came from a proxy",
          f.status);
      f.status = 502;
    }
    return f;
  }
  f.message = e.error.substr(0, kMaxMessage);
  return f;
}

bool MayRetry(const Failure& f) {
  if (f.outcome != Exchange::Outcome::kReplied)
    return f.outcome != Exchange::Outcome::kUntrusted && f.outcome != Exchange::Outcome::kTooLong;
  if (std::ranges::count(kThrottlingCodes, f.code) > 0 || std::ranges::count(kTransientCodes, f.code) > 0)
    return true;
  const bool permanent =
      f.status == 501 || f.status == 505 ||
      f.status == 507;  // Unsupported operation, unsupported HTTP version, and insufficient storage.
  return f.status == 408 || f.status == 429 || (f.status / 100 == 5 && !permanent);
}

ErrorClass ClassOf(const Failure& f) {
  if (f.outcome == Exchange::Outcome::kTimedOut) return ErrorClass::kTimeOut;
  if (f.outcome != Exchange::Outcome::kReplied) return ErrorClass::kNetwork;
  if (std::ranges::count(kThrottlingCodes, f.code) > 0) return ErrorClass::kThrottled;
  if (f.code == "BlobAlreadyExists") return ErrorClass::kExpected;
  switch (f.status) {
    case 404:
    case 412:
    case 416:
      return f.code == "NoSuchBucket" || f.code == "ContainerNotFound" ? ErrorClass::kOther
                                                                       : ErrorClass::kExpected;
    case 408:
      return ErrorClass::kTimeOut;
    case 429:
      return ErrorClass::kThrottled;
    case 401:
    case 403:
      return ErrorClass::kDenied;
    default:
      return f.status >= 500 || MayRetry(f) ? ErrorClass::kServer : ErrorClass::kOther;
  }
}

bool BlamesCredentials(const Failure& f) {
  constexpr std::array<std::string_view, 8> kBlaming = {"InvalidAccessKeyId",   "SignatureDoesNotMatch",
                                                        "ExpiredToken",         "InvalidToken",
                                                        "TokenRefreshRequired", "authError",
                                                        "AuthenticationFailed", "InvalidAuthenticationInfo"};
  return std::ranges::find(kBlaming, f.code) != kBlaming.end();
}

bool MayBeCredentials(const Failure& f) {
  if (BlamesCredentials(f)) return true;
  if (f.code.empty()) return f.status == 400 || f.status == 401 || f.status == 403;
  return f.status == 401 || f.code == "AccessDenied" || f.code == "forbidden" ||
         f.code == "AuthorizationFailure" || f.code == "AuthorizationPermissionMismatch";
}

bool IsRequestRejected(const Failure& f) {
  if (MayRetry(f) || BlamesCredentials(f) || f.code == "AuthorizationHeaderMalformed") return false;
  const Known* known = Find(f.code);
  if (known != nullptr && known->means != Code::kNotSupported && f.code != "AccessDenied") return false;
  return f.status == 400 || f.status == 403 || f.status == 405 || f.status == 501;
}

Status ToStatus(const Failure& f, const ErrorContext& c) {
  if (f.outcome != Exchange::Outcome::kReplied) return NetworkError(f, c);
  std::string text = c.what + ": ";
  text += f.code.empty() ? fmt::format("HTTP status {}", f.status) : f.code;
  if (!f.message.empty()) text += fmt::format(" ({})", f.message);
  if (!f.request_id.empty()) text += ", request id " + f.request_id;
  if (WrongRegion(f, c)) {
    if (f.region.empty() || f.region == c.region) {
      return {Code::kAccessDenied,
              fmt::format("{}; the bucket {} is not in the region '{}'. Set --s3-region to the bucket's "
                          "region, and use that region's endpoint",
                          text, c.bucket, c.region)};
    }
    return {Code::kAccessDenied,
            fmt::format("{0}; the bucket {1} is not in the region '{2}' but in '{3}'. Pass --s3-region {3}, "
                        "and use that region's endpoint",
                        text, c.bucket, c.region, f.region)};
  }
  if (f.status / 100 == 3) {
    return {Code::kIo, text +
                           "; the redirect was not followed because it loops, leaves HTTPS or has no valid "
                           "Location header. Set --s3-endpoint to the bucket's own endpoint"};
  }
  if (f.code.starts_with("KMS.") || f.message.contains("KMS")) {
    const Code code = MayRetry(f) ? Code::kUnavailable : Code::kAccessDenied;
    return {code, text +
                      "; server-side encryption failed. Check --s3-sse, and that the credentials may use the "
                      "key (kms:GenerateDataKey and kms:Decrypt)"};
  }
  if (const Known* known = Find(f.code)) {
    return {known->means, known->remedy.empty() ? text : text + "; " + std::string(known->remedy)};
  }
  if (f.code.empty()) {  // A reply to HEAD, or from a server that is not S3.
    if (f.status == 404) return {Code::kNotFound, text};
    if (f.status == 403) return ToStatus({.status = 403, .code = "AccessDenied"}, c);
    if (f.status == 412) return {Code::kExists, text};
    if (f.status == 416) return {Code::kInvalid, text};
    if (f.status == 501 || f.status == 405) return {Code::kNotSupported, text};
  }
  if (MayRetry(f)) {
    return {Code::kUnavailable,
            text + "; the store is overloaded or failing. If this persists, contact its operator"};
  }
  return {Code::kIo, text};
}

}  // namespace curvefs::store::cloud
