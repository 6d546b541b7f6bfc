#include "store/cloud/xml.h"

#include <algorithm>
#include <pugixml.hpp>
#include <sstream>

#include "common/base/format.h"
#include "common/base/printable.h"
#include "store/cloud/encoding.h"

namespace curvefs::store::cloud {
namespace {

Result<pugi::xml_node> Root(pugi::xml_document* document, std::string_view text, const char* name) {
  if (!document->load_buffer(text.data(), text.size(), pugi::parse_default | pugi::parse_ws_pcdata_single))
    return Fail(Code::kCorrupt, "the reply is not valid XML");
  pugi::xml_node root = document->child(name);
  if (!root) return Fail(Code::kCorrupt, fmt::format("the reply has no {} element", name));
  return root;
}

std::string ToText(const pugi::xml_document& document) {
  std::ostringstream out;
  document.save(out, "", pugi::format_raw);
  return out.str();
}

void AddText(pugi::xml_node parent, const char* name, const std::string& text) {
  parent.append_child(name).text().set(text.c_str());
}

}  // namespace

Result<ListPage> ParseListPage(std::string_view text, bool versions) {
  pugi::xml_document document;
  ASSIGN_OR_RETURN(const pugi::xml_node root,
                   Root(&document, text, versions ? "ListVersionsResult" : "ListBucketResult"));
  const bool encoded = std::string_view(root.child_value("EncodingType")) == "url";
  ListPage page;
  const auto decode = [encoded](std::string key) {
    if (!encoded) return key;
    std::ranges::replace(key, '+', ' ');  // S3 encodes keys like the fields of a form.
    return UriDecode(key);
  };
  for (pugi::xml_node entry : root.children(versions ? "Version" : "Contents")) {
    const std::string_view storage_class = entry.child_value("StorageClass");
    page.objects.push_back({.key = decode(entry.child_value("Key")),
                            .bytes = entry.child("Size").text().as_ullong(),
                            .modified = ParseRfc3339(entry.child_value("LastModified")),
                            .version = VersionOfEtag(entry.child_value("ETag")),
                            .version_id = entry.child_value("VersionId"),
                            .archived = storage_class == "GLACIER" || storage_class == "DEEP_ARCHIVE"});
  }
  for (pugi::xml_node entry : root.children("CommonPrefixes"))
    page.objects.push_back({.key = decode(entry.child_value("Prefix")), .is_prefix = true});
  page.truncated = std::string_view(root.child_value("IsTruncated")) == "true";
  page.next = root.child_value("NextContinuationToken");
  page.marker = decode(root.child_value(versions ? "NextKeyMarker" : "NextMarker"));
  page.version_marker = root.child_value("NextVersionIdMarker");
  if (page.truncated && page.next.empty() && page.marker.empty() && page.objects.empty())
    return Fail(Code::kCorrupt, "the listing is truncated, but has neither keys nor a continuation token");
  return page;
}

ErrorDocument ParseError(std::string_view text) {
  pugi::xml_document document;
  auto root = Root(&document, text, "Error");
  if (!root) return {};
  ErrorDocument e;
  e.code = root->child_value("Code");
  e.message = root->child_value("Message");
  e.region = root->child_value("Region");
  e.request_id = root->child_value("RequestId");
  return e;
}

std::string XmlField(std::string_view text, const char* name) {
  pugi::xml_document document;
  return document.load_buffer(text.data(), text.size()) ? document.document_element().child_value(name) : "";
}

std::string CompleteUploadRequest(std::span<const std::string> part_versions) {
  pugi::xml_document document;
  pugi::xml_node root = document.append_child("CompleteMultipartUpload");
  for (size_t i = 0; i < part_versions.size(); ++i) {
    const pugi::xml_node part = root.append_child("Part");
    AddText(part, "PartNumber", std::to_string(i + 1));
    AddText(part, "ETag", EtagOfVersion(part_versions[i]));
  }
  return ToText(document);
}

std::string DeleteRequest(std::span<const std::string> keys) {
  pugi::xml_document document;
  pugi::xml_node root = document.append_child("Delete");
  root.append_attribute("xmlns").set_value("http://s3.amazonaws.com/doc/2006-03-01/");
  AddText(root, "Quiet", "true");
  for (const auto& key : keys) AddText(root.append_child("Object"), "Key", key);
  return ToText(document);
}

Result<std::vector<DeleteFailure>> ParseDeleteResult(std::string_view text) {
  pugi::xml_document document;
  ASSIGN_OR_RETURN(const pugi::xml_node root, Root(&document, text, "DeleteResult"));
  std::vector<DeleteFailure> failures;
  for (pugi::xml_node entry : root.children("Error"))
    failures.push_back({entry.child_value("Key"), entry.child_value("Code"), entry.child_value("Message")});
  return failures;
}

}  // namespace curvefs::store::cloud
