// An in-memory S3 server for tests, with fault injection. Like a real server, it verifies signatures, payload
// hashes, timestamps, credentials, permissions and preconditions. It shares no code with the S3 client that
// it tests.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <random>
#include <set>
#include <string>
#include <vector>

#include "common/base/clock.h"
#include "test/support/http_server.h"

namespace curvefs::test {

struct S3ServerOptions {
  uint16_t port = 0;  // 0 picks a free port.
  std::string access_key = "TESTACCESSKEY", secret_key = "test/secret+key";
  std::string session_token;  // If not empty, every request must carry it.
  std::string region = "test-region-1";
  std::vector<std::string> buckets = {"bucket"};
  // Instead, every request must carry a token that starts with a future time, in milliseconds since 1970.
  bool expiring_tokens = false;
  size_t page = 1000;  // The maximum number of keys in one page of a listing.
  const Certificate* certificate = nullptr;
  uint64_t seed = 1;  // Seeds the faults whose `share` is below 1.
  int delay_ms = 0;   // Added to every request, to imitate a remote store in benchmarks.
};

// A rule that injects a fault into matching requests. For the kinds without a comment, see WireFault.
struct S3Fault {
  enum class Kind {
    kReset,
    kLostReply,
    kTruncate,
    kTruncateHeaders,
    kBlackHole,
    kHold,
    kSlowDown,     // Reply 503 SlowDown.
    kInternal,     // Reply 500 InternalError.
    kThrottled,    // Reply 429 without a body.
    kFlipBit,      // Flip one bit in the reply body.
    kIgnoreRange,  // Return the whole object instead of the requested range.
    kPartAs200,    // Return the requested range with status 200 instead of 206.
    kShortSuffix,  // Reply 416 to a suffix range that is longer than the object.
    kExpired,      // Reply 400 ExpiredToken.
    kFull,         // Reply 403 QuotaExceeded.
    kTrickle,
    kOtherPage,  // Reply 200 with an HTML page, as a proxy might, without executing the request.
  };
  Kind kind = Kind::kReset;
  std::string method;        // The HTTP method to match. Empty matches all.
  std::string part_of_path;  // A substring of the encoded "path?query" to match. Empty matches all.
  uint64_t after = 0;        // The number of matching requests to let pass first.
  uint64_t count = 1;        // The number of times to inject the fault.
  double share = 1;          // The probability of injecting it into a matching request.
};

// Thread-safe.
class S3Server {
 public:
  explicit S3Server(S3ServerOptions options = {});
  ~S3Server();

  std::string endpoint() const;          // "http://127.0.0.1:PORT"
  std::string virtual_endpoint() const;  // "http://localhost:PORT", for BUCKET.localhost
  HttpServer& http() { return *http_; }

  void Inject(S3Fault fault);
  void ClearFaults();
  void SetKeys(std::string access_key, std::string secret_key);
  void Deny(std::set<std::string> methods);  // Rejects these HTTP methods with AccessDenied.
  // Imitates a bucket rule. The server passes every authenticated request to `rule`, on any of its threads
  // but one at a time, and sends the reply that it returns instead of executing the request. Null removes it.
  using Rule = std::function<std::optional<HttpReply>(const HttpRequest&)>;
  void SetRule(Rule rule);
  static HttpReply ErrorReply(int status, const std::string& code, const std::string& message = "");
  // If off, the server ignores list-type and replies in the format of ListObjects version 1.
  void set_list_v2(bool on) { list_v2_ = on; }
  void set_conditions(bool on) { conditions_ = on; }    // If off, If-None-Match is ignored.
  void set_delete_many(bool on) { delete_many_ = on; }  // If off, DeleteObjects fails with 501.

  std::map<std::string, std::string> Objects(const std::string& bucket = "bucket") const;
  void SetObject(const std::string& key, std::string content, const std::string& bucket = "bucket");
  // Returns the number of requests received with this HTTP method, or of all requests if it is empty.
  uint64_t requests(const std::string& method) const;
  uint64_t injected() const { return injected_; }  // The number of faults injected so far.

 private:
  struct Object {
    std::shared_ptr<const std::string> content;
    std::string etag;
    std::map<std::string, std::string> metadata;  // By the name of the header.
    Timestamp modified = Clock::System().Wall();
    std::string storage_class() const {
      return metadata.contains("x-amz-storage-class") ? metadata.at("x-amz-storage-class") : "STANDARD";
    }
  };
  struct Upload {
    std::string bucket, key;
    std::map<uint64_t, Object> parts;
    std::map<std::string, std::string> metadata;
  };
  using Bucket = std::map<std::string, Object>;
  using Query = std::map<std::string, std::string>;

  WireFault Choose(HttpRequest& request);
  HttpReply Handle(const HttpRequest& request);
  HttpReply Authorize(const HttpRequest& request);  // Returns status 200 if the request may proceed.
  HttpReply OnBucket(const HttpRequest& request, const std::string& bucket, const Query& query);
  HttpReply OnObject(const HttpRequest& request, const std::string& bucket, const std::string& key,
                     const Query& query);
  HttpReply Get(const HttpRequest& request, const Object& object);
  HttpReply List(Bucket& bucket, const Query& query);
  HttpReply DeleteMany(const HttpRequest& request, Bucket& bucket);
  HttpReply Multipart(const HttpRequest& request, const std::string& bucket, const std::string& key,
                      const Query& query);

  S3ServerOptions options_;
  mutable std::mutex mu_;
  std::map<std::string, Bucket> buckets_;
  std::map<std::string, Upload> uploads_;
  std::vector<S3Fault> faults_;
  std::map<std::string, uint64_t> requests_;
  std::set<std::string> denied_;
  Rule rule_;
  std::mt19937_64 random_;
  uint64_t next_upload_ = 1;
  std::atomic<uint64_t> injected_ = 0;
  std::atomic<bool> conditions_ = true, delete_many_ = true, list_v2_ = true;
  std::unique_ptr<HttpServer> http_;
};

}  // namespace curvefs::test
