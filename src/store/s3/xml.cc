#include "store/s3/xml.h"

#include <time.h>

#include <cstdio>
#include <pugixml.hpp>
#include <sstream>

#include "common/base/format.h"
#include "common/base/printable.h"
#include "store/s3/encoding.h"

namespace curvefs::object::s3 {
namespace {

Result<pugi::xml_node> Root(pugi::xml_document* document, std::string_view text, const char* name) {
  if (!document->load_buffer(text.data(), text.size()))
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

// Parses a time such as "2026-01-31T17:50:30.000Z". Returns 0 if it is malformed.
Timestamp ParseTime(const char* text) {
  tm parts{};
  if (std::sscanf(text, "%4d-%2d-%2dT%2d:%2d:%2d", &parts.tm_year, &parts.tm_mon, &parts.tm_mday,
                  &parts.tm_hour, &parts.tm_min, &parts.tm_sec) != 6)
    return {};
  parts.tm_year -= 1900;
  parts.tm_mon -= 1;
  return Timestamp::From(::timegm(&parts), 0);
}

}  // namespace

Result<ListPage> ParseListPage(std::string_view text) {
  pugi::xml_document document;
  ASSIGN_OR_RETURN(const pugi::xml_node root, Root(&document, text, "ListBucketResult"));
  const bool encoded = std::string_view(root.child_value("EncodingType")) == "url";
  ListPage page;
  for (pugi::xml_node entry : root.children("Contents")) {
    const std::string_view key = entry.child_value("Key");
    page.objects.push_back({encoded ? UriDecode(key) : std::string(key),
                            entry.child("Size").text().as_ullong(),
                            ParseTime(entry.child_value("LastModified"))});
  }
  page.truncated = std::string_view(root.child_value("IsTruncated")) == "true";
  page.next = root.child_value("NextContinuationToken");
  if (page.truncated && page.next.empty() && page.objects.empty())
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

}  // namespace curvefs::object::s3
