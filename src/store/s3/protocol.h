// Protocol translates the operations of a Client into the HTTP interface of one provider, and interprets the
// replies. Retries, timeouts and the renewal of credentials are the same for all providers. See ADR 0067.
//
// A Protocol has no state and does no I/O, so it is thread-safe.
#pragma once

#include <string>
#include <string_view>

#include "common/base/buffer.h"
#include "store/s3/client_stats.h"
#include "store/s3/location.h"
#include "store/s3/signer.h"
#include "store/s3/upload_headers.h"
#include "store/s3/xml.h"

namespace curvefs::object::s3 {

struct Operation {
  Kind kind;
  std::string key;                   // Empty for kList and kDeleteMany.
  std::string range;                 // For kGet: the value of a Range header, or empty.
  const BufferList* body = nullptr;  // For kPut and kDeleteMany.

  // For kPut.
  bool if_absent = false;
  std::string if_version;  // Empty, or a result of Protocol::VersionOf that the object must still have.
  bool sign_payload = true;
  ObjectSettings settings;
  UploadRequirements requirements;

  // For kList. The reply may also have keys that are not greater than `after`.
  std::string prefix, after, page_token;
  bool legacy_listing = false;  // Use the form of the request that older servers accept.
};

class Protocol {
 public:
  struct Features {
    bool head = false;                 // kHead
    bool batch_deletes = false;        // kDeleteMany
    bool suffix_ranges = false;        // "bytes=-N"
    bool redirects = false;            // A request has no secret that another server could reuse.
    bool upload_requirements = false;  // See upload_headers.h.
  };

  virtual ~Protocol() = default;
  virtual Features features() const = 0;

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
  // Identifies the contents in a reply to kGet. Empty if the store does not.
  virtual std::string VersionOf(const Exchange& exchange) const { return exchange.Header("etag"); }
  // The code is empty if the reply has none, or does not come from the store. errors.cc interprets it.
  virtual ErrorDocument ReadError(const Exchange& exchange) const = 0;
  // Returns true for a 2xx reply to an upload that does not come from the store, such as a maintenance page.
  virtual bool IsProxyPage(const Exchange& exchange) const = 0;
};

const Protocol& S3Protocol();
const Protocol& GcsProtocol();
const Protocol& AzureProtocol();
const Protocol& ProtocolOf(Provider provider);

}  // namespace curvefs::object::s3
