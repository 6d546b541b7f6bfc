// Signs S3 requests with AWS Signature Version 4. Does no I/O.
//
// Source: "Authenticating Requests: Using the Authorization Header (AWS Signature Version 4)", Amazon S3 API
// Reference. Unlike other AWS services, S3 encodes the path only once and does not normalize it.
#pragma once

#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "common/base/clock.h"
#include "store/cloud/credentials.h"

namespace curvefs::store::cloud {

inline constexpr std::string_view kUnsignedPayload = "UNSIGNED-PAYLOAD";

using Fields = std::vector<std::pair<std::string, std::string>>;  // Names and values.

struct SignableRequest {
  std::string method;
  std::string path;          // As sent: percent-encoded, starting with '/'.
  Fields query;              // Not encoded, in any order.
  Fields headers;            // All headers to sign, including Host.
  std::string payload_hash;  // SHA-256 in hex, or kUnsignedPayload.
};

// Returns the encoded and sorted query string, such as "a=1&b=", which is both sent and signed.
std::string CanonicalQuery(const Fields& query);

// Returns the value of the Authorization header. The request's x-amz-date header must be AmzTime(time).
std::string Authorization(const SignableRequest& request, const Credentials& credentials, Timestamp time,
                          std::string_view region, std::string_view service = "s3");

}  // namespace curvefs::store::cloud
