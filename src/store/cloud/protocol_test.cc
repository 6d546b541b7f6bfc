// Tests the replies of the real services that the emulators in test/e2e/test_clouds.py do not produce.
#include "store/cloud/protocol.h"

#include <gtest/gtest.h>

#include "store/cloud/credential_providers.h"

namespace curvefs::store::cloud {
namespace {

Code CodeOfReply(const Protocol& protocol, std::string method, int status, std::string text,
                 Fields headers = {}) {
  const Exchange e{.method = method,
                   .outcome = Exchange::Outcome::kReplied,
                   .status = status,
                   .reply_headers = headers,
                   .text = text};
  return Succeeded(e, protocol) ? Code::kOk : ToStatus(FailureOf(e, protocol), {}).code();
}

TEST(Protocols, ProxyPageIsNeitherAnUploadNorAMissingObjectNorAnEmptyListing) {
  const BufferList body;
  for (const Protocol* protocol : {&S3Protocol(), &GcsProtocol(), &AzureProtocol()}) {
    for (const char* page : {"<html>Maintenance</html>", R"({"error": "no route"})", "404 page not found"}) {
      const std::string upload = protocol->Encode({.kind = Kind::kPut, .body = &body}).method;
      EXPECT_EQ(CodeOfReply(*protocol, upload, 200, page), Code::kUnavailable);
      EXPECT_EQ(CodeOfReply(*protocol, "GET", 404, page), Code::kUnavailable);
      EXPECT_FALSE(protocol->ParseListing({Kind::kList}, page));
    }
  }
}

TEST(Protocols, GcsClassifiesErrorsWithAndWithoutDocument) {
  const Fields from_gcs{{"x-guploader-uploadid", "id"}};
  const Protocol& gcs = GcsProtocol();
  EXPECT_EQ(CodeOfReply(gcs, "GET", 404, "No such object: bucket/key", from_gcs), Code::kNotFound);
  EXPECT_EQ(CodeOfReply(gcs, "GET", 404, "The specified bucket does not exist.", from_gcs), Code::kIo);
  EXPECT_EQ(CodeOfReply(gcs, "GET", 401, "Invalid Credentials"), Code::kAccessDenied);
  EXPECT_EQ(CodeOfReply(gcs, "POST", 412, R"({"error": {}})"), Code::kExists);
  EXPECT_EQ(CodeOfReply(gcs, "POST", 429, R"({"error": {}})"), Code::kUnavailable);
  EXPECT_EQ(CodeOfReply(gcs, "POST", 400, R"({"error": {"message": "Provided CRC32C differs"}})"),
            Code::kUnavailable);
}

TEST(Protocols, AzureTakesTheErrorOfHeadFromAHeader) {
  EXPECT_EQ(CodeOfReply(AzureProtocol(), "HEAD", 404, "", {{"x-ms-error-code", "BlobNotFound"}}),
            Code::kNotFound);
  EXPECT_EQ(CodeOfReply(AzureProtocol(), "HEAD", 404, "", {{"x-ms-error-code", "ContainerNotFound"}}),
            Code::kIo);
}

TEST(Protocols, AzureListingOmitsDirectories) {
  const auto page = AzureProtocol().ParseListing({Kind::kList},
                                                 "\xef\xbb\xbf"
                                                 R"(<EnumerationResults><Blobs>
      <Blob><Name>a</Name><Properties><ResourceType>directory</ResourceType></Properties></Blob>
      <Blob><Name Encoded="true">a%2Fb</Name><Properties><Content-Length>7</Content-Length>
        <Last-Modified>Fri, 02 Jan 1970 00:00:01 GMT</Last-Modified></Properties></Blob>
      </Blobs><NextMarker>2!x</NextMarker></EnumerationResults>)");
  ASSERT_TRUE(page && page->objects.size() == 1);
  EXPECT_EQ(page->objects[0].key, "a/b");
  EXPECT_EQ(page->objects[0].bytes, 7u);
  EXPECT_EQ(page->objects[0].modified.sec(), 86'401);
  EXPECT_EQ(page->next, "2!x");
}

TEST(AccessToken, HasTheExpiryOfEachFormatAndCannotInjectAHeader) {
  EXPECT_EQ(ParseAccessToken(R"({"accessToken": "t", "expireTime": "1970-01-01T00:01:00Z"})")->expires.sec(),
            60);
  EXPECT_EQ(
      ParseAccessToken(R"({"access_token": "t", "expires_on": "60", "expires_in": "9"})")->expires.sec(), 60);
  EXPECT_GT(ParseAccessToken(R"({"access_token": "t", "expires_in": 3600})")->expires,
            Clock::System().Wall());
  for (const char* bad : {"", "[]", R"({"access_token": {}})", R"({"access_token": "t\r\nHost: x"})"})
    EXPECT_FALSE(ParseAccessToken(bad)) << bad;
}

}  // namespace
}  // namespace curvefs::store::cloud
