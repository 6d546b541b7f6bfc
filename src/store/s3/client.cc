#include "store/s3/client.h"

#include <algorithm>
#include <charconv>
#include <optional>

#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "store/s3/encoding.h"
#include "store/s3/http.h"
#include "store/s3/signer.h"

namespace curvefs::object::s3 {
namespace {

constexpr size_t kMaxSlowAttempts = 4;  // Attempts for a request that fails after a long, slow transfer.
constexpr size_t kMaxRedirects = 5;     // Consecutive redirects.

std::vector<std::span<char>> FirstBytes(const std::vector<std::span<char>>& into, uint64_t n) {
  std::vector<std::span<char>> out;
  for (const auto& span : into) {
    if (n == 0) break;
    out.push_back(span.first(std::min<uint64_t>(n, span.size())));
    n -= out.back().size();
  }
  return out;
}

}  // namespace

// The state of one request across its attempts.
struct Client::Request {
  std::string key;
  std::vector<std::pair<std::string, std::string>> query;
  std::vector<std::pair<std::string, std::string>> headers;  // In addition to those that Prepare adds.
  bool has_checksum = false;  // A header has a checksum of the body, so it is not hashed.
  Exchange exchange;          // The creator sets lane, method, body and into.

  std::string payload_hash;  // Computed once.
  Status status;
  Failure failure;  // Of the last failed attempt.
  size_t attempts = 0;
  bool transient = false;             // The failure is transient.
  bool reloaded_credentials = false;  // The credentials have been reloaded once.
  bool finished = false;
  bool slow = false;                 // The last attempt failed after it had made progress for a long time.
  std::optional<SteadyTime> began;   // The start of the first attempt.
  std::optional<Redirect> redirect;  // Where the next attempt goes instead of the configured endpoint.
  std::string redirect_region;       // The region to sign for there. If empty, the configured one.
  size_t redirects = 0;              // Since the last attempt at the configured endpoint.

  const Kind kind;

  Request(Kind which, Lane lane, std::string method, std::string k) : key(std::move(k)), kind(which) {
    exchange.lane = lane;
    exchange.method = std::move(method);
  }
};

Result<std::unique_ptr<Client>> Client::Make(ClientOptions options, CredentialSource source,
                                             const Clock& clock) {
  if (!options.sign_payload && !options.endpoint.tls) {
    return Fail(Code::kInvalid,
                "unsigned S3 payloads require an https:// endpoint, because nothing else protects the data "
                "in transit");
  }
  ASSIGN_OR_RETURN(auto credentials, source());
  return std::unique_ptr<Client>(
      new Client(std::move(options), std::move(source), std::move(credentials), clock));
}

Client::Client(ClientOptions options, CredentialSource source, Credentials credentials, const Clock& clock)
    : options_(std::move(options)),
      source_(std::move(source)),
      clock_(clock),
      transport_(options_.transport),
      target_{options_.endpoint, options_.style, options_.region},
      random_(std::random_device()()) {
  const MutexLock lock(mu_);
  InstallCredentials(std::move(credentials));
}

Client::~Client() = default;

Client::Target Client::target() const {
  MutexLock lock(mu_);
  return target_;
}

void Client::SetEndpoint(const ClientOptions& options) {
  MutexLock lock(mu_);
  target_ = {options.endpoint, options.style, options.region};
}

ErrorContext Client::Context(std::string_view method, std::string_view key) const {
  std::string what = std::string(method) + " s3://" + options_.bucket;
  if (!key.empty()) what += "/" + std::string(key);
  const Target configured = target();
  return {std::move(what), configured.endpoint.ToString(), options_.bucket, configured.region};
}

Duration Client::latency() const {
  return transport_.latency();
}

ClientStats Client::stats() const {
  ClientStats s{.transport = transport_.stats(), .retries = retries_, .failures = failures_};
  std::ranges::copy(requests_, s.requests.begin());
  std::ranges::copy(errors_, s.errors.begin());
  return s;
}

void Client::Prepare(Request* request, const Credentials& credentials) {
  Exchange& e = request->exchange;
  const std::optional<Redirect>& redirect = request->redirect;
  const Target configured = target();
  const Endpoint& endpoint = redirect ? redirect->endpoint : configured.endpoint;
  const Address address = redirect ? Address{endpoint.authority, redirect->path}
                                   : AddressOf(endpoint, configured.style, options_.bucket, request->key);
  const std::string& region = request->redirect_region.empty() ? configured.region : request->redirect_region;
  if (request->payload_hash.empty()) {
    if (e.body == nullptr || TotalSize(*e.body) == 0) {
      request->payload_hash = Sha256Hex(std::string_view());
    } else {
      request->payload_hash = request->has_checksum ? std::string(kUnsignedPayload) : Sha256Hex(*e.body);
    }
  }
  const Timestamp now = clock_.Wall();
  SignableRequest sign{e.method, address.path, request->query, request->headers, request->payload_hash};
  sign.headers.emplace_back("Host", address.host);
  sign.headers.emplace_back("x-amz-content-sha256", request->payload_hash);
  sign.headers.emplace_back("x-amz-date", AmzTime(now));
  if (!credentials.session_token.empty())
    sign.headers.emplace_back("x-amz-security-token", credentials.session_token);
  const std::string authorization = Authorization(sign, credentials, now, region);

  e.headers.clear();
  for (const auto& [name, value] : sign.headers) e.headers.push_back(name + ": " + value);
  e.headers.push_back("Authorization: " + authorization);
  e.url = (endpoint.tls ? "https://" : "http://") + address.host + address.path;
  if (!request->query.empty()) e.url += "?" + CanonicalQuery(request->query);
  // A retry that makes no progress times out when the retry period ends.
  e.timeout = std::min(options_.request_timeout,
                       request->began && !request->slow
                           ? std::max(RetryTimeLeft(*request), kFailFastTimeout)
                           : std::max(options_.retry_total, options_.transport.stall_timeout));
  e.outcome = Exchange::Outcome::kBroken;
  e.error.clear();
  e.status = 0;
  e.reply_headers.clear();
  e.text.clear();
  e.received = 0;
}

void Client::Execute(Request* request) {
  Execute(std::span(&request, 1));
}

void Client::Execute(std::span<Request*> requests) {
  for (;;) {
    const Credentials credentials = CurrentCredentials();
    std::vector<Exchange*> exchanges;
    const SteadyTime now = Clock::System().Steady();
    for (Request* r : requests) {
      if (r->finished) continue;
      Prepare(r, credentials);
      exchanges.push_back(&r->exchange);
    }
    transport_.Run(exchanges);
    Duration pause{0};
    bool again = false;
    for (Request* r : requests) {
      if (r->finished) continue;
      ++r->attempts;
      if (!r->began) r->began = now + r->exchange.waited;
      if (!HandleAttempt(r, credentials)) {
        r->finished = true;
        continue;
      }
      again = true;
      ++retries_;
      LogDebug("retrying an S3 request", {{"key", r->key}, {"attempts", r->attempts}, {"error", r->status}});
      if (r->transient)
        pause = std::max(pause,
                         std::min(std::max(Backoff(r->attempts), r->failure.retry_after), RetryTimeLeft(*r)));
    }
    if (!again) return;
    (void)Wait(pause);  // After GiveUp, the next attempt fails and is the last.
  }
}

bool Client::Wait(Duration pause) {
  const SteadyTime until = Clock::System().Steady() + pause;
  MutexLock lock(mu_);
  while (!given_up_ && Clock::System().Steady() < until && WaitUnlessCancelled(gave_up_, mu_, until)) {
  }
  return !given_up_;
}

void Client::GiveUp() {
  {
    MutexLock lock(mu_);
    given_up_ = true;
  }
  gave_up_.NotifyAll();
  transport_.GiveUp();
}

// A redirect applies to one attempt only. S3 sends them while the DNS name of a new bucket propagates, so a
// retry after a failure starts at the configured endpoint again.
bool Client::FollowRedirect(Request* r) {
  const Exchange& e = r->exchange;
  const bool temporary =
      e.outcome == Exchange::Outcome::kReplied && (e.status == 302 || e.status == 307 || e.status == 308);
  if (temporary && r->redirects < kMaxRedirects) {
    r->redirect =
        ParseRedirect(e.Header("location"), r->redirect ? r->redirect->endpoint : target().endpoint);
  } else {
    r->redirect.reset();
  }
  r->redirects = r->redirect ? r->redirects + 1 : 0;
  r->redirect_region = r->redirect ? e.Header("x-amz-bucket-region") : "";
  return r->redirect.has_value();
}

bool Client::HandleAttempt(Request* r, const Credentials& used) {
  ++requests_[static_cast<size_t>(r->kind)];
  r->transient = false;
  if (FollowRedirect(r)) return true;
  if (Succeeded(r->exchange)) {
    worked_ = true;
    succeeded_at_[static_cast<size_t>(r->exchange.lane)] = Clock::System().Steady();
    transport_.FailFastUntil(r->exchange.lane, SteadyTime());
    r->status = {};
    LogAvailability(*r, false);
    return false;
  }
  r->failure = FailureOf(r->exchange);
  ++errors_[static_cast<size_t>(ClassOf(r->failure))];
  const bool blamed = BlamesCredentials(r->failure);
  if (MayBeCredentials(r->failure) && ReloadCredentials(used) &&
      !std::exchange(r->reloaded_credentials, true))
    return true;
  r->status = ToStatus(r->failure, Context(r->exchange.method, r->key));
  // Credentials that used to work are probably being rotated, so wait for the new ones.
  r->transient = MayRetry(r->failure) || (blamed && worked_);
  if (!r->transient) return false;
  if (IsCancelled()) {
    r->status = {Code::kUnavailable,
                 Context(r->exchange.method, r->key).what + ": " + CancelledError().message()};
    return false;
  }
  const Duration tried = Clock::System().Steady() - *r->began;
  // An attempt that lasted longer than the stall timeout was making progress over a slow connection.
  const Duration stall = options_.transport.stall_timeout;
  r->slow =
      r->exchange.took > stall * 3 / 2 && r->exchange.active > stall / 2 && r->attempts < kMaxSlowAttempts;
  if ((RetryTimeLeft(*r) > Duration(0) || r->slow) && Wait(Duration(0))) return true;
  RecordTimeout(*r);
  r->status = {r->status.code(), fmt::format("{} (tried {} times in {})", r->status.message(), r->attempts,
                                             FormatDuration(tried))};
  LogAvailability(*r, true);
  return false;
}

Duration Client::RetryTimeLeft(const Request& r) const {
  const Duration total = transport_.FailsFast(r.exchange.lane) ? kFailFastTimeout : options_.retry_total;
  return *r.began + total - Clock::System().Steady();
}

// Requests that fail fast do not extend the period. Otherwise a store that recovers with a latency above
// kFailFastTimeout would never be used again.
void Client::RecordTimeout(const Request& r) {
  constexpr Duration kShortestPeriod = std::chrono::seconds(30);
  const Lane lane = r.exchange.lane;
  if (options_.retry_total < kFailFastTimeout || transport_.FailsFast(lane)) return;
  if (succeeded_at_[static_cast<size_t>(lane)].load() > *r.began) return;  // Only this object is affected.
  transport_.FailFastUntil(lane, Clock::System().Steady() + std::max(options_.retry_total, kShortestPeriod));
}

// The instance metadata service offers new credentials only five minutes before the old ones expire. If a
// renewal fails or returns the same ones, the next attempt is after half of the remaining time.
void Client::InstallCredentials(Credentials credentials) {
  constexpr Duration kMargin = std::chrono::minutes(4), kShortestPause = std::chrono::milliseconds(500);
  credentials_ = std::move(credentials);
  const int64_t now = clock_.Wall().ns, left = credentials_.expires.ns - now;
  renew_at_ = {now + std::max({left - kMargin.count(), left / 2, kShortestPause.count()})};
}

// Only one request waits for a renewal, because the others can still use the old credentials.
Credentials Client::CurrentCredentials() {
  Credentials current;
  {
    const MutexLock lock(mu_);
    if (credentials_.expires == Timestamp() || reloading_ || clock_.Wall() < renew_at_) return credentials_;
    current = credentials_;
  }
  (void)ReloadCredentials(current);
  const MutexLock lock(mu_);
  return credentials_;
}

// Returns true if the credentials now differ from `used`. Concurrent callers share one call of the source.
bool Client::ReloadCredentials(const Credentials& used) {
  {
    const MutexLock lock(mu_);
    const bool joins = reloading_;
    while (reloading_ && WaitUnlessCancelled(reloaded_, mu_)) {
    }
    if (joins || credentials_ != used) return credentials_ != used;
    reloading_ = true;
  }
  auto fresh = source_();
  if (!fresh && used.expires != Timestamp() && !renewal_failing_.exchange(true))
    LogWarning("failed to renew the S3 credentials; will retry", {{"error", fresh.error()}});
  if (fresh && renewal_failing_.exchange(false)) LogInfo("renewed the S3 credentials");
  const MutexLock lock(mu_);
  InstallCredentials(fresh.value_or(used));
  reloading_ = false;
  reloaded_.NotifyAll();
  return credentials_ != used;
}

// Exponential backoff. The result is between 50% and 100% of it, so that clients do not retry in step.
Duration Client::Backoff(size_t attempts) {
  Duration most = options_.initial_backoff;
  for (size_t i = 1; i < attempts && most < options_.max_backoff; ++i) most *= 2;
  most = std::min(most, options_.max_backoff);
  MutexLock lock(mu_);
  return most / 2 + Duration(static_cast<int64_t>(random_() % static_cast<uint64_t>(most.count() / 2 + 1)));
}

// Logs once when a lane starts to fail, and once when it recovers.
void Client::LogAvailability(const Request& r, bool gave_up) {
  std::atomic<bool>& failing = failing_[static_cast<size_t>(r.exchange.lane)];
  if (gave_up) {
    ++failures_;
    if (!failing.exchange(true)) LogError("S3 requests are failing despite retries", {{"error", r.status}});
  } else if (failing.load(std::memory_order_relaxed) && failing.exchange(false)) {
    LogInfo("S3 requests work again", {{"request", Context(r.exchange.method, r.key).what}});
  }
}

Status Client::Put(const std::string& key, const BufferList& body, bool if_absent) {
  UploadRequirements known;
  {
    MutexLock lock(mu_);
    known = upload_requirements_;
  }
  UploadNegotiation negotiation(options_.object_settings, known, !options_.sign_payload);
  Status rejected;  // The error of the first attempt. Later errors only reject guessed headers.
  for (;;) {
    const UploadRequirements& requirements = negotiation.current();
    Failure failure;
    Status s = PutOnce(key, body, if_absent, requirements, &failure);
    if (s.ok()) break;
    if (!IsRequestRejected(failure)) return s;
    if (rejected.ok()) rejected = std::move(s);
    if (!negotiation.Advance(failure)) return rejected;
  }
  if (negotiation.current() == known) return {};
  {
    MutexLock lock(mu_);
    if (std::exchange(upload_requirements_, negotiation.current()) == negotiation.current()) return {};
  }
  const UploadRequirements& found = negotiation.current();
  LogInfo("adapted the upload headers to the bucket's rules",
          {{"bucket", options_.bucket},
           {"content_md5", found.content_md5},
           {"sse_s3", found.sse_s3},
           {"bucket_owner_full_control", found.owner_acl}});
  return {};
}

Status Client::PutIfAbsent(const std::string& key, const BufferList& body) {
  if (conditional_writes_) {
    const Status s = Put(key, body, /*if_absent=*/true);
    if (s.code() != Code::kNotSupported) return s;
    conditional_writes_ = false;
  }
  const auto size = Head(key);
  if (size) return {Code::kExists, Context("PUT", key).what + ": the key exists"};
  if (size.error().code() ==
      Code::kAccessDenied) {  // A policy may let a mount write backups but not read them.
    bool listed = false;
    RETURN_IF_ERROR(List(key, "", [&](const ListedObject& object) {
      listed = object.key == key;
      return false;
    }));
    if (!listed) return Put(key, body);
  }
  return size.error().code() == Code::kNotFound ? Put(key, body) : size.error();
}

Status Client::PutOnce(const std::string& key, const BufferList& body, bool if_absent,
                       const UploadRequirements& requirements, Failure* failure) {
  Request r(Kind::kPut, Lane::kUpload, "PUT", key);
  r.exchange.body = &body;
  r.headers = ObjectHeaders(options_.object_settings, requirements);
  r.has_checksum = !options_.sign_payload;
  // MD5 takes longer than the rest of an upload's CPU work, so it is sent only to buckets that require it.
  if (requirements.content_md5) {
    r.headers.emplace_back("Content-MD5", Md5Base64(body));
  } else if (r.has_checksum) {
    r.headers.emplace_back("x-amz-checksum-crc32c", Crc32cBase64(body));
  }
  if (if_absent) r.headers.emplace_back("If-None-Match", "*");
  Execute(&r);
  *failure = r.failure;
  return r.status;
}

Result<std::string> Client::Get(const std::string& key) {
  Request r(Kind::kGet, Lane::kDownload, "GET", key);
  Execute(&r);
  RETURN_IF_ERROR(r.status);
  return std::move(r.exchange.text);
}

Status Client::Read(std::span<RangeRead> reads) {
  std::vector<std::unique_ptr<Request>> requests;
  std::vector<Request*> pointers;
  for (RangeRead& read : reads) {
    auto& r = requests.emplace_back(std::make_unique<Request>(Kind::kGet, Lane::kDownload, "GET", read.key));
    const std::string range = read.from_end
                                  ? fmt::format("bytes=-{}", read.bytes)
                                  : fmt::format("bytes={}-{}", read.offset, read.offset + read.bytes - 1);
    r->headers.emplace_back("Range", range);
    r->exchange.into = FirstBytes(read.into, read.bytes);
    pointers.push_back(r.get());
  }
  Execute(pointers);
  // Some servers, such as rclone, reject a suffix range that is longer than the object. Read the whole object
  // then.
  pointers.clear();
  for (size_t i = 0; i < reads.size(); ++i) {
    RangeRead& read = reads[i];
    if (!read.from_end || requests[i]->status.code() != Code::kInvalid) continue;
    requests[i] = std::make_unique<Request>(Kind::kGet, Lane::kDownload, "GET", read.key);
    requests[i]->exchange.into = FirstBytes(read.into, read.bytes);
    pointers.push_back(requests[i].get());
  }
  if (!pointers.empty()) Execute(pointers);
  Status first;
  for (size_t i = 0; i < reads.size(); ++i) {
    const Request& r = *requests[i];
    RangeRead& read = reads[i];
    read.status = r.status;
    read.received = r.exchange.received;
    if (read.status.ok()) {
      // rclone replies to a ranged GET with 200 instead of 206.
      if (const auto range = ParseContentRange(r.exchange.Header("content-range"))) {
        read.first = range->first;
        read.total = range->total;
      } else if (r.exchange.status == 206) {
        read.status = {Code::kIo,
                       Context("GET", read.key).what + ": the partial reply has no Content-Range header"};
      } else {  // The reply is the whole object.
        read.first = 0;
        read.total = read.received;
      }
      if (read.status.ok() && !read.from_end && read.first != read.offset)
        read.status = {Code::kIo, Context("GET", read.key).what + ": the store returned the wrong range"};
    }
    if (first.ok()) first = read.status;
  }
  return first;
}

Result<uint64_t> Client::Head(const std::string& key) {
  Request r(Kind::kHead, Lane::kControl, "HEAD", key);
  Execute(&r);
  if (r.status.code() == Code::kNotSupported) {  // A ranged GET reports the size too.
    char first_byte = 0;
    RangeRead read{.key = key, .bytes = 1, .into = {{&first_byte, 1}}};
    const Status s = Read(std::span(&read, 1));
    if (s.code() == Code::kInvalid) return uint64_t{0};  // Only an empty object has no first byte.
    RETURN_IF_ERROR(s);
    return read.total;
  }
  RETURN_IF_ERROR(r.status);
  const std::string text = r.exchange.Header("content-length");
  uint64_t bytes = 0;
  auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), bytes);
  if (error != std::errc())
    return Fail(Code::kIo, Context("HEAD", key).what + ": the reply has no valid Content-Length header");
  return bytes;
}

Status Client::Delete(const std::string& key) {
  Request r(Kind::kDelete, Lane::kControl, "DELETE", key);
  Execute(&r);
  return r.status.code() == Code::kNotFound ? Status() : r.status;
}

Status Client::DeleteMany(std::span<const std::string> keys) {
  Status first;
  bool unavailable = false;  // Stop then, because each further request would wait for its own timeout.
  auto record = [&](Status s) {
    unavailable = s.code() == Code::kUnavailable;
    if (first.ok()) first = std::move(s);
  };
  while (!keys.empty() && !unavailable) {
    const auto batch = keys.first(std::min(keys.size(), kMaxDeleteBatch));
    keys = keys.subspan(batch.size());
    if (batch.size() > 1 && !no_delete_many_) {
      Status s = DeleteBatch(batch);
      if (s.code() != Code::kNotSupported) {
        record(std::move(s));
        continue;
      }
    }
    for (auto key = batch.begin(); key != batch.end() && !unavailable; ++key) {
      Status s = Delete(*key);
      // If single deletes fail too, the cause is not the batch request, which is worth trying again later.
      if (s.ok() && batch.size() > 1) no_delete_many_ = true;
      record(std::move(s));
    }
  }
  return first;
}

Status Client::DeleteBatch(std::span<const std::string> keys) {
  std::vector<std::string> left(keys.begin(), keys.end());
  const SteadyTime began = Clock::System().Steady();
  for (size_t attempts = 1;; ++attempts) {
    const BufferList body{BufferSlice::CopyOf(DeleteRequest(left))};
    Request r(Kind::kDeleteMany, Lane::kControl, "POST", "");
    r.query = {{"delete", ""}};
    r.headers = {{"Content-MD5", Md5Base64(body)}, {"Content-Type", "application/xml"}};
    r.exchange.body = &body;
    const Credentials used = CurrentCredentials();
    Execute(&r);
    if (!r.status.ok() && (IsRequestRejected(r.failure) || r.status.code() == Code::kNotFound))
      return {Code::kNotSupported, r.status.message()};
    RETURN_IF_ERROR(r.status);
    auto failures = ParseDeleteResult(r.exchange.text);
    if (!failures) return {Code::kIo, Context("POST", "?delete").what + ": " + failures.error().message()};
    std::erase_if(*failures, [](const DeleteFailure& f) { return f.code == "NoSuchKey"; });
    if (failures->empty()) return {};
    // S3 reports revoked credentials for each key of the batch.
    const bool renewed =
        MayBeCredentials({.status = 200, .code = failures->front().code}) && ReloadCredentials(used);
    const bool retry = renewed || std::ranges::all_of(*failures, [](const auto& f) {
                         return MayRetry({.status = 200, .code = f.code});
                       });
    if (!retry || Clock::System().Steady() - began >= options_.retry_total) {
      const DeleteFailure& f = failures->front();
      return ToStatus({.status = 200, .code = f.code, .message = f.message}, Context("DELETE", f.key));
    }
    left.clear();
    for (const auto& f : *failures) left.push_back(f.key);
    ++retries_;
    if (!Wait(Backoff(attempts)))
      return {Code::kUnavailable,
              Context("POST", "?delete").what + ": aborted because the process is exiting"};
  }
}

Status Client::List(const std::string& prefix, const std::string& after,
                    const std::function<bool(const ListedObject&)>& visit) {
  std::string token;         // The continuation token of ListObjectsV2.
  std::string last = after;  // The last key that was visited. Version 1 continues after it.
  bool version_2 = !no_list_v2_;
  for (;;) {
    Request r(Kind::kList, Lane::kControl, "GET", "");
    r.query = {{"prefix", prefix}};
    if (version_2) r.query.insert(r.query.end(), {{"list-type", "2"}, {"encoding-type", "url"}});
    if (version_2 && !token.empty()) {
      r.query.emplace_back("continuation-token", token);
    } else if (!last.empty()) {
      r.query.emplace_back(version_2 ? "start-after" : "marker", last);
    }
    Execute(&r);
    if (version_2 && !r.status.ok() && IsRequestRejected(r.failure) && r.failure.status != 403) {
      version_2 = false;
      continue;
    }
    RETURN_IF_ERROR(r.status);
    if (!version_2) no_list_v2_ = true;
    auto page = ParseListPage(r.exchange.text);
    if (!page) return {Code::kIo, Context("LIST", prefix).what + ": " + page.error().message()};
    const std::string previous_last = last;
    for (const auto& object : page->objects) {
      if (object.key <= after) continue;  // A store without version 2 ignores start-after.
      if (!visit(object)) return {};
      last = object.key;
    }
    if (!page->truncated) return {};
    if (version_2 && page->next.empty()) {  // The store ignored list-type and replied with version 1.
      version_2 = false;
      continue;
    }
    if (version_2 ? page->next == token : last == previous_last)
      return {Code::kIo, Context("LIST", prefix).what + ": the store returned the same page twice"};
    token = page->next;
  }
}

}  // namespace curvefs::object::s3
