#include "store/cloud/client.h"

#include <absl/cleanup/cleanup.h>

#include <algorithm>
#include <charconv>
#include <deque>
#include <optional>

#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "common/base/log.h"
#include "common/base/wording.h"
#include "store/cloud/credential_providers.h"
#include "store/cloud/http.h"
#include "store/cloud/signer.h"

namespace curvefs::store::cloud {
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

Operation WithBody(Operation operation, const BufferList& body) {
  if (!body.empty()) operation.body = &body;
  return operation;
}

// Returns the first error. Stops if the store is unavailable, because each batch would wait for its own
// timeout.
Status InBatches(std::span<const std::string> keys, size_t size, const auto& process) {
  Status first;
  for (size_t i = 0; i < keys.size(); i += size) {
    const Status s = process(keys.subspan(i, std::min(size, keys.size() - i)));
    if (first.ok()) first = s;
    if (s.code() == Code::kUnavailable) break;
  }
  return first;
}

}  // namespace

// The state of one request across its attempts.
struct Client::Request {
  const BufferList encoded_body;
  const Operation operation;
  const SignableRequest encoded;
  Exchange exchange;  // The creator may set `into`.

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

  Request(const Protocol& protocol, Lane lane, Operation op)
      : encoded_body(protocol.EncodeBody(op)),
        operation(WithBody(std::move(op), encoded_body)),
        encoded(protocol.Encode(operation)),
        exchange{.lane = lane, .method = encoded.method, .body = operation.body} {}
};

Result<std::unique_ptr<Client>> Client::Make(ClientOptions options, CredentialSource source,
                                             const Clock& clock) {
  if (options.payload == Payload::kUnsigned && !options.endpoint.tls) {
    return Fail(Code::kInvalid,
                "unsigned S3 payloads require an https:// endpoint, because nothing else protects the data "
                "in transit");
  }
  ASSIGN_OR_RETURN(auto credentials, source());
  if (!(credentials.bearer_token + credentials.sas_token).empty() &&
      !IsTrustedForSecrets(options.endpoint.ToString())) {
    return Fail(
        Code::kInvalid,
        fmt::format("an access token must not be sent to {} without encryption; use an https:// endpoint",
                    options.endpoint.ToString()));
  }
  return std::unique_ptr<Client>(
      new Client(std::move(options), std::move(source), std::move(credentials), clock));
}

Client::Client(ClientOptions options, CredentialSource source, Credentials credentials, const Clock& clock)
    : options_(std::move(options)),
      protocol_(ProtocolOf(options_.provider)),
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
  std::string what =
      std::string(method) + " " + Location{options_.bucket, std::string(key), options_.provider}.ToString();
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
  const Address address =
      redirect ? Address{endpoint.authority, redirect->path}
               : protocol_.Locate(request->operation, endpoint, configured.style, options_.bucket);
  const std::string& region = request->redirect_region.empty() ? configured.region : request->redirect_region;
  SignableRequest sign = request->encoded;
  sign.path = address.path;
  sign.headers.emplace_back("Host", address.host);
  protocol_.Authorize(request->operation, credentials, clock_.Wall(), region, &sign);

  e.headers.clear();
  for (const auto& [name, value] : sign.headers) e.headers.push_back(name + ": " + value);
  e.url = (endpoint.tls ? "https://" : "http://") + address.host + address.path;
  if (!sign.query.empty()) e.url += "?" + CanonicalQuery(sign.query);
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
      LogDebug("retrying an S3 request",
               {{"key", r->operation.key}, {"attempts", r->attempts}, {"error", r->status}});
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
  if (temporary && protocol_.features().redirects && r->redirects < kMaxRedirects) {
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
  ++requests_[static_cast<size_t>(r->operation.kind)];
  r->transient = false;
  protocol_.CorrectStatus(r->operation, &r->exchange);
  if (FollowRedirect(r)) return true;
  if (Succeeded(r->exchange, protocol_)) {
    worked_ = true;
    succeeded_at_[static_cast<size_t>(r->exchange.lane)] = Clock::System().Steady();
    transport_.FailFastUntil(r->exchange.lane, SteadyTime());
    r->status = {};
    LogAvailability(*r, false);
    return false;
  }
  r->failure = FailureOf(r->exchange, protocol_);
  ++errors_[static_cast<size_t>(ClassOf(r->failure))];
  const bool blamed = BlamesCredentials(r->failure);
  if (MayBeCredentials(r->failure) && ReloadCredentials(used) &&
      !std::exchange(r->reloaded_credentials, true))
    return true;
  r->status = ToStatus(r->failure, Context(r->exchange.method, r->operation.key));
  // Credentials that used to work are probably being rotated, so wait for the new ones.
  r->transient = MayRetry(r->failure) || (blamed && worked_);
  if (!r->transient) return false;
  if (IsCancelled()) {
    r->status = {Code::kUnavailable,
                 Context(r->exchange.method, r->operation.key).what + ": " + CancelledError().message()};
    return false;
  }
  const Duration tried = Clock::System().Steady() - *r->began;
  // An attempt that lasted longer than the stall timeout was making progress over a slow connection.
  const Duration stall = options_.transport.stall_timeout;
  r->slow =
      r->exchange.took > stall * 3 / 2 && r->exchange.active > stall / 2 && r->attempts < kMaxSlowAttempts;
  if ((RetryTimeLeft(*r) > Duration(0) || r->slow) && Wait(Duration(0))) return true;
  RecordTimeout(*r);
  r->status = {r->status.code(), fmt::format("{} (tried {} in {})", r->status.message(),
                                             CountOf(r->attempts, "time"), FormatDuration(tried))};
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
    LogInfo("S3 requests work again", {{"request", Context(r.exchange.method, r.operation.key).what}});
  }
}

Status Client::Put(const std::string& key, const BufferList& body, bool if_absent,
                   const std::string& if_version) {
  return StatusOnly(StartUpload(
      {.kind = Kind::kPut, .key = key, .body = &body, .if_absent = if_absent, .if_version = if_version}));
}

Result<std::unique_ptr<Client::Request>> Client::StartUpload(Operation operation) {
  operation.sign_payload = options_.payload != Payload::kUnsigned;
  operation.settings = options_.object_settings;
  UploadRequirements known;
  {
    MutexLock lock(mu_);
    known = upload_requirements_;
  }
  constexpr size_t kMinCrc32cBytes = 256 << 10;  // The SHA-256 of a smaller body costs less than its request.
  const bool wants_crc32c = options_.payload == Payload::kAuto && protocol_.features().upload_requirements &&
                            !known.content_md5 && TotalSize(*operation.body) >= kMinCrc32cBytes;
  // The other uploads briefly await the reply to the first, or a whole burst would need both checksums.
  if (wants_crc32c && crc32c_support_ == Crc32cSupport::kUnknown) {
    const MutexLock lock(mu_);
    const bool first = crc32c_reply_due_ == SteadyTime();
    if (first) crc32c_reply_due_ = Clock::System().Steady() + std::chrono::seconds(1);
    while (!first && Clock::System().Steady() < crc32c_reply_due_)
      crc32c_replied_.WaitUntil(mu_, crc32c_reply_due_);
  }
  Crc32cSupport support = crc32c_support_;
  const bool tries_crc32c = wants_crc32c && support != Crc32cSupport::kNone;
  if (tries_crc32c) {
    Operation checked = operation;
    checked.requirements = known;
    checked.send_crc32c = true;
    checked.sign_payload = support == Crc32cSupport::kUnknown;
    auto r = std::make_unique<Request>(protocol_, Lane::kUpload, checked);
    const absl::Cleanup wake_others = [this, unknown = support == Crc32cSupport::kUnknown] {
      if (!unknown) return;
      const MutexLock lock(mu_);
      crc32c_reply_due_ = Clock::System().Steady();
      crc32c_replied_.NotifyAll();
    };
    Execute(r.get());
    if (r->status.ok()) {
      if (!r->exchange.Header("x-amz-checksum-crc32c").empty()) {
        crc32c_support_.compare_exchange_strong(support, Crc32cSupport::kVerifies);
      } else if (crc32c_support_.exchange(Crc32cSupport::kNone) == Crc32cSupport::kVerifies) {
        LogWarning("the store no longer confirms the CRC-32C of uploads; signing their data instead",
                   {{"object", operation.key}});
      }
      return r;
    }
    if (!IsRequestRejected(r->failure)) return Fail(r->status);
  }
  UploadNegotiation negotiation(options_.object_settings, known, !operation.sign_payload);
  Status rejected;  // The error of the first attempt. Later errors only reject guessed headers.
  std::unique_ptr<Request> r;
  for (;;) {
    operation.requirements = negotiation.current();
    r = std::make_unique<Request>(protocol_, Lane::kUpload, operation);
    Execute(r.get());
    if (r->status.ok()) break;
    if (!protocol_.features().upload_requirements || !IsRequestRejected(r->failure)) return Fail(r->status);
    if (rejected.ok()) rejected = r->status;
    if (!negotiation.Advance(r->failure)) return Fail(rejected);
  }
  if (negotiation.current() == known) {
    if (tries_crc32c) crc32c_support_ = Crc32cSupport::kNone;
    return r;
  }
  {
    MutexLock lock(mu_);
    if (std::exchange(upload_requirements_, negotiation.current()) == negotiation.current()) return r;
  }
  const UploadRequirements& found = negotiation.current();
  LogInfo("adapted the upload headers to the bucket's rules",
          {{"bucket", options_.bucket},
           {"content_md5", found.content_md5},
           {"sse_s3", found.sse_s3},
           {"bucket_owner_full_control", found.owner_acl}});
  return r;
}

Result<std::string> Client::Upload(const std::string& key, const ObjectProperties& properties,
                                   const std::optional<std::string>& expected, const UploadSource& read) {
  BufferList body;
  Operation put{.kind = Kind::kPut,
                .key = key,
                .body = &body,
                .if_absent = expected == "",
                .if_version = expected.value_or(""),
                .properties = &properties};
  if (properties.bytes <= kUploadPartBytes) {
    ASSIGN_OR_RETURN(body, read(0, properties.bytes));
    ASSIGN_OR_RETURN(const auto whole, StartUpload(put));
    return protocol_.VersionOf(whole->exchange);
  }
  if (!protocol_.features().upload_sessions) return UploadParts(put, read);
  put.step.type = UploadStep::kBegin;
  ASSIGN_OR_RETURN(const auto begun, StartUpload(put));
  put.step.id = protocol_.UploadIdOf(begun->exchange);
  if (put.step.id.empty()) return Fail(Code::kIo, Context("POST", key).what + ": the reply has no upload id");
  auto version = UploadParts(put, read);
  if (version) return version;
  // The store charges for the parts until the upload is aborted, so a cancelled thread tries that too.
  const SteadyTime until = Clock::System().Steady() + 2 * kFailFastTimeout;
  const CancellationScope briefly([until] { return Clock::System().Steady() > until; });
  Request abort(protocol_, Lane::kControl, {.kind = Kind::kDelete, .key = key, .step = {.id = put.step.id}});
  Execute(&abort);
  return version;
}

Result<std::string> Client::UploadParts(Operation put, const UploadSource& read) {
  constexpr uint64_t kMaxParts = 10'000, kBytesInFlight = 4 * kUploadPartBytes;
  const bool parallel = protocol_.features().parallel_parts;
  const uint64_t bytes = put.properties->bytes;
  const uint64_t part_bytes = (1 + bytes / kMaxParts / kUploadPartBytes) * kUploadPartBytes;
  std::vector<std::string> versions;
  UploadStep& step = put.step;
  for (step.type = UploadStep::kPart; step.offset < bytes;) {
    std::deque<BufferList> bodies;
    std::deque<Request> requests;
    std::vector<Request*> pointers;
    do {
      ASSIGN_OR_RETURN(bodies.emplace_back(), read(step.offset, std::min(part_bytes, bytes - step.offset)));
      put.body = &bodies.back();
      pointers.push_back(&requests.emplace_back(protocol_, Lane::kUpload, put));
      step.offset = ++step.part * part_bytes;
    } while (parallel && step.offset < bytes && requests.size() * part_bytes < kBytesInFlight);
    Execute(pointers);
    for (const Request& r : requests) {
      RETURN_IF_ERROR(r.status);
      versions.push_back(protocol_.VersionOf(r.exchange));
    }
  }
  if (!parallel) return versions.back();
  step.type = UploadStep::kCommit;
  step.part_versions = versions;
  Request commit(protocol_, Lane::kUpload, put);
  Execute(&commit);
  RETURN_IF_ERROR(commit.status);
  return protocol_.VersionOf(commit.exchange);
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

Result<std::string> Client::Get(const std::string& key, std::string* version) {
  Request r(protocol_, Lane::kDownload, {Kind::kGet, key});
  Execute(&r);
  RETURN_IF_ERROR(r.status);
  if (version != nullptr) *version = protocol_.VersionOf(r.exchange);
  return std::move(r.exchange.text);
}

std::unique_ptr<Client::Request> Client::MakeRead(const RangeRead& read, std::string range) const {
  auto request = std::make_unique<Request>(protocol_, Lane::kDownload,
                                           Operation{.kind = Kind::kGet,
                                                     .key = read.key,
                                                     .range = std::move(range),
                                                     .if_version = read.if_version,
                                                     .version_id = read.version_id});
  request->exchange.into = FirstBytes(read.into, read.bytes);
  return request;
}

Status Client::Read(std::span<RangeRead> reads) {
  std::vector<std::unique_ptr<Request>> requests;
  std::vector<Request*> pointers;
  for (const RangeRead& read : reads) {
    if (!read.from_end) {
      requests.push_back(
          MakeRead(read, fmt::format("bytes={}-{}", read.offset, read.offset + read.bytes - 1)));
    } else if (protocol_.features().suffix_ranges) {
      requests.push_back(MakeRead(read, fmt::format("bytes=-{}", read.bytes)));
    } else {
      requests.push_back(
          std::make_unique<Request>(protocol_, Lane::kDownload, Operation{Kind::kHead, read.key}));
    }
    pointers.push_back(requests.back().get());
  }
  Execute(pointers);
  // A suffix needs a second request after HEAD. So does one that is longer than the object, on servers that
  // reject it, such as rclone.
  pointers.clear();
  for (size_t i = 0; i < reads.size(); ++i) {
    const RangeRead& read = reads[i];
    std::string range;
    if (requests[i]->operation.kind == Kind::kHead) {
      const auto size = SizeFrom(*requests[i]);
      requests[i]->status = StatusOnly(size);
      if (!size) continue;
      if (*size > read.bytes) range = fmt::format("bytes={}-{}", *size - read.bytes, *size - 1);
    } else if (!read.from_end || requests[i]->status.code() != Code::kInvalid) {
      continue;
    }
    requests[i] = MakeRead(read, std::move(range));
    pointers.push_back(requests[i].get());
  }
  if (!pointers.empty()) Execute(pointers);
  Status first;
  for (size_t i = 0; i < reads.size(); ++i) {
    const Request& r = *requests[i];
    RangeRead& read = reads[i];
    read.status = r.status;
    read.received = r.exchange.received;
    // Some stores ignore the condition.
    if (read.status.ok() && !read.if_version.empty() && protocol_.VersionOf(r.exchange) != read.if_version)
      read.status = {Code::kExists, Context("GET", read.key).what + ": the object has another version"};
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
  Request r(protocol_, Lane::kControl, {Kind::kHead, key});
  Execute(&r);
  if (r.status.code() != Code::kNotSupported) return SizeFrom(r);
  char first_byte = 0;  // A ranged GET reports the size too.
  RangeRead read{.key = key, .bytes = 1, .into = {{&first_byte, 1}}};
  const Status s = Read(std::span(&read, 1));
  if (s.code() == Code::kInvalid) return uint64_t{0};  // Only an empty object has no first byte.
  RETURN_IF_ERROR(s);
  return read.total;
}

Result<uint64_t> Client::SizeFrom(const Request& r) const {
  RETURN_IF_ERROR(r.status);
  const std::string text = protocol_.SizeOf(r.exchange);
  uint64_t bytes = 0;
  auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), bytes);
  if (error != std::errc())
    return Fail(Code::kIo,
                Context("HEAD", r.operation.key).what + ": the reply has no valid Content-Length header");
  return bytes;
}

Result<ObjectInfo> Client::Describe(const std::string& key, const std::string& metadata_name) {
  Request r(protocol_, Lane::kDownload, {Kind::kHead, key});
  Execute(&r);
  ASSIGN_OR_RETURN(const uint64_t bytes, SizeFrom(r));
  return ObjectInfo{bytes, protocol_.VersionOf(r.exchange), protocol_.MetadataOf(r.exchange, metadata_name)};
}

Result<std::string> Client::FindVersion(const std::string& key, const std::string& version) {
  if (!protocol_.features().version_ids) return Fail(Code::kNotFound);
  for (Operation list{.kind = Kind::kList, .prefix = key, .versions = true};;) {
    Request r(protocol_, Lane::kControl, list);
    Execute(&r);
    const Result<ListPage> page =
        r.status.ok() ? protocol_.ParseListing(list, r.exchange.text) : Fail(r.status);
    // A store without versions, or a policy that hides them, rejects the first request in one of many ways.
    if (!page && list.after.empty() && r.status.code() != Code::kUnavailable) return Fail(Code::kNotFound);
    if (!page) return Fail(r.status.ok() ? Code::kIo : r.status.code(), page.error().message());
    for (const ListedObject& object : page->objects) {
      if (object.key == key && object.version == version) return object.version_id;
    }
    // The versions of longer keys come last.
    if (!page->truncated || (!page->objects.empty() && page->objects.back().key != key))
      return Fail(Code::kNotFound);
    if (page->marker.empty() || (page->marker == list.after && page->version_marker == list.version_id))
      return Fail(Code::kIo,
                  Context("LIST", key).what + ": the store does not name the next page of versions");
    list.after = page->marker;
    list.version_id = page->version_marker;
  }
}

Status Client::Delete(const std::string& key, const std::string& if_version) {
  Request r(protocol_, Lane::kControl, {.kind = Kind::kDelete, .key = key, .if_version = if_version});
  Execute(&r);
  return r.status.code() == Code::kNotFound ? Status() : r.status;
}

Status Client::DeleteMany(std::span<const std::string> keys) {
  return InBatches(keys, kMaxDeleteBatch, [this](std::span<const std::string> batch) {
    if (batch.size() == 1 || !protocol_.features().batch_deletes || no_delete_many_) return DeleteEach(batch);
    Status s = DeleteBatch(batch);
    if (s.code() != Code::kNotSupported) return s;
    s = DeleteEach(batch);
    // If single deletes fail too, the cause is not the batch request, which is worth trying again later.
    if (s.ok()) no_delete_many_ = true;
    return s;
  });
}

Status Client::DeleteEach(std::span<const std::string> keys) {
  const size_t concurrency = options_.transport.max_in_flight[static_cast<size_t>(Lane::kControl)];
  return InBatches(keys, concurrency, [this](std::span<const std::string> batch) {
    std::deque<Request> requests;
    std::vector<Request*> pointers;
    for (const std::string& key : batch)
      pointers.push_back(&requests.emplace_back(protocol_, Lane::kControl, Operation{Kind::kDelete, key}));
    Execute(pointers);
    for (const Request& r : requests) {
      if (!r.status.ok() && r.status.code() != Code::kNotFound) return r.status;
    }
    return Status();
  });
}

Status Client::DeleteBatch(std::span<const std::string> keys) {
  std::vector<std::string> left(keys.begin(), keys.end());
  const SteadyTime began = Clock::System().Steady();
  for (size_t attempts = 1;; ++attempts) {
    const BufferList body{BufferSlice::CopyOf(DeleteRequest(left))};
    Request r(protocol_, Lane::kControl, {.kind = Kind::kDeleteMany, .body = &body});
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
                    const std::function<bool(const ListedObject&)>& visit, bool delimited) {
  Operation list{.kind = Kind::kList,
                 .prefix = prefix,
                 .after = after,
                 .legacy_listing = legacy_listing_,
                 .delimited = delimited};
  std::string last = after;  // The last key that was visited.
  const auto continue_without_token = [&] {
    list = {
        .kind = Kind::kList, .prefix = prefix, .after = last, .legacy_listing = true, .delimited = delimited};
  };
  for (;;) {
    Request r(protocol_, Lane::kControl, list);
    Execute(&r);
    if (!list.legacy_listing && !r.status.ok() && IsRequestRejected(r.failure) && r.failure.status != 403) {
      continue_without_token();
      continue;
    }
    RETURN_IF_ERROR(r.status);
    if (list.legacy_listing) legacy_listing_ = true;
    auto page = protocol_.ParseListing(list, r.exchange.text);
    if (!page) return {Code::kIo, Context("LIST", prefix).what + ": " + page.error().message()};
    if (delimited) std::ranges::sort(page->objects, {}, &ListedObject::key);
    for (const auto& object : page->objects) {
      if (object.key <= list.after) continue;
      if (!visit(object)) return {};
      last = object.key;
    }
    if (!page->truncated) return {};
    if (page->next.empty() ? list.legacy_listing && last == list.after : page->next == list.page_token)
      return {Code::kIo, Context("LIST", prefix).what + ": the store returned the same page twice"};
    list.page_token = page->next;
    if (page->next.empty()) continue_without_token();  // Version 1 of S3's ListObjects has no tokens.
  }
}

}  // namespace curvefs::store::cloud
