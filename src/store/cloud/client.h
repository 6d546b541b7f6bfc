// Client makes the requests that CurveFS needs on one bucket of any provider (protocol.h), with retries.
//
// Each call blocks until it succeeds, fails permanently, or has been retried for `retry_total`. Transient
// errors (5xx, 429, SlowDown, connection resets, timeouts) are retried with exponential backoff and jitter.
// When the credentials may be the cause of a failure, the client reloads them once per request. It follows
// temporary redirects, adds the upload headers that the bucket requires (see upload_headers.h), and falls
// back to simpler requests where the store rejects an optional one. errors.h lists the error codes.
//
// Once no request of a lane has succeeded for `retry_total`, the lane fails fast: its requests fail after
// about a second, until one succeeds or the same time (at least 30 s) has passed again. An operation that
// needs several requests in a row thus waits for one timeout only. A cancelled thread gets kUnavailable.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <random>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "common/base/buffer.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "store/cloud/client_stats.h"
#include "store/cloud/credentials.h"
#include "store/cloud/errors.h"
#include "store/cloud/location.h"
#include "store/cloud/protocol.h"
#include "store/cloud/transport.h"
#include "store/cloud/upload_headers.h"
#include "store/cloud/xml.h"

namespace curvefs::store::cloud {

struct ClientOptions {
  Provider provider = Provider::kS3;
  std::string bucket;
  Endpoint endpoint;
  Style style = Style::kPath;
  std::string region = "us-east-1";
  Payload payload = Payload::kAuto;
  ObjectSettings object_settings;
  TransportOptions transport;
  Duration request_timeout = std::chrono::seconds(60);  // How long one attempt may go without progress.
  Duration retry_total = std::chrono::seconds(60);      // No retry starts this long after the first attempt.
  // The backoff doubles from the first value to the second.
  Duration initial_backoff = std::chrono::milliseconds(100);
  Duration max_backoff = std::chrono::seconds(5);
};

inline constexpr size_t kMaxDeleteBatch = 1000;  // S3's limit on the keys of one DeleteObjects request.

// A ranged GET and its result.
struct RangeRead {
  std::string key;
  bool from_end = false;  // Read the last `bytes` bytes, or all of a shorter object. Ignores `offset`.
  uint64_t offset = 0;
  uint64_t bytes = 0;                 // At least 1.
  std::vector<std::span<char>> into;  // The destination. It must have space for `bytes` bytes.
  // If not empty, the read fails with kExists or kNotFound unless the object has this version.
  std::string if_version;
  std::string version_id;  // Empty, or a result of Client::FindVersion.

  // On success, the bytes [first, first + received) of an object of `total` bytes were read. The read is
  // short only at the end of the object.
  uint64_t first = 0, received = 0, total = 0;
  Status status;
};

struct ObjectInfo {
  uint64_t bytes = 0;
  std::string version;
  std::string metadata;  // The value of the one field that was asked for, or empty.
};

inline constexpr uint64_t kUploadPartBytes = 8 << 20;  // Larger objects are uploaded in parts.
// Returns exactly the bytes [offset, offset + n) of the data to upload.
using UploadSource = std::function<Result<BufferList>(uint64_t offset, uint64_t n)>;

// Thread-safe.
class Client {
 public:
  using CredentialSource = std::function<Result<Credentials>()>;

  // Calls `credentials` now, shortly before its result expires, and when the store rejects it.
  // Sends no request to the store. `clock` provides the time for signatures and must outlive the client.
  static Result<std::unique_ptr<Client>> Make(ClientOptions options, CredentialSource credentials,
                                              const Clock& clock);
  ~Client();

  // With `if_absent`, returns kExists if the key exists. That includes the case that an earlier attempt of
  // this call created it and the reply was lost; the caller can read the object to find out. With an
  // `if_version` from Get, likewise returns kExists if the object has changed. Some S3 stores ignore that
  // condition, and others always reject it.
  Status Put(const std::string& key, const BufferList& body, bool if_absent = false,
             const std::string& if_version = "");
  // As Put with `if_absent`, on any store. Without conditional writes it sends HEAD and then PUT, which does
  // not exclude a concurrent writer.
  Status PutIfAbsent(const std::string& key, const BufferList& body);
  // Uploads an object of any size, and returns its version. If `expected` is set, returns kExists or
  // kNotFound, with the caveats of Put, unless the object has that version, or is absent if that is empty.
  // Holds a few parts in memory.
  Result<std::string> Upload(const std::string& key, const ObjectProperties& properties,
                             const std::optional<std::string>& expected, const UploadSource& read);
  // Whether the store is believed to honor If-None-Match. Probe determines it.
  bool conditional_writes() const { return conditional_writes_; }
  void set_conditional_writes(bool honored) { conditional_writes_ = honored; }
  // Returns a whole object, which must not exceed kMaxReplyText bytes.
  Result<std::string> Get(const std::string& key, std::string* version = nullptr);
  // Runs the reads concurrently, sets the status of each, and returns the first error.
  Status Read(std::span<RangeRead> reads);
  // Returns the object's size. A missing bucket gives kNotFound too, because a HEAD reply has no error code.
  Result<uint64_t> Head(const std::string& key);
  Result<ObjectInfo> Describe(const std::string& key, const std::string& metadata_name);
  // Returns the id under which a versioned S3 bucket retains this version, or else kNotFound.
  Result<std::string> FindVersion(const std::string& key, const std::string& version);
  // Succeeds if the key does not exist. `if_version` is as for Put.
  Status Delete(const std::string& key, const std::string& if_version = "");
  Status DeleteMany(std::span<const std::string> keys);
  // Calls `visit` for the keys that start with `prefix` and are greater than `after`, in byte order, until it
  // returns false. `visit` may use this client. See also Operation::delimited.
  Status List(const std::string& prefix, const std::string& after,
              const std::function<bool(const ListedObject&)>& visit, bool delimited = false);

  // Sends all further requests, including retries, to the endpoint, region and style of `options`.
  void SetEndpoint(const ClientOptions& options);

  // Fails all requests in flight and all later ones. It lets a process exit while the store is unreachable.
  void GiveUp();

  ErrorContext Context(std::string_view method, std::string_view key) const;
  ClientStats stats() const;
  Duration latency() const;  // See Transport::latency.

 private:
  struct Request;
  struct Target {
    Endpoint endpoint;
    Style style;
    std::string region;
  };
  Target target() const;

  Client(ClientOptions options, CredentialSource source, Credentials credentials, const Clock& clock);
  void Execute(std::span<Request*> requests);
  void Execute(Request* request);
  void Prepare(Request* request, const Credentials& credentials);
  bool HandleAttempt(Request* request,
                     const Credentials& used);  // Returns true if the request must be retried.
  Credentials CurrentCredentials();             // Renews them first if they are about to expire.
  bool ReloadCredentials(const Credentials& used);
  void InstallCredentials(Credentials credentials) CURVEFS_REQUIRES(mu_);
  Duration RetryTimeLeft(const Request& request) const;
  void RecordTimeout(const Request& request);
  Duration Backoff(size_t attempts);
  bool Wait(Duration pause);  // Returns false after GiveUp.
  void LogAvailability(const Request& request, bool gave_up);
  bool FollowRedirect(Request* request);  // Returns true if the request must go to another address.
  std::unique_ptr<Request> MakeRead(const RangeRead& read, std::string range) const;
  // Sends a request that creates an object, with the headers that the bucket turns out to require.
  Result<std::unique_ptr<Request>> StartUpload(Operation operation);
  Result<std::string> UploadParts(Operation operation, const UploadSource& read);
  Result<uint64_t> SizeFrom(const Request& head) const;
  Status DeleteEach(std::span<const std::string> keys);  // With one request for each key.
  // Returns kNotSupported if the store rejects the request as a whole.
  Status DeleteBatch(std::span<const std::string> keys);

  const ClientOptions options_;
  const Protocol& protocol_;
  const CredentialSource source_;
  const Clock& clock_;
  Transport transport_;
  std::atomic<bool> worked_ = false;               // Some request has succeeded.
  std::array<std::atomic<bool>, 3> failing_ = {};  // By Lane: a failure has been logged, and no recovery yet.
  std::atomic<bool> no_delete_many_ = false, legacy_listing_ = false;
  std::array<std::atomic<SteadyTime>, 3> succeeded_at_ = {};  // By Lane.
  std::atomic<bool> conditional_writes_ = true;
  std::atomic<bool> renewal_failing_ = false;  // That has been logged.
  std::atomic<uint64_t> retries_ = 0, failures_ = 0;
  std::array<std::atomic<uint64_t>, kKindNames.size()> requests_ = {};
  std::array<std::atomic<uint64_t>, kErrorClassNames.size()> errors_ = {};

  mutable Mutex mu_;  // A leaf in the lock order.
  CondVar gave_up_;
  bool given_up_ CURVEFS_GUARDED_BY(mu_) = false;
  Target target_ CURVEFS_GUARDED_BY(mu_);  // Overrides these fields of options_.
  Credentials credentials_ CURVEFS_GUARDED_BY(mu_);
  Timestamp renew_at_ CURVEFS_GUARDED_BY(mu_);      // Unused if the credentials do not expire.
  bool reloading_ CURVEFS_GUARDED_BY(mu_) = false;  // A thread is calling source_.
  CondVar reloaded_;
  enum class Crc32cSupport { kUnknown, kVerifies, kNone };
  std::atomic<Crc32cSupport> crc32c_support_ = Crc32cSupport::kUnknown;  // See Payload::kAuto.
  SteadyTime crc32c_reply_due_ CURVEFS_GUARDED_BY(mu_){};  // 0 until the first upload with a CRC-32C.
  CondVar crc32c_replied_;
  UploadRequirements upload_requirements_ CURVEFS_GUARDED_BY(mu_);  // Those of the last successful upload.
  std::mt19937_64 random_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::store::cloud
