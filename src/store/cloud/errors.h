// Classifies failed requests to a bucket and turns them into error messages. Does no I/O.
#pragma once

#include <array>
#include <cstdint>
#include <string>
#include <string_view>

#include "common/base/clock.h"
#include "common/base/status.h"
#include "store/cloud/transport.h"

namespace curvefs::store::cloud {

// Describes an exchange that did not succeed.
struct Failure {
  Exchange::Outcome outcome = Exchange::Outcome::kReplied;
  int status = 0;           // The HTTP status, or 0 if there was no reply.
  std::string code;         // The error code, such as "SlowDown". S3 sends none for HEAD.
  std::string message;      // From the store or from libcurl.
  std::string region;       // The bucket's region, if the reply names it.
  std::string request_id;   // Identifies the request to the store's operator.
  Duration retry_after{0};  // From the Retry-After header.
};
class Protocol;
bool Succeeded(const Exchange& exchange, const Protocol& protocol);
Failure FailureOf(const Exchange& exchange, const Protocol& protocol);

// Returns true if the same request may succeed later.
bool MayRetry(const Failure& failure);
// The classes that the error counters use. kExpected covers a missing key, a failed precondition and an
// unsatisfiable range.
enum class ErrorClass : uint8_t { kExpected, kThrottled, kServer, kNetwork, kTimeOut, kDenied, kOther };
inline constexpr std::array<std::string_view, 7> kErrorClassNames = {
    "expected", "throttled", "server", "network", "timeout", "denied", "other"};
ErrorClass ClassOf(const Failure& failure);
// Returns true if the error code says that the credentials are wrong or expired.
bool BlamesCredentials(const Failure& failure);
// Whether the credentials may be the cause although the reply does not say so. A revoked session gets the
// same AccessDenied as a missing permission, and the reply to HEAD has no error code at all.
bool MayBeCredentials(const Failure& failure);
// Whether the store permanently rejects this form of the request, so that an equivalent request may succeed.
// False for transient errors, and for replies about the object, the bucket, the credentials or the region.
bool IsRequestRejected(const Failure& failure);

struct ErrorContext {
  std::string what;  // For example "PUT s3://bucket/key".
  std::string endpoint, bucket, region;
};
// Returns an error whose message names the cause and the remedy. Its code is:
//   kNotFound                 the key does not exist
//   kExists                   a precondition failed
//   kInvalid                  the range or the bucket name is invalid
//   kNotSupported             the store does not implement the request
//   kAccessDenied             wrong credentials, permissions, clock, region or certificate
//   kNoSpace, kQuotaExceeded  the store is full
//   kTooBig                   the object is too large for the store
//   kUnavailable              the store is unreachable or overloaded; a retry may succeed
//   kIo                       anything else
Status ToStatus(const Failure& failure, const ErrorContext& context);

}  // namespace curvefs::store::cloud
