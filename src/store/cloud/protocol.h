// Protocol translates the operations of a Client into the HTTP interface of one provider, and interprets the
// replies. Retries, timeouts and the renewal of credentials are the same for all providers. See
// docs/design/data.md.
//
// A Protocol has no state and does no I/O, so it is thread-safe.
#pragma once

#include <string>
#include <string_view>

#include "common/base/buffer.h"
#include "store/cloud/client_stats.h"
#include "store/cloud/encoding.h"
#include "store/cloud/location.h"
#include "store/cloud/signer.h"
#include "store/cloud/upload_headers.h"
#include "store/cloud/xml.h"

namespace curvefs::store::cloud {

// The description of an object that is uploaded for other tools to read.
struct ObjectProperties {
  uint64_t bytes = 0;
  std::string md5;  // Of the whole object, in base64.
  Fields metadata;  // The names are lower-case letters and digits, and the values printable ASCII.
};

// One request of a multipart upload.
struct UploadStep {
  enum { kWhole, kBegin, kPart, kCommit } type = kWhole;
  std::string id;                              // After kBegin. With Kind::kDelete, this upload is aborted.
  size_t part = 0;                             // Counts from 0.
  uint64_t offset = 0;                         // Of the part.
  std::span<const std::string> part_versions;  // For kCommit.
};

struct Operation {
  Kind kind;
  std::string key;                   // Empty for kList and kDeleteMany.
  std::string range;                 // For kGet: the value of a Range header, or empty.
  const BufferList* body = nullptr;  // For kPut and kDeleteMany.

  // For kPut.
  bool if_absent = false;
  std::string if_version;  // Also for kGet and kDelete: empty, or the version that the object must have.
  bool sign_payload = true;
  bool send_crc32c = false;  // Also if the payload is signed.
  ObjectSettings settings;
  UploadRequirements requirements;
  const ObjectProperties* properties = nullptr;  // A multipart upload needs them.
  UploadStep step;

  // For kList. The reply may also have keys that are not greater than `after`.
  std::string prefix, after, page_token;
  bool legacy_listing = false;  // Use the form of the request that older servers accept.
  bool delimited = false;       // Combine the keys that have a '/' after the prefix.
  bool versions = false;        // Include earlier versions.

  // For kGet: selects an earlier version. A listing of versions continues after this version of `after`.
  std::string version_id;
};

class Protocol {
 public:
  struct Features {
    bool batch_deletes = false;        // kDeleteMany
    bool suffix_ranges = false;        // "bytes=-N"
    bool redirects = false;            // A request has no secret that another server could reuse.
    bool upload_requirements = false;  // See upload_headers.h.
    bool version_ids = false;          // Operation::versions and Operation::version_id.
    bool upload_sessions = false;      // A multipart upload has a kBegin step, and can be aborted.
    bool parallel_parts = false;       // It has a kCommit step. Otherwise the parts are sent in order.
  };

  virtual ~Protocol() = default;
  virtual Features features() const = 0;

  // Returns the body to send instead of Operation::body, or an empty list.
  virtual BufferList EncodeBody(const Operation& operation) const = 0;
  // Returns what all attempts have in common, which excludes the path. May hash the body.
  virtual SignableRequest Encode(const Operation& operation) const = 0;
  virtual Address Locate(const Operation& operation, const Endpoint& endpoint, Style style,
                         std::string_view bucket) const {
    return AddressOf(endpoint, style, bucket, operation.key);
  }
  // Adds the proof of identity to a request that has its path and its Host header.
  virtual void Authorize(const Operation& operation, const Credentials& credentials, Timestamp now,
                         std::string_view region, SignableRequest* request) const = 0;

  // Returns kCorrupt if `text` is not a reply to kList.
  virtual Result<ListPage> ParseListing(const Operation& operation, std::string_view text) const = 0;
  // Identifies the contents in a reply to kGet, kHead or kPut. Empty if the store does not.
  virtual std::string VersionOf(const Exchange& exchange) const {
    return VersionOfEtag(exchange.Header("etag"));
  }
  // These two read a reply to kHead.
  virtual std::string SizeOf(const Exchange& exchange) const { return exchange.Header("content-length"); }
  virtual std::string MetadataOf(const Exchange& exchange, const std::string& name) const = 0;
  // Reads a reply to UploadStep::kBegin.
  virtual std::string UploadIdOf(const Exchange& exchange) const {
    return XmlField(exchange.text, "UploadId");
  }
  // Corrects the status of a reply to an UploadStep where the provider does not use it to report the outcome.
  virtual void CorrectStatus(const Operation&, Exchange*) const {}
  // The code is empty if the reply has none, or does not come from the store. errors.cc interprets it.
  virtual ErrorDocument ReadError(const Exchange& exchange) const = 0;
  // Returns true for a 2xx reply to an upload that does not come from the store, such as a maintenance page.
  virtual bool IsProxyPage(const Exchange& exchange) const = 0;
};

const Protocol& S3Protocol();
const Protocol& GcsProtocol();
const Protocol& AzureProtocol();
const Protocol& ProtocolOf(Provider provider);

}  // namespace curvefs::store::cloud
