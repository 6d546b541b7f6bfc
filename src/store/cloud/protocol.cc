// Source: Amazon S3 API Reference.
#include "store/cloud/protocol.h"

#include "store/cloud/encoding.h"

namespace curvefs::store::cloud {
namespace {

class S3Api final : public Protocol {
 public:
  Features features() const override {
    return {.batch_deletes = true,
            .suffix_ranges = true,
            .redirects = true,
            .upload_requirements = true,
            .version_ids = true,
            .upload_sessions = true,
            .parallel_parts = true};
  }

  BufferList EncodeBody(const Operation& op) const override {
    if (op.step.type != UploadStep::kCommit) return {};
    return {BufferSlice::CopyOf(CompleteUploadRequest(op.step.part_versions))};
  }

  SignableRequest Encode(const Operation& op) const override {
    SignableRequest request{.method = "GET"};
    switch (op.kind) {
      case Kind::kPut:
        request = EncodeUpload(op);
        break;
      case Kind::kGet:
        if (!op.range.empty()) request.headers = {{"Range", op.range}};
        if (!op.version_id.empty()) request.query = {{"versionId", op.version_id}};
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
    if (!op.step.id.empty()) request.query.emplace_back("uploadId", op.step.id);
    if (op.step.type == UploadStep::kWhole || op.step.type == UploadStep::kCommit) {
      if (op.if_absent) request.headers.emplace_back("If-None-Match", "*");
      if (!op.if_version.empty()) request.headers.emplace_back("If-Match", EtagOfVersion(op.if_version));
    }
    request.payload_hash = op.body == nullptr || TotalSize(*op.body) == 0 ? Sha256Hex(std::string_view())
                           : op.sign_payload                              ? Sha256Hex(*op.body)
                                                                          : std::string(kUnsignedPayload);
    return request;
  }

  void Authorize(const Operation&, const Credentials& credentials, Timestamp now, std::string_view region,
                 SignableRequest* request) const override {
    if (credentials.access_key.empty()) return;  // The bucket is public.
    Fields& headers = request->headers;
    headers.emplace_back("x-amz-content-sha256", request->payload_hash);
    headers.emplace_back("x-amz-date", AmzTime(now));
    if (!credentials.session_token.empty())
      headers.emplace_back("x-amz-security-token", credentials.session_token);
    headers.emplace_back("Authorization", Authorization(*request, credentials, now, region));
  }

  Result<ListPage> ParseListing(const Operation& op, std::string_view text) const override {
    ASSIGN_OR_RETURN(ListPage page, ParseListPage(text, op.versions));
    if (op.legacy_listing) page.next = page.marker;
    return page;
  }

  std::string VersionOf(const Exchange& e) const override {
    return VersionOfEtag(e.method == "POST" ? XmlField(e.text, "ETag") : e.Header("etag"));
  }

  std::string MetadataOf(const Exchange& e, const std::string& name) const override {
    return e.Header("x-amz-meta-" + name);
  }

  // S3 sends the status before it has assembled the parts.
  void CorrectStatus(const Operation& op, Exchange* e) const override {
    if (op.step.type == UploadStep::kCommit && e->status == 200 && VersionOf(*e).empty())
      e->status = ReadError(*e).code == "PreconditionFailed" ? 412 : 500;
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
  static SignableRequest EncodeUpload(const Operation& op) {
    if (op.step.type == UploadStep::kCommit)
      return {.method = "POST", .headers = {{"Content-Type", "application/xml"}}};
    if (op.step.type == UploadStep::kPart) {
      return {.method = "PUT",
              .query = {{"partNumber", std::to_string(op.step.part + 1)}},
              .headers = {{"Content-MD5", Md5Base64(*op.body)}}};
    }
    Fields headers = ObjectHeaders(op.settings, op.requirements);
    if (op.properties != nullptr) {
      for (const auto& [name, value] : op.properties->metadata)
        headers.emplace_back("x-amz-meta-" + name, value);
      headers.emplace_back("x-amz-meta-md5chksum", op.properties->md5);  // rclone reads it.
    }
    if (op.step.type == UploadStep::kBegin)
      return {.method = "POST", .query = {{"uploads", ""}}, .headers = std::move(headers)};
    // MD5 takes longer than the rest of an upload's CPU work, so it is sent only to buckets that require it.
    if (op.requirements.content_md5) {
      headers.emplace_back("Content-MD5", Md5Base64(*op.body));
    } else if (!op.sign_payload || op.send_crc32c) {
      headers.emplace_back("x-amz-checksum-crc32c", Crc32cBase64(*op.body));
    }
    return {.method = "PUT", .headers = std::move(headers)};
  }

  static Fields ListQuery(const Operation& op) {
    Fields query{{"prefix", op.prefix}};
    if (op.versions) {
      query.insert(query.end(), {{"versions", ""}, {"encoding-type", "url"}});
      if (!op.after.empty()) query.emplace_back("key-marker", op.after);
      if (!op.version_id.empty()) query.emplace_back("version-id-marker", op.version_id);
      return query;
    }
    if (op.delimited) query.emplace_back("delimiter", "/");
    if (!op.legacy_listing) query.insert(query.end(), {{"list-type", "2"}, {"encoding-type", "url"}});
    if (!op.page_token.empty()) {
      query.emplace_back(op.legacy_listing ? "marker" : "continuation-token", op.page_token);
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

}  // namespace curvefs::store::cloud
