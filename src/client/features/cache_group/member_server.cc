#include "client/features/cache_group/member_server.h"

#include <openssl/crypto.h>

#include <algorithm>
#include <utility>

#include "common/base/gcm.h"
#include "common/base/timed_calls.h"

namespace curvefs::group {
namespace {

constexpr size_t kMaxReadsPerSession = 4;
constexpr size_t kMaxTasksPerTenant = 16;    // In each of the other pools.
constexpr size_t kMaxUnsentBytes = 2 << 20;  // A session starts no further read above this.
constexpr size_t kMaxQueuedTasks = 4096;
// If no download succeeds for this long, this member probably cannot reach the store, but others may.
constexpr Duration kDownloadStall = std::chrono::seconds(10);

uint32_t MillisecondsSince(SteadyTime time) {
  return static_cast<uint32_t>((Clock::System().Steady() - time) / std::chrono::milliseconds(1)) + 1;
}

}  // namespace

MemberServer::MemberServer(store::DiskCacheStore& cache, Options options)
    : cache_(cache),
      options_(std::move(options)),
      server_({.opened = [](net::Session& session) { session.context = std::make_shared<Backlog>(); },
               .request =
                   [this](net::Session& session, const net::Request& frame, net::Reply reply) {
                     if (Status s = Admit(session, frame, reply); !s.ok()) reply(Fail(std::move(s)));
                   }}) {}

Result<std::unique_ptr<MemberServer>> MemberServer::Start(store::DiskCacheStore& cache, Options options) {
  const net::ListenerOptions listen{.address = options.address,
                                    .connection = {.tls = options.tls,
                                                   .max_payload = kMaxRequestBytes,
                                                   .outgoing = net::HostLimit(1 << 30)},
                                    .hello = {.sender = options.incarnation}};
  std::unique_ptr<MemberServer> self(new MemberServer(cache, std::move(options)));
  ASSIGN_OR_RETURN(self->listener_,
                   net::Listener::Open(self->loop_, listen,
                                       {.connected = std::bind_front(&net::Server::Adopt, &self->server_)}));
  self->thread_.emplace(self->loop_, "cfs-group-serve");
  return self;
}

void MemberServer::SetTicket(std::string ticket) {
  const MutexLock lock(mu_);
  tickets_[1] = std::exchange(tickets_[0], std::move(ticket));
}

bool MemberServer::IsTicketValid(const CacheRequest& request) {
  const MutexLock lock(mu_);
  return std::ranges::any_of(tickets_, [&](std::string valid) {
    if (valid.empty()) return false;
    if (!request.subdir().empty()) valid = HmacSha256(valid, request.subdir()).view();
    return valid.size() == request.ticket().size() &&
           CRYPTO_memcmp(valid.data(), request.ticket().data(), valid.size()) == 0;
  });
}

uint64_t MemberServer::FindWriter(const store::ObjectName& name) {
  const auto writer = writers_.Find(name);
  return writer != nullptr ? *writer : 0;
}

void MemberServer::SendReply(const Call& call, Reply::Kind kind, uint64_t value) {
  call.reply(Reply{kind, call.held_ms, value}.EncodeHeader());
}

Status MemberServer::Admit(net::Session& session, const net::Request& frame, const net::Reply& reply) {
  const auto call = std::make_shared<Call>(Call{.session = session.weak_from_this(), .reply = reply});
  CacheRequest& request = call->request;
  if (frame.type != kCacheRequest ||
      !request.ParseFromArray(frame.bytes.data(), static_cast<int>(frame.bytes.size())) ||
      !CacheRequest::Kind_IsValid(request.kind()))
    return {Code::kInvalid, "the request to the cache group is malformed"};
  if (!IsTicketValid(request)) return {Code::kNotPermitted, "the ticket for the cache group is not valid"};
  const CacheRequest::Kind kind = request.kind();
  const bool confined = !request.subdir().empty();
  if (kind == CacheRequest::PING || kind == CacheRequest::JOINED) {
    if (kind == CacheRequest::JOINED && !confined && options_.on_joined) options_.on_joined();
    return SendReply(*call, Reply::Kind::kYes), Status();
  }
  ASSIGN_OR_RETURN(call->name, ObjectOf(request));
  const bool may_download = kind == CacheRequest::READ || kind == CacheRequest::WARM;
  // A request can name any key of an imported bucket, including those that no file has.
  const bool unknown_key =
      may_download && call->name.foreign && !downloads_.contains(call->name) && !cache_.Contains(call->name);
  if (!confined && !unknown_key) return Dispatch(call), Status();
  if (!may_download && kind != CacheRequest::CHECK)
    return {Code::kAccessDenied, "a token for a directory cannot make this request"};
  Tenant& tenant = tenants_[request.subdir()];
  if (tenant.checks.size() >= kMaxQueuedTasks)
    return {Code::kUnavailable, "the member has too many requests in progress"};
  tenant.checks.push_back(call);
  StartChecks(tenant);
  return {};
}

void MemberServer::StartChecks(Tenant& tenant) {
  for (; !tenant.checks.empty() && tenant.checking < kMaxTasksPerTenant; tenant.checks.pop_front()) {
    ++tenant.checking;
    checkers_.Post([this, &tenant, call = tenant.checks.front()] {
      loop_.Post([this, &tenant, call, allowed = options_.authorize(call->request, call->name)] {
        --tenant.checking;
        allowed ? Dispatch(call)
                : call->reply(
                      Fail(Code::kAccessDenied, "no live file within the reach of the token has this data"));
        StartChecks(tenant);
      });
    });
  }
}

void MemberServer::Dispatch(const CallPtr& call) {
  const CacheRequest& request = call->request;
  const store::ObjectName& name = call->name;
  if (request.kind() == CacheRequest::WRITTEN) {
    writers_.Insert(name, std::make_shared<uint64_t>(request.writer()));
    return SendReply(*call, Reply::Kind::kYes);
  }
  const bool reads = request.kind() == CacheRequest::READ;
  if ((!reads && request.kind() != CacheRequest::WARM) || cache_.Contains(name)) return EnqueueRead(call);
  if (downloads_.contains(name)) return AwaitDownload(call);
  if (reads && request.on_miss() == CacheRequest::DECLINE) return SendReply(*call, Reply::Kind::kNo);
  if (const uint64_t writer = FindWriter(name);
      reads && writer != 0 && request.on_miss() == CacheRequest::REDIRECT)
    return SendReply(*call, Reply::Kind::kRedirect, writer);
  if (!cache_.CanFill() || downloads_.size() >= kMaxQueuedTasks)
    return call->reply(Fail(Code::kUnavailable, "the member's cache disk is full, failing or overloaded"));
  Tenant& tenant = tenants_[request.subdir()];
  if (!request.subdir().empty() && tenant.downloading >= kMaxTasksPerTenant)
    return AwaitDownload(call);  // The client retries.
  if (reads && !cache_.RecordMiss(name, request.size() == 0 ? kBlockSize : request.size()))
    return SendReply(*call, Reply::Kind::kNo);

  if (downloads_.empty()) download_progress_ = loop_.clock().Steady();
  downloads_[name].began = loop_.clock().Steady();
  ++tenant.downloading;
  downloaders_.Post([this, &tenant, name, digest = request.digest(), reads] {
    const Status s = reads ? StatusOnly(cache_.ReadWhole(name, digest)) : cache_.Warm(name, digest);
    loop_.Post([this, &tenant, name, s] {
      --tenant.downloading;
      EndDownload(name, s);
    });
  });
  AwaitDownload(call);
}

void MemberServer::AwaitDownload(const CallPtr& call) {
  call->held_since = loop_.clock().Steady();
  if (call->held_since - download_progress_ > kDownloadStall)
    return call->reply(Fail(Code::kUnavailable, "the member's downloads from the data store have stalled"));
  if (!downloads_.contains(call->name))
    return loop_.After(kMaxHold / 4, [call] { SendReply(*call, Reply::Kind::kDownloading); });
  downloads_.at(call->name).waiters.push_back(call);
  loop_.After(kMaxHold, [this, call] {
    const auto download = downloads_.find(call->name);
    if (download == downloads_.end() || download->second.waiters.remove(call) == 0) return;
    call->held_ms = MillisecondsSince(call->held_since);
    SendReply(*call, Reply::Kind::kDownloading, MillisecondsSince(download->second.began));
  });
}

void MemberServer::EndDownload(const store::ObjectName& name, const Status& status) {
  if (status.ok()) download_progress_ = loop_.clock().Steady();
  const auto download = downloads_.extract(name);
  // No other member would get a missing or damaged object either.
  const bool is_final =
      status == Code::kNotFound || status == Code::kCorrupt || status == Code::kNotSupported;
  for (const CallPtr& call : download.mapped().waiters) {
    call->held_ms = MillisecondsSince(call->held_since);
    status.ok() ? EnqueueRead(call)
                : call->reply(Fail(is_final ? status.code() : Code::kUnavailable, status.message()));
  }
}

void MemberServer::EnqueueRead(const CallPtr& call) {
  if (call->request.kind() == CacheRequest::READ)
    call->name.hint.repeated = recently_read_.Record(call->name);
  if (const auto session = call->session.lock())
    static_cast<Backlog*>(session->context.get())->reads.push_back(call);
  Pump(call->session);
}

// Starts as many of the session's waiting requests as its limits allow.
void MemberServer::Pump(const std::weak_ptr<net::Session>& weak) {
  const auto session = weak.lock();
  if (session == nullptr || !session->connection().open()) return;
  const auto backlog = std::static_pointer_cast<Backlog>(session->context);
  for (; !backlog->reads.empty() && backlog->reading < kMaxReadsPerSession; backlog->reads.pop_front()) {
    if (session->connection().queued_bytes() > kMaxUnsentBytes) {
      if (std::exchange(backlog->polling, true)) return;
      return loop_.After(std::chrono::milliseconds(1), [this, backlog, weak] {
        backlog->polling = false;
        Pump(weak);
      });
    }
    ++backlog->reading;
    readers_.Post([this, backlog, call = backlog->reads.front()] {
      loop_.Post([this, backlog, call, result = Execute(*call)] {
        --backlog->reading;
        if (result) {
          call->reply.SendBuffer(*result);
        } else if (call->held_ms == 0 && !cache_.Contains(call->name)) {
          Dispatch(call);  // The object was damaged, or has just been evicted.
        } else {
          call->reply(Fail(Code::kUnavailable, "the member cannot read the object from its cache"));
        }
        Pump(call->session);
      });
    });
  }
}

Result<BufferSlice> MemberServer::Execute(const Call& call) {
  const CacheRequest& request = call.request;
  Reply reply{.held_ms = call.held_ms};
  if (request.kind() != CacheRequest::READ) {
    const bool yes = request.kind() == CacheRequest::EVICT
                         ? cache_.Evict(call.name)
                         : cache_.IsCached(call.name) || cache_.Contains(call.name);
    reply.kind = yes ? Reply::Kind::kYes : Reply::Kind::kNo;
    return BufferSlice::CopyOf(reply.EncodeHeader());
  }
  ASSIGN_OR_RETURN(const store::ChecksumTable table, cache_.ReadCachedChecksums(call.name, request.digest()));
  uint64_t begin = request.offset(), end = request.size() == 0 ? table.data_bytes : begin + request.size();
  if (end > table.data_bytes) return Fail(Code::kInvalid);
  reply.kind = WantsExactRange(request) ? Reply::Kind::kRange : Reply::Kind::kUnits;
  reply.value = table.data_bytes;
  std::string head = reply.EncodeHeader();
  if (reply.kind == Reply::Kind::kUnits) {
    head += table.Encode();
    begin -= begin % kChecksumUnit;
    end = std::min(table.data_bytes, store::UnitsOf(end) * kChecksumUnit);
  }
  // Aligned data can be read with direct I/O.
  const size_t at = store::UnitsOf(head.size()) * kChecksumUnit, n = end - begin;
  const auto read = [&](char* out) {
    return cache_.ReadCached(call.name, request.digest(), begin, out + at, n);
  };
  ASSIGN_OR_RETURN(const auto buffer, ReadIntoNewBuffer(at + n, read));
  head.copy(buffer->data() + at - head.size(), head.size());
  served_bytes_ += n;
  return BufferSlice{buffer, at - head.size(), head.size() + n};
}

}  // namespace curvefs::group
