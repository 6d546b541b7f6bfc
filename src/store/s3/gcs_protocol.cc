// Source: Google Cloud Storage JSON API reference, "Objects" and "HTTP status and error codes for JSON".
#include <absl/strings/numbers.h>

#include "common/base/format.h"
#include "store/s3/encoding.h"
#include "store/s3/json_fields.h"
#include "store/s3/protocol.h"

namespace curvefs::object::s3 {
namespace {

class GcsApi final : public Protocol {
 public:
  Features features() const override { return {.suffix_ranges = true}; }

  SignableRequest Encode(const Operation& op) const override {
    SignableRequest request{.method = op.kind == Kind::kDelete ? "DELETE" : "GET"};
    if (op.kind == Kind::kPut) {
      request = {.method = "POST",
                 .query = {{"uploadType", "media"}, {"name", op.key}},
                 .headers = {{"Content-Type", "application/octet-stream"},
                             {"X-Goog-Hash", "crc32c=" + Crc32cBase64(*op.body)}}};
      if (op.if_absent) request.query.emplace_back("ifGenerationMatch", "0");
      if (!op.if_version.empty()) request.query.emplace_back("ifGenerationMatch", op.if_version);
    } else if (op.kind == Kind::kGet) {
      request.query = {{"alt", "media"}};
      if (!op.range.empty()) request.headers = {{"Range", op.range}};
    } else if (op.kind == Kind::kList) {
      request.query = {{"prefix", op.prefix}, {"fields", "kind,nextPageToken,items(name,size,timeCreated)"}};
      if (!op.after.empty()) request.query.emplace_back("startOffset", op.after);
      if (!op.page_token.empty()) request.query.emplace_back("pageToken", op.page_token);
    }
    return request;
  }

  Address Locate(const Operation& op, const Endpoint& endpoint, Style,
                 std::string_view bucket) const override {
    const std::string objects = fmt::format("/storage/v1/b/{}/o", bucket);
    if (op.kind == Kind::kPut) return {endpoint.authority, "/upload" + objects};
    if (op.kind == Kind::kList) return {endpoint.authority, objects};
    return {endpoint.authority, fmt::format("{}{}/{}", op.kind == Kind::kGet ? "/download" : "", objects,
                                            UriEncode(op.key, /*keep_slash=*/false))};
  }

  void Authorize(const Operation&, const Credentials& credentials, Timestamp, std::string_view,
                 SignableRequest* request) const override {
    if (!credentials.bearer_token.empty())
      request->headers.emplace_back("Authorization", "Bearer " + credentials.bearer_token);
  }

  Result<ListPage> ParseListing(const Operation&, std::string_view text) const override {
    const nlohmann::json reply = ParseJson(text);
    if (JsonText(reply, "kind") != "storage#objects")
      return Fail(Code::kCorrupt, "the reply is not a list of objects");
    ListPage page{.next = JsonText(reply, "nextPageToken")};
    page.truncated = !page.next.empty();
    for (const nlohmann::json& item : JsonField(reply, "items")) {
      ListedObject object{.key = JsonText(item, "name"),
                          .modified = ParseRfc3339(JsonText(item, "timeCreated"))};
      if (object.key.empty() || !absl::SimpleAtoi(JsonText(item, "size"), &object.bytes))
        return Fail(Code::kCorrupt, "the listing has an object without a name or a size");
      page.objects.push_back(std::move(object));
    }
    return page;
  }

  std::string VersionOf(const Exchange& e) const override { return e.Header("x-goog-generation"); }

  // A failed download has a line of text instead of a JSON document, so the status determines the code.
  ErrorDocument ReadError(const Exchange& e) const override {
    const nlohmann::json reply = ParseJson(e.text);
    const nlohmann::json& details = JsonField(reply, "error");
    ErrorDocument error{
        .message = details.is_object() ? JsonText(details, "message") : e.text.substr(0, e.text.find('\n')),
        .request_id = e.Header("x-guploader-uploadid")};
    if (e.status == 400 && error.message.contains("CRC32C")) error.code = "BadDigest";
    if (e.status == 401) error.code = "authError";
    if (e.status == 403) error.code = "forbidden";
    // The last form is that of fake-gcs-server.
    if (e.status == 404 && (details.is_object() || !error.request_id.empty() || e.text == "Not Found\n")) {
      const bool names_bucket = e.url.contains("/o?") || error.message.starts_with("The specified bucket");
      error.code = names_bucket ? "NoSuchBucket" : "NoSuchKey";
    }
    return error;
  }

  bool IsProxyPage(const Exchange& e) const override {
    return e.method == "POST" && JsonText(ParseJson(e.text), "generation").empty();
  }
};

}  // namespace

const Protocol& GcsProtocol() {
  static const Protocol* const protocol = new GcsApi;
  return *protocol;
}

}  // namespace curvefs::object::s3
