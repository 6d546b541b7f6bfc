// Source: Azure Storage REST API reference, "Blob service" and "Authorize with Shared Key".
#include <absl/strings/ascii.h>
#include <absl/strings/str_split.h>

#include <map>
#include <pugixml.hpp>

#include "common/base/format.h"
#include "common/base/gcm.h"
#include "common/base/printable.h"
#include "store/cloud/encoding.h"
#include "store/cloud/protocol.h"

namespace curvefs::store::cloud {
namespace {

std::map<std::string, std::string> WithLowerCaseNames(const Fields& fields) {
  std::map<std::string, std::string> sorted;
  for (const auto& [name, value] : fields) sorted[absl::AsciiStrToLower(name)] = value;
  return sorted;
}

std::string SharedKeyAuthorization(const SignableRequest& request, size_t body_bytes,
                                   const Credentials& account) {
  auto headers = WithLowerCaseNames(request.headers);
  if (body_bytes > 0) headers["content-length"] = std::to_string(body_bytes);
  std::string text = request.method + "\n";
  for (const char* name :
       {"content-encoding", "content-language", "content-length", "content-md5", "content-type", "date",
        "if-modified-since", "if-match", "if-none-match", "if-unmodified-since", "range"})
    text += headers[name] + "\n";
  for (const auto& [name, value] : headers) {
    if (name.starts_with("x-ms-")) text += name + ":" + value + "\n";
  }
  text += "/" + account.access_key + request.path;
  for (const auto& [name, value] : WithLowerCaseNames(request.query)) text += "\n" + name + ":" + value;
  const std::string key = Base64Decode(account.secret_key).value_or("");
  return fmt::format("SharedKey {}:{}", account.access_key, Base64Encode(HmacSha256(key, text).view()));
}

class AzureApi final : public Protocol {
 public:
  Features features() const override { return {.parallel_parts = true}; }

  BufferList EncodeBody(const Operation& op) const override {
    if (op.step.type != UploadStep::kCommit) return {};
    std::string list = R"(<?xml version="1.0" encoding="utf-8"?><BlockList>)";
    for (size_t i = 0; i < op.step.part_versions.size(); ++i)
      list += "<Latest>" + BlockIdOf(op, i) + "</Latest>";
    return {BufferSlice::CopyOf(list + "</BlockList>")};
  }

  SignableRequest Encode(const Operation& op) const override {
    SignableRequest request{.method = op.kind == Kind::kHead     ? "HEAD"
                                      : op.kind == Kind::kDelete ? "DELETE"
                                                                 : "GET"};
    const char* version = "2021-08-06";
    if (op.kind == Kind::kPut) {
      request = EncodeUpload(op);
    } else if (op.kind == Kind::kList) {
      // With the default of 5,000 entries, a reply could exceed kMaxReplyText.
      request.query = {{"restype", "container"}, {"comp", "list"}, {"maxresults", "1000"}};
      if (!op.prefix.empty()) request.query.emplace_back("prefix", op.prefix);
      if (op.delimited) request.query.emplace_back("delimiter", "/");
      if (!op.page_token.empty()) request.query.emplace_back("marker", op.page_token);
      if (!op.after.empty() && !op.legacy_listing) {
        version = "2026-02-06";
        if (op.page_token.empty())
          request.query.emplace_back("startFrom", op.after.substr(0, op.after.find_last_not_of('/') + 1));
      }
    }
    if (op.step.type != UploadStep::kPart) {
      if (op.if_absent) request.headers.emplace_back("If-None-Match", "*");
      if (!op.if_version.empty()) request.headers.emplace_back("If-Match", EtagOfVersion(op.if_version));
    }
    if (!op.range.empty()) request.headers.emplace_back("x-ms-range", op.range);
    request.headers.emplace_back("x-ms-version", version);
    return request;
  }

  void Authorize(const Operation& op, const Credentials& credentials, Timestamp now, std::string_view,
                 SignableRequest* request) const override {
    request->headers.emplace_back("x-ms-date", HttpDate(now));
    if (!credentials.bearer_token.empty()) {
      request->headers.emplace_back("Authorization", "Bearer " + credentials.bearer_token);
    } else if (credentials.sas_token.empty() && !credentials.access_key.empty()) {
      request->headers.emplace_back(
          "Authorization",
          SharedKeyAuthorization(*request, op.body != nullptr ? TotalSize(*op.body) : 0, credentials));
    }
    for (const auto parameter : absl::StrSplit(credentials.sas_token, '&', absl::SkipEmpty())) {
      const std::pair<std::string, std::string> parts = absl::StrSplit(parameter, absl::MaxSplits('=', 1));
      request->query.emplace_back(parts.first, UriDecode(parts.second));
    }
  }

  Result<ListPage> ParseListing(const Operation&, std::string_view text) const override {
    pugi::xml_document document;
    const bool parsed =
        document.load_buffer(text.data(), text.size(), pugi::parse_default | pugi::parse_ws_pcdata_single);
    const pugi::xml_node root = document.child("EnumerationResults");
    if (!parsed || !root) return Fail(Code::kCorrupt, "the reply is not a list of blobs");
    ListPage page{.next = root.child_value("NextMarker")};
    page.truncated = !page.next.empty();
    for (const pugi::xml_node blob : root.child("Blobs").children()) {
      const pugi::xml_node name = blob.child("Name"), properties = blob.child("Properties");
      const bool is_prefix = std::string_view(blob.name()) == "BlobPrefix";
      // An account with a hierarchical namespace also lists the parents of its blobs.
      if (!name || (!is_prefix && std::string_view(properties.child_value("ResourceType")) == "directory"))
        continue;
      page.objects.push_back(
          {.key = name.attribute("Encoded").as_bool() ? UriDecode(name.child_value()) : name.child_value(),
           .bytes = properties.child("Content-Length").text().as_ullong(),
           .modified = ParseHttpDate(properties.child_value("Last-Modified")),
           .version = VersionOfEtag(properties.child_value("Etag")),
           .archived = std::string_view(properties.child_value("AccessTier")) == "Archive",
           .is_prefix = is_prefix});
    }
    return page;
  }

  std::string MetadataOf(const Exchange& e, const std::string& name) const override {
    return e.Header("x-ms-meta-" + name);
  }

  ErrorDocument ReadError(const Exchange& e) const override {
    ErrorDocument error = ParseError(e.text);
    if (error.code.empty()) error.code = e.Header("x-ms-error-code");
    error.message = error.message.substr(0, error.message.find('\n'));  // The other lines repeat the headers.
    error.request_id = e.Header("x-ms-request-id");
    return error;
  }

  bool IsProxyPage(const Exchange& e) const override { return e.method == "PUT" && e.status != 201; }

 private:
  // All ids of a blob must have the same length. The hash keeps concurrent uploads of other data apart.
  static std::string BlockIdOf(const Operation& op, size_t part) {
    return Base64Encode(fmt::format("{}{:06}", op.properties->md5, part));
  }

  static SignableRequest EncodeUpload(const Operation& op) {
    SignableRequest request{.method = "PUT"};
    if (op.sign_payload) request.headers.emplace_back("Content-MD5", Md5Base64(*op.body));
    if (op.step.type == UploadStep::kPart) {
      request.query = {{"comp", "block"}, {"blockid", BlockIdOf(op, op.step.part)}};
      return request;
    }
    if (op.step.type == UploadStep::kCommit) {
      request.query = {{"comp", "blocklist"}};
      request.headers.emplace_back("x-ms-blob-content-md5", op.properties->md5);
    } else {
      request.headers.emplace_back("x-ms-blob-type", "BlockBlob");
    }
    if (op.properties == nullptr) return request;
    for (const auto& [name, value] : op.properties->metadata)
      request.headers.emplace_back("x-ms-meta-" + name, value);
    return request;
  }
};

}  // namespace

const Protocol& AzureProtocol() {
  static const Protocol* const protocol = new AzureApi;
  return *protocol;
}

}  // namespace curvefs::store::cloud
