// Source: Amazon S3 API Reference.
#include "store/s3/protocol.h"

#include "store/s3/encoding.h"

namespace curvefs::object::s3 {
namespace {

class S3Api final : public Protocol {
 public:
  Features features() const override {
    return {.head = true,
            .batch_deletes = true,
            .suffix_ranges = true,
            .redirects = true,
            .upload_requirements = true};
  }

  SignableRequest Encode(const Operation& op) const override {
    SignableRequest request{.method = "GET"};
    switch (op.kind) {
      case Kind::kPut:
        request = {.method = "PUT", .headers = UploadHeaders(op)};
        break;
      case Kind::kGet:
        if (!op.range.empty()) request.headers = {{"Range", op.range}};
        break;
      case Kind::kHead:
        request.method = "HEAD";
        break;
      case Kind::kDelete:
        request.method = "DELETE";
        break;
      case Kind::kDeleteMany:
        request = {.method = "POST",
                   .query = {{"delete", ""}},
                   .headers = {{"Content-MD5", Md5Base64(*op.body)}, {"Content-Type", "application/xml"}}};
        break;
      case Kind::kList:
        request.query = ListQuery(op);
        break;
    }
    request.payload_hash = op.body == nullptr || TotalSize(*op.body) == 0 ? Sha256Hex(std::string_view())
                           : op.sign_payload                              ? Sha256Hex(*op.body)
                                                                          : std::string(kUnsignedPayload);
    return request;
  }

  void Authorize(const Operation&, const Credentials& credentials, Timestamp now, std::string_view region,
                 SignableRequest* request) const override {
    Fields& headers = request->headers;
    headers.emplace_back("x-amz-content-sha256", request->payload_hash);
    headers.emplace_back("x-amz-date", AmzTime(now));
    if (!credentials.session_token.empty())
      headers.emplace_back("x-amz-security-token", credentials.session_token);
    headers.emplace_back("Authorization", Authorization(*request, credentials, now, region));
  }

  Result<ListPage> ParseListing(const Operation& op, std::string_view text) const override {
    ASSIGN_OR_RETURN(ListPage page, ParseListPage(text));
    if (op.legacy_listing) page.next.clear();
    return page;
  }

  ErrorDocument ReadError(const Exchange& e) const override {
    ErrorDocument error = ParseError(e.text);
    // Garage uses AccessDenied for all authentication errors.
    if (error.code == "AccessDenied" && error.message.contains("Invalid signature"))
      error.code = "SignatureDoesNotMatch";
    if (error.code == "AccessDenied" && error.message.contains("No such key"))
      error.code = "InvalidAccessKeyId";
    if (error.request_id.empty()) error.request_id = e.Header("x-amz-request-id");
    if (error.region.empty()) error.region = e.Header("x-amz-bucket-region");
    return error;
  }

  // S3 replies to a PUT with an ETag and no body. Some compatible stores omit the former or add the latter.
  bool IsProxyPage(const Exchange& e) const override {
    return e.method == "PUT" && !e.text.empty() && e.Header("etag").empty();
  }

 private:
  static Fields UploadHeaders(const Operation& op) {
    Fields headers = ObjectHeaders(op.settings, op.requirements);
    // MD5 takes longer than the rest of an upload's CPU work, so it is sent only to buckets that require it.
    if (op.requirements.content_md5) {
      headers.emplace_back("Content-MD5", Md5Base64(*op.body));
    } else if (!op.sign_payload) {
      headers.emplace_back("x-amz-checksum-crc32c", Crc32cBase64(*op.body));
    }
    if (op.if_absent) headers.emplace_back("If-None-Match", "*");
    if (!op.if_version.empty()) headers.emplace_back("If-Match", op.if_version);
    return headers;
  }

  static Fields ListQuery(const Operation& op) {
    Fields query{{"prefix", op.prefix}};
    if (!op.legacy_listing) query.insert(query.end(), {{"list-type", "2"}, {"encoding-type", "url"}});
    if (!op.page_token.empty()) {
      query.emplace_back("continuation-token", op.page_token);
    } else if (!op.after.empty()) {
      query.emplace_back(op.legacy_listing ? "marker" : "start-after", op.after);
    }
    return query;
  }
};

}  // namespace

const Protocol& S3Protocol() {
  static const Protocol* const protocol = new S3Api;  // Requests can outlast the static destructors.
  return *protocol;
}

const Protocol& ProtocolOf(Provider provider) {
  return provider == Provider::kGcs     ? GcsProtocol()
         : provider == Provider::kAzure ? AzureProtocol()
                                        : S3Protocol();
}

}  // namespace curvefs::object::s3
