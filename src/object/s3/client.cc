#include "object/s3/client.h"

#include <algorithm>
#include <charconv>
#include <optional>

#include "base/cancellation.h"
#include "base/log.h"
#include "object/s3/encoding.h"
#include "object/s3/http.h"
#include "object/s3/signer.h"

namespace curvefs::object::s3 {
namespace {

constexpr size_t kPartsAtOnce = 4;   // of one upload
constexpr size_t kSlowTries = 4;     // of a request that breaks after it has moved for long
constexpr size_t kMaxRedirects = 5;  // in a row

// [begin, begin + n) of a list, sharing its buffers.
BufferList Cut(const BufferList& list, uint64_t begin, uint64_t n) {
  BufferList out;
  for (const auto& slice : list) {
    if (n == 0) break;
    if (begin >= slice.size) {
      begin -= slice.size;
      continue;
    }
    const size_t take = std::min<uint64_t>(n, slice.size - begin);
    out.push_back(slice.Sub(begin, take));
    begin = 0;
    n -= take;
  }
  return out;
}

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

// One request with all its tries.
struct Client::Request {
  std::string key;
  std::vector<std::pair<std::string, std::string>> query;
  std::vector<std::pair<std::string, std::string>> headers;  // beside those that every request has
  bool has_checksum = false;                                 // among the headers: the body need not be hashed
  bool answer_may_be_error = false;                          // look into an answer of 200
  Exchange exchange;  // lane, method, body and into are set by the maker

  std::string payload_hash;  // computed once
  Status status;
  Failure failure;  // of the last try, if it failed
  size_t tries = 0;
  bool passing = false;  // the failure
  bool reread = false;   // the keys, already
  bool finished = false;
  bool slow = false;                 // the last try failed after it had made progress for a long time
  std::optional<SteadyTime> began;   // of the first try
  std::optional<Redirect> redirect;  // where the next try goes instead of the configured endpoint
  std::string redirect_region;       // the region to sign for there; empty: the configured one
  size_t redirects = 0;              // since the last try at the configured endpoint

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
                "without TLS the payload must be signed: nothing else protects it on the way");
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
      credentials_(std::move(credentials)),
      random_(std::random_device()()) {}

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
  // A retry that makes no progress ends with the time for retries.
  e.timeout = std::min(options_.request_timeout,
                       request->began && !request->slow
                           ? std::max(RetryTimeLeft(*request), kFailFastTimeout)
                           : std::max(options_.retry_total, options_.transport.stall_timeout));
  e.outcome = Exchange::Outcome::kBroken;
  e.error.clear();
  e.status = 0;
  e.answer_headers.clear();
  e.text.clear();
  e.received = 0;
}

void Client::Execute(Request* request) {
  Execute(std::span(&request, 1));
}

void Client::Execute(std::span<Request*> requests) {
  for (;;) {
    Credentials credentials;
    {
      MutexLock lock(mu_);
      credentials = credentials_;
    }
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
      ++r->tries;
      if (!r->began) r->began = now + r->exchange.waited;
      if (!Judge(r, credentials)) {
        r->finished = true;
        continue;
      }
      again = true;
      ++retries_;
      if (r->passing)
        pause =
            std::max(pause, std::min(std::max(Pause(r->tries), r->failure.retry_after), RetryTimeLeft(*r)));
    }
    if (!again) return;
    (void)Wait(pause);  // given up: the next try fails, and is the last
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

// A redirect applies to one try only. S3 sends them while the DNS name of a new bucket propagates, so a retry
// after a failure starts at the configured endpoint again.
bool Client::FollowRedirect(Request* r) {
  const Exchange& e = r->exchange;
  const bool temporary =
      e.outcome == Exchange::Outcome::kAnswered && (e.status == 302 || e.status == 307 || e.status == 308);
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

bool Client::Judge(Request* r, const Credentials& used) {
  ++requests_[static_cast<size_t>(r->kind)];
  r->passing = false;
  if (FollowRedirect(r)) return true;
  const bool hidden_error = r->answer_may_be_error && ParseError(r->exchange.text).code != "";
  if (Succeeded(r->exchange) && !hidden_error) {
    worked_ = true;
    succeeded_at_[static_cast<size_t>(r->exchange.lane)] = Clock::System().Steady();
    transport_.FailFastUntil(r->exchange.lane, SteadyTime());
    r->status = {};
    Report(*r, false);
    return false;
  }
  r->failure = hidden_error ? FailureIn(r->exchange) : FailureOf(r->exchange);
  ++errors_[static_cast<size_t>(ClassOf(r->failure))];
  const bool blamed = BlamesCredentials(r->failure);
  if (MayBeCredentials(r->failure) && Reread(used) && !std::exchange(r->reread, true)) return true;
  r->status = ToStatus(r->failure, Context(r->exchange.method, r->key));
  // Keys that have worked are replaced by somebody, soon.
  r->passing = MayRetry(r->failure) || (blamed && worked_);
  if (!r->passing) return false;
  if (IsCancelled()) {
    r->status = {Code::kUnavailable,
                 Context(r->exchange.method, r->key).what + ": " + CancelledError().message()};
    return false;
  }
  const Duration tried = Clock::System().Steady() - *r->began;
  // One that took longer than standing still is allowed to was moving, over a slow line.
  const Duration stall = options_.transport.stall_timeout;
  r->slow = r->exchange.took > stall * 3 / 2 && r->exchange.active > stall / 2 && r->tries < kSlowTries;
  if ((RetryTimeLeft(*r) > Duration(0) || r->slow) && Wait(Duration(0))) return true;
  NoteTimeout(*r);
  r->status = {r->status.code(), r->status.message() + " (tried " + std::to_string(r->tries) + " times in " +
                                     std::to_string(tried / std::chrono::seconds(1)) + " s)"};
  Report(*r, true);
  return false;
}

Duration Client::RetryTimeLeft(const Request& r) const {
  const Duration total = transport_.FailsFast(r.exchange.lane) ? kFailFastTimeout : options_.retry_total;
  return *r.began + total - Clock::System().Steady();
}

// Requests that fail fast do not extend the period. Otherwise a store that recovers with a latency above
// kFailFastTimeout would never be used again.
void Client::NoteTimeout(const Request& r) {
  constexpr Duration kShortestPeriod = std::chrono::seconds(30);
  const Lane lane = r.exchange.lane;
  if (options_.retry_total < kFailFastTimeout || transport_.FailsFast(lane)) return;
  if (succeeded_at_[static_cast<size_t>(lane)].load() > *r.began) return;  // only this object is affected
  transport_.FailFastUntil(lane, Clock::System().Steady() + std::max(options_.retry_total, kShortestPeriod));
}

// Whether there are other keys now than those that were used.
bool Client::Reread(const Credentials& used) {
  auto fresh = source_();
  MutexLock lock(mu_);
  if (fresh) credentials_ = *std::move(fresh);
  return !(credentials_ == used);
}

// Doubling, and random between a half and the whole, so that clients do not come back together.
Duration Client::Pause(size_t tries) {
  Duration most = options_.first_pause;
  for (size_t i = 1; i < tries && most < options_.longest_pause; ++i) most *= 2;
  most = std::min(most, options_.longest_pause);
  MutexLock lock(mu_);
  return most / 2 + Duration(static_cast<int64_t>(random_() % static_cast<uint64_t>(most.count() / 2 + 1)));
}

// In the log once when the store is away for long, and once when it is back.
void Client::Report(const Request& r, bool gave_up) {
  std::atomic<bool>& failing = failing_[static_cast<size_t>(r.exchange.lane)];
  if (gave_up) {
    ++failures_;
    if (!failing.exchange(true)) Log(LogLevel::kError, "the object store fails: " + r.status.ToString());
  } else if (failing.load(std::memory_order_relaxed) && failing.exchange(false)) {
    Log(LogLevel::kInfo, "the object store works again: " + Context(r.exchange.method, r.key).what);
  }
}

Status Client::Put(const std::string& key, const BufferList& body, bool if_absent) {
  UploadRequirements known;
  {
    MutexLock lock(mu_);
    known = upload_requirements_;
  }
  const bool in_parts = TotalSize(body) > options_.part_bytes;
  UploadNegotiation negotiation(options_.object_settings, known, !options_.sign_payload);
  Status rejected;  // the reply to the first attempt; the later ones only reject our guesses
  for (;;) {
    const UploadRequirements& requirements = negotiation.current();
    Failure failure;
    Status s = in_parts ? PutParts(key, body, if_absent, requirements, &failure)
                        : PutWhole(key, body, if_absent, requirements, &failure);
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
  Log(LogLevel::kInfo, "adapted the upload headers to the bucket's rules bucket=" + options_.bucket + " " +
                           negotiation.current().ToString());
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
  return size.error().code() == Code::kNotFound ? Put(key, body) : size.error();
}

// MD5 takes longer than the rest of an upload's CPU work, so it is sent only to buckets that require it.
void Client::AddDigest(Request* r, const UploadRequirements& requirements) {
  if (requirements.content_md5) {
    r->headers.emplace_back("Content-MD5", Md5Base64(*r->exchange.body));
  } else if (r->has_checksum) {
    r->headers.emplace_back("x-amz-checksum-crc32c", Crc32cBase64(*r->exchange.body));
  }
}

Status Client::PutWhole(const std::string& key, const BufferList& body, bool if_absent,
                        const UploadRequirements& requirements, Failure* failure) {
  Request r(Kind::kPut, Lane::kUpload, "PUT", key);
  r.exchange.body = &body;
  r.headers = ObjectHeaders(options_.object_settings, requirements);
  r.has_checksum = !options_.sign_payload;
  AddDigest(&r, requirements);
  if (if_absent) r.headers.emplace_back("If-None-Match", "*");
  Execute(&r);
  *failure = r.failure;
  return r.status;
}

Status Client::PutParts(const std::string& key, const BufferList& body, bool if_absent,
                        const UploadRequirements& requirements, Failure* failure) {
  const uint64_t total = TotalSize(body);
  const uint64_t part = std::max(options_.part_bytes, (total + kMaxParts - 1) / kMaxParts);
  Request begin(Kind::kMultipart, Lane::kControl, "POST", key);
  begin.query = {{"uploads", ""}};
  begin.headers = ObjectHeaders(options_.object_settings, requirements);
  Execute(&begin);
  if (!begin.status.ok()) *failure = begin.failure;
  RETURN_IF_ERROR(begin.status);
  auto id = ParseUploadId(begin.exchange.text);
  if (!id) return {Code::kIo, Context("POST", key).what + ": " + id.error().message()};
  auto abort = [&](const Request& failed) {
    *failure = failed.failure;
    Request r(Kind::kMultipart, Lane::kControl, "DELETE", key);  // else its parts would stay, unseen
    r.query = {{"uploadId", *id}};
    Execute(&r);
    return failed.status;
  };

  std::vector<std::string> etags;
  for (uint64_t at = 0; at < total;) {
    std::vector<BufferList> bodies;
    std::vector<std::unique_ptr<Request>> parts;
    std::vector<Request*> pointers;
    for (; at < total && bodies.size() < kPartsAtOnce; at += part)
      bodies.push_back(Cut(body, at, std::min(part, total - at)));
    for (size_t i = 0; i < bodies.size(); ++i) {
      auto& r = parts.emplace_back(std::make_unique<Request>(Kind::kMultipart, Lane::kUpload, "PUT", key));
      r->query = {{"partNumber", std::to_string(etags.size() + i + 1)}, {"uploadId", *id}};
      r->exchange.body = &bodies[i];
      AddDigest(r.get(), requirements);
      pointers.push_back(r.get());
    }
    Execute(pointers);
    for (const auto& r : parts) {
      if (!r->status.ok()) return abort(*r);
      etags.push_back(r->exchange.Header("etag"));
    }
  }
  Request end(Kind::kMultipart, Lane::kControl, "POST", key);
  const BufferList text{BufferSlice::CopyOf(CompleteUploadRequest(etags))};
  end.query = {{"uploadId", *id}};
  end.exchange.body = &text;
  end.answer_may_be_error = true;
  if (if_absent) end.headers.emplace_back("If-None-Match", "*");
  Execute(&end);
  return end.status.ok() ? Status() : abort(end);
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
    const std::string range =
        read.from_end ? "-" + std::to_string(read.bytes)
                      : std::to_string(read.offset) + "-" + std::to_string(read.offset + read.bytes - 1);
    r->headers.emplace_back("Range", "bytes=" + range);
    r->exchange.into = FirstBytes(read.into, read.bytes);
    pointers.push_back(r.get());
  }
  Execute(pointers);
  // Some servers (rclone's) refuse the last bytes of an object that has fewer, where others give all of it.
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
      // Of a part rclone's server says 200, too, where others say 206.
      if (const auto range = ParseContentRange(r.exchange.Header("content-range"))) {
        read.first = range->first;
        read.total = range->total;
      } else if (r.exchange.status == 206) {
        read.status = {Code::kIo,
                       Context("GET", read.key).what + ": a part of an object without Content-Range"};
      } else {  // the whole, because it is not longer
        read.first = 0;
        read.total = read.received;
      }
      if (read.status.ok() && !read.from_end && read.first != read.offset)
        read.status = {Code::kIo, Context("GET", read.key).what + ": another part came than was asked for"};
    }
    if (first.ok()) first = read.status;
  }
  return first;
}

Result<uint64_t> Client::Head(const std::string& key) {
  Request r(Kind::kHead, Lane::kControl, "HEAD", key);
  Execute(&r);
  if (r.status.code() == Code::kNotSupported) {  // a ranged GET reports the size too
    char first_byte = 0;
    RangeRead read{.key = key, .bytes = 1, .into = {{&first_byte, 1}}};
    const Status s = Read(std::span(&read, 1));
    if (s.code() == Code::kInvalid) return uint64_t{0};  // only an empty object has no first byte
    RETURN_IF_ERROR(s);
    return read.total;
  }
  RETURN_IF_ERROR(r.status);
  const std::string text = r.exchange.Header("content-length");
  uint64_t bytes = 0;
  auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), bytes);
  if (error != std::errc()) return Fail(Code::kIo, Context("HEAD", key).what + ": no size in the answer");
  return bytes;
}

Status Client::Delete(const std::string& key) {
  Request r(Kind::kDelete, Lane::kControl, "DELETE", key);
  Execute(&r);
  return r.status.code() == Code::kNotFound ? Status() : r.status;
}

Status Client::DeleteMany(std::span<const std::string> keys) {
  Status first;
  bool away = false;  // then each further request would take as long as it is tried
  auto keep = [&](Status s) {
    away = s.code() == Code::kUnavailable;
    if (first.ok()) first = std::move(s);
  };
  while (!keys.empty() && !away) {
    const auto batch = keys.first(std::min(keys.size(), kMaxDeleteBatch));
    keys = keys.subspan(batch.size());
    if (batch.size() > 1 && !no_delete_many_) {
      Status s = DeleteBatch(batch);
      if (s.code() != Code::kNotSupported) {
        keep(std::move(s));
        continue;
      }
    }
    for (auto key = batch.begin(); key != batch.end() && !away; ++key) {
      Status s = Delete(*key);
      // If single deletes fail too, the cause is not the batch request, which is worth trying again later.
      if (s.ok() && batch.size() > 1) no_delete_many_ = true;
      keep(std::move(s));
    }
  }
  return first;
}

Status Client::DeleteBatch(std::span<const std::string> keys) {
  std::vector<std::string> left(keys.begin(), keys.end());
  const SteadyTime began = Clock::System().Steady();
  for (size_t tries = 1;; ++tries) {
    const std::string text = DeleteRequest(left);
    const BufferList body{BufferSlice::CopyOf(text)};
    Request r(Kind::kDeleteMany, Lane::kControl, "POST", "");
    r.query = {{"delete", ""}};
    r.headers = {{"Content-MD5", Md5Base64(text)}, {"Content-Type", "application/xml"}};
    r.exchange.body = &body;
    Credentials used;
    {
      MutexLock lock(mu_);
      used = credentials_;
    }
    Execute(&r);
    if (!r.status.ok() && (IsRequestRejected(r.failure) || r.status.code() == Code::kNotFound))
      return {Code::kNotSupported, r.status.message()};
    RETURN_IF_ERROR(r.status);
    auto failures = ParseDeleteResult(r.exchange.text);
    if (!failures) return {Code::kIo, Context("POST", "?delete").what + ": " + failures.error().message()};
    std::erase_if(*failures, [](const DeleteFailure& f) { return f.code == "NoSuchKey"; });
    if (failures->empty()) return {};
    // S3 reports revoked credentials for each key of the batch.
    const bool renewed = MayBeCredentials({.status = 200, .code = failures->front().code}) && Reread(used);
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
    if (!Wait(Pause(tries))) return {Code::kUnavailable, "deleting was given up for the end of the process"};
  }
}

Status Client::List(const std::string& prefix, const std::string& after,
                    const std::function<bool(const ListedObject&)>& visit) {
  std::string token;         // of version 2
  std::string last = after;  // the last key that was visited; version 1 continues behind it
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
      if (object.key <= after) continue;  // a store without version 2 ignores start-after
      if (!visit(object)) return {};
      last = object.key;
    }
    if (!page->truncated) return {};
    if (version_2 && page->next.empty()) {  // the store ignored list-type and replied with version 1
      version_2 = false;
      continue;
    }
    if (version_2 ? page->next == token : last == previous_last)
      return {Code::kIo, Context("LIST", prefix).what + ": the store sends the same page again"};
    token = page->next;
  }
}

}  // namespace curvefs::object::s3
