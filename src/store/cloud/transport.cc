#include "store/cloud/transport.h"

#include <curl/curl.h>
#include <pthread.h>
#include <sys/socket.h>

#include <algorithm>
#include <atomic>
#include <cstring>
#include <deque>
#include <list>
#include <optional>
#include <thread>

#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/fork_guard.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "store/cloud/http.h"

namespace curvefs::store::cloud {
namespace {

constexpr long kSendBuffer = 512 << 10;
constexpr long kReceiveBuffer = 256 << 10;
constexpr int kInitialReceiveWindow = 4 << 20;  // One object.
constexpr long kLimitedBuffer = 16 << 10;       // Smaller transfers make a bandwidth limit smoother.
constexpr long kDnsCacheSeconds = 60;           // The default of libcurl.
constexpr Duration kMaxPollTimeout = std::chrono::seconds(1);

struct Batch {  // The exchanges of one call of Run.
  Mutex mu;     // A leaf in the lock order.
  CondVar done;
  size_t left CURVEFS_GUARDED_BY(mu) = 0;
  std::atomic<bool> cancelled = false;
};
constexpr const char* kCancelled = "the request was cancelled";

// A token bucket that may be overdrawn by one step. Used by the driver thread only.
class RateLimit {
 public:
  explicit RateLimit(uint64_t bytes_per_second)
      : rate_(static_cast<double>(bytes_per_second)), most_(std::max(rate_ / 10, double{kLimitedBuffer})) {}

  bool limited() const { return rate_ > 0; }
  void Refill(SteadyTime now) {
    if (last_ != SteadyTime())
      level_ = std::min(most_, level_ + rate_ * std::chrono::duration<double>(now - last_).count());
    last_ = now;
  }
  // Returns how many of `n` bytes may be transferred now.
  size_t Allowed(size_t n) const {
    if (!limited()) return n;
    if (level_ <= 0) return 0;
    return std::min(n, std::max<size_t>(kLimitedBuffer, static_cast<size_t>(level_)));
  }
  void Spend(size_t n) { level_ -= limited() ? static_cast<double>(n) : 0; }
  Duration UntilMore() const {
    return level_ > 0 ? Duration(0)
                      : std::chrono::duration_cast<Duration>(std::chrono::duration<double>(-level_ / rate_)) +
                            std::chrono::milliseconds(1);
  }

 private:
  const double rate_, most_;
  double level_ = 0;
  SteadyTime last_;
};

// Linux starts a connection with a receive window of 64 KiB and needs many round trips to enlarge it. A
// sender that uses BBR can mistake that for the bandwidth of the link, and then stays slow for seconds.
// Raising the low-water mark enlarges the buffer at once. Unlike SO_RCVBUF, it needs no privilege and leaves
// autotuning on.
int EnlargeReceiveWindow(void*, curl_socket_t socket, curlsocktype) {
  for (const int bytes : {kInitialReceiveWindow, 1})
    (void)::setsockopt(socket, SOL_SOCKET, SO_RCVLOWAT, &bytes, sizeof bytes);
  return CURL_SOCKOPT_OK;
}

Exchange::Outcome OutcomeOf(CURLcode code) {
  switch (code) {
    case CURLE_OK:
      return Exchange::Outcome::kReplied;
    case CURLE_COULDNT_RESOLVE_HOST:
    case CURLE_COULDNT_RESOLVE_PROXY:
      return Exchange::Outcome::kNoAddress;
    case CURLE_COULDNT_CONNECT:
    case CURLE_SSL_CONNECT_ERROR:
      return Exchange::Outcome::kNoConnection;
    case CURLE_PEER_FAILED_VERIFICATION:
    case CURLE_SSL_CACERT_BADFILE:
    case CURLE_SSL_CERTPROBLEM:
    case CURLE_SSL_ISSUER_ERROR:
      return Exchange::Outcome::kUntrusted;
    case CURLE_OPERATION_TIMEDOUT:
      return Exchange::Outcome::kTimedOut;
    default:
      return Exchange::Outcome::kBroken;
  }
}

}  // namespace

std::string Exchange::Header(std::string_view name) const {
  for (const auto& [n, value] : reply_headers) {
    if (n == name) return value;
  }
  return {};
}

class Transport::Driver {
 public:
  explicit Driver(TransportOptions options);
  ~Driver();
  void Run(std::span<Exchange* const> exchanges);
  void GiveUp();
  TransportStats stats() const;
  Duration latency() const { return latency_; }
  void FailFastUntil(Lane lane, SteadyTime until) { fail_fast_until_[static_cast<size_t>(lane)] = until; }
  bool FailsFast(Lane lane, SteadyTime now) const {
    return now < fail_fast_until_[static_cast<size_t>(lane)].load();
  }

 private:
  struct Waiting {
    Exchange* exchange;
    Batch* batch;
    SteadyTime since;
  };
  struct Running {
    Driver* driver;
    Exchange* exchange;
    Batch* batch;
    CURL* easy = nullptr;
    curl_slist* headers = nullptr;
    BufferCursor sent;             // The position in the request body.
    size_t span = 0, in_span = 0;  // The position in the receive buffers.
    long status = 0;               // Set when the reply body starts.
    bool too_long = false;
    bool headers_complete = false;
    RateLimit* paused_by = nullptr;  // The bandwidth limit that has paused it.
    SteadyTime paused_since;
    SteadyTime began, deadline;
    SteadyTime progressed;    // When the deadline was last extended.
    uint64_t moved_then = 0;  // The value of `moved` at that time.
    SteadyTime window_began;  // The start of the current stall detection window.
    uint64_t moved = 0, window_moved = 0;
    char error[CURL_ERROR_SIZE] = {};
  };

  static size_t Send(char* out, size_t size, size_t count, void* running);
  static int Rewind(void* running, curl_off_t offset, int origin);
  static size_t Receive(char* data, size_t size, size_t count, void* running);
  static size_t ReceiveHeader(char* data, size_t size, size_t count, void* running);

  size_t Cancel(Batch* batch);
  void Main();
  void StartWaiting();
  void Begin(const Waiting& waiting);
  void SetUp(Running* r);
  void PauseForLimit(Running* r, RateLimit* limit);
  void ResumePaused();
  void AbortExpired();
  void CollectDone();
  void End(Running* r, CURLcode code, const char* why);
  Duration PollTimeout() const;
  SteadyTime Now() const { return Clock::System().Steady(); }

  const TransportOptions options_;
  const std::string ca_file_ = options_.ca_file.empty() ? SystemCaFile() : options_.ca_file;
  CURLM* multi_;

  mutable Mutex mu_;                                                    // A leaf in the lock order.
  std::array<std::deque<Waiting>, 3> waiting_ CURVEFS_GUARDED_BY(mu_);  // By Lane.
  bool stop_ CURVEFS_GUARDED_BY(mu_) = false;

  // Only the driver thread uses these.
  std::list<Running> running_;
  std::array<size_t, 3> running_in_ = {};
  std::vector<CURL*> idle_;
  std::deque<Running*> paused_;
  RateLimit up_, down_;
  SteadyTime now_;
  SteadyTime served_at_;                    // When the server last replied without an error of its own.
  std::optional<SteadyTime> suspected_at_;  // When a failure last suggested that its address has changed.

  std::atomic<uint64_t> exchanges_ = 0, connections_ = 0, sent_ = 0, received_ = 0, in_flight_ = 0;
  std::atomic<bool> given_up_ = false;
  std::atomic<Duration> latency_{};
  std::array<std::atomic<SteadyTime>, 3> fail_fast_until_{};  // By Lane.
  std::thread thread_;
};

Transport::Driver::Driver(TransportOptions options)
    : options_(std::move(options)),
      up_(options_.upload_bytes_per_second),
      down_(options_.download_bytes_per_second) {
  const ForkGuard guard;
  static const CURLcode initialized = curl_global_init(CURL_GLOBAL_DEFAULT);
  CURVEFS_CHECK(initialized == CURLE_OK);
  multi_ = curl_multi_init();
  CURVEFS_CHECK(multi_ != nullptr);
  size_t all = 0;
  for (size_t n : options_.max_in_flight) all += n;
  curl_multi_setopt(multi_, CURLMOPT_MAXCONNECTS, static_cast<long>(all));
  curl_multi_setopt(multi_, CURLMOPT_PIPELINING, CURLPIPE_NOTHING);
  thread_ = std::thread([this] {
    ::pthread_setname_np(::pthread_self(), "s3-transport");
    Main();
  });
}

Transport::Driver::~Driver() {
  {
    MutexLock lock(mu_);
    stop_ = true;
  }
  curl_multi_wakeup(multi_);
  thread_.join();
  CURVEFS_CHECK(running_.empty());
  const ForkGuard guard;
  for (CURL* easy : idle_) curl_easy_cleanup(easy);
  curl_multi_cleanup(multi_);
}

void Transport::Driver::GiveUp() {
  given_up_ = true;
  curl_multi_wakeup(multi_);
}

TransportStats Transport::Driver::stats() const {
  TransportStats s{exchanges_, connections_, sent_, received_, in_flight_, 0};
  MutexLock lock(mu_);
  for (const auto& lane : waiting_) s.waiting += lane.size();
  return s;
}

void Transport::Driver::Run(std::span<Exchange* const> exchanges) {
  AboutToBlock();
  Batch batch;
  {
    MutexLock lock(batch.mu);
    batch.left = exchanges.size();
  }
  {
    const SteadyTime now = Now();
    MutexLock lock(mu_);
    for (Exchange* e : exchanges) waiting_[static_cast<size_t>(e->lane)].push_back({e, &batch, now});
  }
  curl_multi_wakeup(multi_);
  RelockableMutexLock lock(batch.mu);
  while (batch.left > 0) {
    if (WaitUnlessCancelled(batch.done, batch.mu)) continue;
    lock.Unlock();
    const size_t never_started = Cancel(&batch);
    lock.Lock();
    batch.left -= never_started;
  }
}

// Removes the queued exchanges of the batch and returns their number. The driver thread ends the running
// ones.
size_t Transport::Driver::Cancel(Batch* batch) {
  batch->cancelled = true;
  curl_multi_wakeup(multi_);
  size_t removed = 0;
  MutexLock lock(mu_);
  for (auto& lane : waiting_) {
    removed += std::erase_if(lane, [batch](const Waiting& waiting) {
      if (waiting.batch != batch) return false;
      waiting.exchange->outcome = Exchange::Outcome::kTimedOut;
      waiting.exchange->error = kCancelled;
      return true;
    });
  }
  return removed;
}

void Transport::Driver::Main() {
  for (;;) {
    now_ = Now();
    if (up_.limited()) up_.Refill(now_);
    if (down_.limited()) down_.Refill(now_);
    {
      const ForkGuard guard;
      StartWaiting();
      ResumePaused();
      int still = 0;
      curl_multi_perform(multi_, &still);
      CollectDone();
      now_ = Now();
      AbortExpired();
    }
    {
      MutexLock lock(mu_);
      if (stop_ && running_.empty()) return;
      bool more = false;  // A queued exchange can start.
      for (size_t lane = 0; lane < waiting_.size(); ++lane)
        more |= !waiting_[lane].empty() && running_in_[lane] < options_.max_in_flight[lane];
      if (more) continue;
    }
    const auto timeout = std::chrono::ceil<std::chrono::milliseconds>(PollTimeout());
    curl_multi_poll(multi_, nullptr, 0, static_cast<int>(timeout.count()), nullptr);
  }
}

Duration Transport::Driver::PollTimeout() const {
  Duration timeout = running_.empty() ? std::chrono::hours(1) : kMaxPollTimeout;
  for (const Running& r : running_) {
    if (r.paused_by != nullptr) continue;
    timeout = std::min({timeout, r.deadline - now_, r.window_began + options_.stall_timeout - now_});
    if (FailsFast(r.exchange->lane, now_))
      timeout = std::min(timeout, r.progressed + kFailFastTimeout - now_);
  }
  for (const Running* r : paused_) timeout = std::min(timeout, r->paused_by->UntilMore());
  return std::max(timeout, Duration(0));
}

void Transport::Driver::StartWaiting() {
  for (size_t lane = 0; lane < running_in_.size(); ++lane) {
    while (running_in_[lane] < options_.max_in_flight[lane]) {
      Waiting next;
      {
        MutexLock lock(mu_);
        if (waiting_[lane].empty()) break;
        next = waiting_[lane].front();
        waiting_[lane].pop_front();
      }
      Begin(next);
    }
  }
}

void Transport::Driver::Begin(const Waiting& waiting) {
  Exchange* e = waiting.exchange;
  e->waited = now_ - waiting.since;
  Running& r = running_.emplace_back(Running{this, e, waiting.batch});
  ++running_in_[static_cast<size_t>(e->lane)];
  ++exchanges_;
  ++in_flight_;
  r.began = r.progressed = now_;
  r.deadline = now_ + e->timeout;
  r.window_began = now_;
  if (idle_.empty()) {
    r.easy = curl_easy_init();
    CURVEFS_CHECK(r.easy != nullptr);
  } else {
    r.easy = idle_.back();
    idle_.pop_back();
  }
  SetUp(&r);
  CURVEFS_CHECK(curl_multi_add_handle(multi_, r.easy) == CURLM_OK);
}

void Transport::Driver::SetUp(Running* r) {
  const Exchange& e = *r->exchange;
  auto set = [easy = r->easy](CURLoption option, auto value) {
    CURVEFS_CHECK(curl_easy_setopt(easy, option, value) == CURLE_OK);
  };
  using std::chrono::milliseconds;
  set(CURLOPT_PRIVATE, r);
  set(CURLOPT_ERRORBUFFER, r->error);
  set(CURLOPT_NOSIGNAL, 1L);
  // Otherwise aborting an exchange during its DNS lookup would block the driver until the lookup returns.
  set(CURLOPT_QUICK_EXIT, 1L);
  set(CURLOPT_URL, e.url.c_str());
  set(CURLOPT_PATH_AS_IS, 1L);
  set(CURLOPT_PROTOCOLS_STR, "http,https");
  set(CURLOPT_HTTP_VERSION,
      long{CURL_HTTP_VERSION_1_1});  // With HTTP/2, all exchanges would share one connection.
  set(CURLOPT_TCP_KEEPALIVE, 1L);
  if (suspected_at_) {
    // Use no address and no connection from before that failure. A lifetime of 0 would mean no limit.
    const long age_s = std::max<long>(0, (now_ - *suspected_at_) / std::chrono::seconds(1));
    set(CURLOPT_DNS_CACHE_TIMEOUT, std::min(age_s, kDnsCacheSeconds));
    age_s == 0 ? set(CURLOPT_FRESH_CONNECT, 1L) : set(CURLOPT_MAXLIFETIME_CONN, age_s);
  }
  // With a bandwidth limit, the window must hold the sender back.
  if (!down_.limited()) set(CURLOPT_SOCKOPTFUNCTION, &EnlargeReceiveWindow);
  set(CURLOPT_CONNECTTIMEOUT_MS, static_cast<long>(options_.connect_timeout / milliseconds(1)));
  set(CURLOPT_USERAGENT, "curvefs");
  if (!ca_file_.empty()) set(CURLOPT_CAINFO, ca_file_.c_str());
  set(CURLOPT_BUFFERSIZE, down_.limited() ? kLimitedBuffer : kReceiveBuffer);
  set(CURLOPT_UPLOAD_BUFFERSIZE, up_.limited() ? kLimitedBuffer : kSendBuffer);
  set(CURLOPT_WRITEFUNCTION, &Receive);
  set(CURLOPT_WRITEDATA, r);
  set(CURLOPT_HEADERFUNCTION, &ReceiveHeader);
  set(CURLOPT_HEADERDATA, r);
  for (const auto& header : e.headers) r->headers = curl_slist_append(r->headers, header.c_str());
  // Suppress the headers that libcurl adds by default.
  for (const char* header : {"Expect:", "Accept:", "Content-Type:"}) {
    const std::string_view name(header);
    if (std::ranges::none_of(e.headers, [&](const auto& h) { return std::string_view(h).starts_with(name); }))
      r->headers = curl_slist_append(r->headers, header);
  }
  set(CURLOPT_HTTPHEADER, r->headers);
  if (e.method == "HEAD") {
    set(CURLOPT_NOBODY, 1L);
  } else if (e.method == "PUT" || e.method == "POST") {
    const auto bytes = static_cast<curl_off_t>(e.body != nullptr ? TotalSize(*e.body) : 0);
    set(CURLOPT_READFUNCTION, &Send);
    set(CURLOPT_READDATA, r);
    set(CURLOPT_SEEKFUNCTION, &Rewind);
    set(CURLOPT_SEEKDATA, r);
    if (e.method == "PUT") {
      set(CURLOPT_UPLOAD, 1L);
      set(CURLOPT_INFILESIZE_LARGE, bytes);
    } else {
      set(CURLOPT_POST, 1L);
      set(CURLOPT_POSTFIELDSIZE_LARGE, bytes);
    }
  } else if (e.method != "GET") {
    set(CURLOPT_CUSTOMREQUEST, e.method.c_str());
  }
}

size_t Transport::Driver::Send(char* out, size_t size, size_t count, void* running) {
  auto* r = static_cast<Running*>(running);
  if (r->exchange->body == nullptr) return 0;
  const size_t room = r->driver->up_.Allowed(size * count);
  if (room == 0) {
    r->driver->PauseForLimit(r, &r->driver->up_);
    return CURL_READFUNC_PAUSE;
  }
  const size_t n = r->sent.CopyOut(*r->exchange->body, out, room);
  r->driver->up_.Spend(n);
  r->driver->sent_ += n;
  r->moved += n;
  return n;
}

// libcurl repeats a request if a reused connection turns out to be closed.
int Transport::Driver::Rewind(void* running, curl_off_t offset, int origin) {
  auto* r = static_cast<Running*>(running);
  if (origin != SEEK_SET || offset != 0) return CURL_SEEKFUNC_CANTSEEK;
  r->sent = {};
  return CURL_SEEKFUNC_OK;
}

size_t Transport::Driver::Receive(char* data, size_t size, size_t count, void* running) {
  auto* r = static_cast<Running*>(running);
  Exchange* e = r->exchange;
  size_t n = size * count;
  if (r->driver->down_.Allowed(n) == 0) {
    r->driver->PauseForLimit(r, &r->driver->down_);
    return CURL_WRITEFUNC_PAUSE;
  }
  r->driver->down_.Spend(n);
  r->driver->received_ += n;
  r->moved += n;
  if (r->status == 0) curl_easy_getinfo(r->easy, CURLINFO_RESPONSE_CODE, &r->status);
  if (r->status / 100 != 2 || e->into.empty()) {
    if (e->text.size() + n > kMaxReplyText) {
      r->too_long = true;
      return 0;
    }
    e->text.append(data, n);
    return n;
  }
  for (size_t left = n; left > 0;) {
    if (r->span == e->into.size()) {
      r->too_long = true;
      return 0;
    }
    const auto& span = e->into[r->span];
    const size_t step = std::min(left, span.size() - r->in_span);
    std::memcpy(span.data() + r->in_span, data, step);
    data += step;
    left -= step;
    e->received += step;
    r->in_span += step;
    if (r->in_span == span.size()) {
      ++r->span;
      r->in_span = 0;
    }
  }
  return n;
}

size_t Transport::Driver::ReceiveHeader(char* data, size_t size, size_t count, void* running) {
  auto* r = static_cast<Running*>(running);
  const std::string_view line(data, size * count);
  r->moved += line.size();
  if (line.starts_with("HTTP/")) {  // A new reply starts, for example after "100 Continue".
    r->exchange->reply_headers.clear();
    r->headers_complete = false;
  }
  r->headers_complete |= line == "\r\n" || line == "\n";
  if (auto header = ParseHeader(line))
    r->exchange->reply_headers.emplace_back(std::move(header->name), std::move(header->value));
  return line.size();
}

void Transport::Driver::PauseForLimit(Running* r, RateLimit* limit) {
  if (r->paused_by != nullptr) return;
  r->paused_by = limit;
  r->paused_since = now_;
  paused_.push_back(r);
}

// Resumes paused exchanges in the order in which they were paused, as far as the bandwidth limits allow.
void Transport::Driver::ResumePaused() {
  std::deque<Running*> stay;
  std::array<size_t, 2> budget = {up_.Allowed(SIZE_MAX), down_.Allowed(SIZE_MAX)};
  for (size_t i = paused_.size(); i > 0; --i) {
    Running* r = paused_.front();
    paused_.pop_front();
    size_t& left = budget[r->paused_by == &up_ ? 0 : 1];
    if (left == 0) {
      stay.push_back(r);
      continue;
    }
    left -= std::min<size_t>(left, kLimitedBuffer);
    r->paused_by = nullptr;
    r->deadline += now_ - r->paused_since;
    r->progressed = now_;
    r->window_began = now_;
    r->window_moved = r->moved;
    curl_easy_pause(r->easy, CURLPAUSE_CONT);  // May call Receive, which may pause it again.
  }
  paused_.insert(paused_.begin(), stay.begin(), stay.end());
}

void Transport::Driver::AbortExpired() {
  for (auto it = running_.begin(); it != running_.end();) {
    Running* r = &*it++;
    const bool cancelled = r->batch->cancelled;
    if (r->paused_by != nullptr && !given_up_ && !cancelled) continue;
    if (r->moved - r->moved_then >= kStallBytes) {
      r->deadline = now_ + r->exchange->timeout;
      r->moved_then = r->moved;
      r->progressed = now_;
    }
    const char* why = nullptr;
    if (given_up_) {
      why = "aborted because the process is exiting";
    } else if (cancelled) {
      why = kCancelled;
    } else if (now_ >= r->deadline ||
               (FailsFast(r->exchange->lane, now_) && now_ - r->progressed >= kFailFastTimeout)) {
      why = "the request timed out";
    } else if (now_ - r->window_began >= options_.stall_timeout) {
      if (r->moved - r->window_moved < kStallBytes) why = "the transfer stalled";
      r->window_began = now_;
      r->window_moved = r->moved;
    }
    if (why != nullptr) End(r, CURLE_OPERATION_TIMEDOUT, why);
  }
}

void Transport::Driver::CollectDone() {
  int left = 0;
  while (CURLMsg* message = curl_multi_info_read(multi_, &left)) {
    if (message->msg != CURLMSG_DONE) continue;
    Running* r = nullptr;
    curl_easy_getinfo(message->easy_handle, CURLINFO_PRIVATE, &r);
    End(r, message->data.result, nullptr);
  }
}

void Transport::Driver::End(Running* r, CURLcode code, const char* why) {
  Exchange* e = r->exchange;
  long status = 0, connects = 0;
  curl_easy_getinfo(r->easy, CURLINFO_RESPONSE_CODE, &status);
  curl_easy_getinfo(r->easy, CURLINFO_NUM_CONNECTS, &connects);
  connections_ += static_cast<uint64_t>(connects);
  e->status = static_cast<int>(status);
  e->took = Now() - r->began;
  e->active = r->progressed - r->began;
  // libcurl reports a reply that ends within its headers as a success with an empty body.
  if (code == CURLE_OK && !r->headers_complete) {
    code = CURLE_PARTIAL_FILE;
    why = "the connection was closed within the headers of the reply";
  }
  e->outcome = r->too_long ? Exchange::Outcome::kTooLong : OutcomeOf(code);
  if (e->outcome != Exchange::Outcome::kReplied)
    e->error = why != nullptr ? why : r->error[0] != '\0' ? r->error : curl_easy_strerror(code);
  // A proxy that has been retired replies with errors. A server that only throttles also serves some
  // requests.
  if (e->outcome == Exchange::Outcome::kReplied && status < 500) {
    served_at_ = now_;
  } else if (!r->batch->cancelled && (status == 0 || now_ - served_at_ > std::chrono::seconds(1))) {
    suspected_at_ = Now();
  }
  if (e->outcome == Exchange::Outcome::kReplied && (e->method == "GET" || e->method == "HEAD")) {
    curl_off_t sent_us = 0, replied_us = 0;
    curl_easy_getinfo(r->easy, CURLINFO_PRETRANSFER_TIME_T, &sent_us);
    curl_easy_getinfo(r->easy, CURLINFO_STARTTRANSFER_TIME_T, &replied_us);
    const Duration took = std::chrono::microseconds(replied_us - sent_us), least = latency_;
    if (took > Duration() && (least == Duration() || took < least)) latency_ = took;
  }
  std::erase(paused_, r);
  curl_multi_remove_handle(multi_, r->easy);
  // After some failures, libcurl 7.88 retains the handle's buffer, and then refuses CURLOPT_BUFFERSIZE.
  if (code == CURLE_OK) {
    curl_easy_reset(r->easy);
    idle_.push_back(r->easy);
  } else {
    curl_easy_cleanup(r->easy);
  }
  curl_slist_free_all(r->headers);
  --running_in_[static_cast<size_t>(e->lane)];
  --in_flight_;
  Batch* batch = r->batch;
  running_.remove_if([r](const Running& other) { return &other == r; });
  MutexLock lock(batch->mu);
  if (--batch->left == 0) batch->done.NotifyOne();
}

Transport::Transport(TransportOptions options) : driver_(std::make_unique<Driver>(std::move(options))) {}
Transport::~Transport() = default;

void Transport::Run(std::span<Exchange* const> exchanges) {
  if (!exchanges.empty()) driver_->Run(exchanges);
}

void Transport::FailFastUntil(Lane lane, SteadyTime until) {
  driver_->FailFastUntil(lane, until);
}

bool Transport::FailsFast(Lane lane) const {
  return driver_->FailsFast(lane, Clock::System().Steady());
}

void Transport::GiveUp() {
  driver_->GiveUp();
}

Duration Transport::latency() const {
  return driver_->latency();
}

TransportStats Transport::stats() const {
  return driver_->stats();
}

}  // namespace curvefs::store::cloud
