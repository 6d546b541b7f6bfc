// Source: Google Cloud Storage JSON API reference, "Objects" and "HTTP status and error codes for JSON".
#include <absl/strings/numbers.h>

#include "common/base/format.h"
#include "common/base/printable.h"
#include "store/cloud/encoding.h"
#include "store/cloud/json_fields.h"
#include "store/cloud/protocol.h"

namespace curvefs::store::cloud {
namespace {

class GcsApi final : public Protocol {
 public:
  Features features() const override { return {.suffix_ranges = true, .upload_sessions = true}; }

  BufferList EncodeBody(const Operation& op) const override {
    if (op.properties == nullptr || op.step.type == UploadStep::kPart) return {};
    nlohmann::json resource{{"name", op.key}, {"md5Hash", op.properties->md5}};
    for (const auto& [name, value] : op.properties->metadata) resource["metadata"][name] = value;
    const std::string text = resource.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
    if (op.step.type == UploadStep::kBegin) return {BufferSlice::CopyOf(text)};
    BufferList body{BufferSlice::CopyOf(
        fmt::format("--{0}\r\nContent-Type: application/json; charset=UTF-8\r\n\r\n{1}\r\n"
                    "--{0}\r\nContent-Type: application/octet-stream\r\n\r\n",
                    BoundaryOf(op), text))};
    body.insert(body.end(), op.body->begin(), op.body->end());
    body.push_back(BufferSlice::CopyOf(fmt::format("\r\n--{}--\r\n", BoundaryOf(op))));
    return body;
  }

  SignableRequest Encode(const Operation& op) const override {
    SignableRequest request{.method = op.kind == Kind::kDelete ? "DELETE" : "GET"};
    if (!op.step.id.empty()) {
      request.query = {{"uploadType", "resumable"}, {"name", op.key}, {"upload_id", op.step.id}};
      if (op.kind == Kind::kDelete) return request;
      request.method = "PUT";
      request.headers = {{"Content-Range", fmt::format("bytes {}-{}/{}", op.step.offset, LastByteOf(op),
                                                       op.properties->bytes)}};
    } else if (op.kind == Kind::kPut || op.kind == Kind::kDelete) {
      if (op.kind == Kind::kPut) request = EncodeUpload(op);
      if (op.if_absent) request.query.emplace_back("ifGenerationMatch", "0");
      if (!op.if_version.empty()) request.query.emplace_back("ifGenerationMatch", op.if_version);
    } else if (op.kind == Kind::kGet) {
      request.query = {{"alt", "media"}};
      if (!op.range.empty()) request.headers = {{"Range", op.range}};
      if (!op.if_version.empty()) {
        request.query.emplace_back("generation", op.if_version);
        // Without it, the store decompresses an object that has this encoding, and ignores the range.
        request.headers.emplace_back("Accept-Encoding", "gzip");
      }
    } else if (op.kind == Kind::kList) {
      request.query = {{"prefix", op.prefix},
                       {"fields", "kind,nextPageToken,prefixes,items(name,size,timeCreated,generation)"}};
      if (op.delimited) request.query.emplace_back("delimiter", "/");
      if (!op.after.empty()) request.query.emplace_back("startOffset", op.after);
      if (!op.page_token.empty()) request.query.emplace_back("pageToken", op.page_token);
    }
    return request;
  }

  Address Locate(const Operation& op, const Endpoint& endpoint, Style,
                 std::string_view bucket) const override {
    const std::string objects = fmt::format("/storage/v1/b/{}/o", bucket);
    if (op.kind == Kind::kPut || !op.step.id.empty()) return {endpoint.authority, "/upload" + objects};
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
                          .modified = ParseRfc3339(JsonText(item, "timeCreated")),
                          .version = JsonText(item, "generation")};
      if (object.key.empty() || !absl::SimpleAtoi(JsonText(item, "size"), &object.bytes))
        return Fail(Code::kCorrupt, "the listing has an object without a name or a size");
      page.objects.push_back(std::move(object));
    }
    for (const nlohmann::json& prefix : JsonField(reply, "prefixes")) {
      if (prefix.is_string()) page.objects.push_back({.key = prefix.get<std::string>(), .is_prefix = true});
    }
    return page;
  }

  std::string VersionOf(const Exchange& e) const override {
    return e.url.contains("?alt=media") ? e.Header("x-goog-generation")
                                        : JsonText(ParseJson(e.text), "generation");
  }

  std::string SizeOf(const Exchange& e) const override { return JsonText(ParseJson(e.text), "size"); }

  std::string MetadataOf(const Exchange& e, const std::string& name) const override {
    return JsonText(JsonField(ParseJson(e.text), "metadata"), name);
  }

  std::string UploadIdOf(const Exchange& e) const override {
    constexpr std::string_view kName = "upload_id=";
    const std::string url = e.Header("location");
    if (!url.contains(kName)) return {};
    const size_t begin = url.find(kName) + kName.size();
    return UriDecode(url.substr(begin, url.find('&', begin) - begin));
  }

  // The reply to a part says how much the store has persisted. It ignores those bytes in a retry.
  void CorrectStatus(const Operation& op, Exchange* e) const override {
    if (op.step.type == UploadStep::kPart && e->status == 308)
      e->status = e->Header("range") == fmt::format("bytes=0-{}", LastByteOf(op)) ? 200 : 503;
  }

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
    return e.method == "POST" && VersionOf(e).empty() && UploadIdOf(e).empty();
  }

 private:
  // The data cannot contain a hash of its own hash.
  static std::string BoundaryOf(const Operation& op) { return Sha256Hex(op.properties->md5); }
  static uint64_t LastByteOf(const Operation& op) { return op.step.offset + TotalSize(*op.body) - 1; }

  static SignableRequest EncodeUpload(const Operation& op) {
    const auto request = [&](const char* type, Fields headers) {
      return SignableRequest{
          .method = "POST", .query = {{"uploadType", type}, {"name", op.key}}, .headers = std::move(headers)};
    };
    if (op.step.type == UploadStep::kBegin)
      return request("resumable", {{"Content-Type", "application/json; charset=UTF-8"}});
    if (op.properties != nullptr)
      return request("multipart", {{"Content-Type", "multipart/related; boundary=" + BoundaryOf(op)}});
    return request("media", {{"Content-Type", "application/octet-stream"},
                             {"X-Goog-Hash", "crc32c=" + Crc32cBase64(*op.body)}});
  }
};

}  // namespace

const Protocol& GcsProtocol() {
  static const Protocol* const protocol = new GcsApi;
  return *protocol;
}

}  // namespace curvefs::store::cloud
