#include "common/net/server.h"

#include <algorithm>
#include <unordered_map>
#include <utility>
#include <vector>

#include "common/base/mutex.h"

namespace curvefs::net {
namespace {

constexpr double kBurstSeconds = 0.1;  // The token bucket's capacity, in seconds at max_rate.

}  // namespace

struct Server::Rep {
  ServerEvents events;
  ServerOptions options;
  std::atomic<uint64_t> next_number{1};
  mutable Mutex mu;  // A leaf lock.
  std::unordered_map<uint64_t, std::weak_ptr<Session>> sessions CURVEFS_GUARDED_BY(mu);

  std::vector<std::shared_ptr<Session>> Live() {
    std::vector<std::shared_ptr<Session>> live;
    MutexLock lock(mu);
    for (auto& [number, weak] : sessions) {
      if (auto session = weak.lock()) live.push_back(std::move(session));
    }
    return live;
  }
};

Server::Server(ServerEvents events, ServerOptions options) : rep_(std::make_shared<Rep>()) {
  rep_->events = std::move(events);
  rep_->options = options;
}

Server::~Server() {
  for (auto& session : rep_->Live()) session->connection_->Abandon();
}

void Server::Adopt(ConnectionPtr connection) {
  const uint64_t number = rep_->next_number++;
  auto session = std::make_shared<Session>(rep_, connection, number);
  {
    MutexLock lock(rep_->mu);
    rep_->sessions[number] = session;
  }
  connection->Start({
      .frame = [session](Connection&, const Frame& frame) { session->OnFrame(frame); },
      .drained = [session](Connection&) { session->MaybeResume(); },
      .closed =
          [session](Connection&, const Status& why) {
            auto& server = *session->server_;
            {
              MutexLock lock(server.mu);
              server.sessions.erase(session->number_);
            }
            if (server.events.closed) server.events.closed(*session, why);
          },
  });
  if (rep_->events.opened) rep_->events.opened(*session);
}

void Server::CloseAll(Status why) {
  for (auto& session : rep_->Live()) {
    session->connection_->loop().Post([session, why] { session->Close(why); });
  }
}

size_t Server::sessions() const {
  MutexLock lock(rep_->mu);
  return rep_->sessions.size();
}

// ---- Session

Session::Session(std::shared_ptr<Server::Rep> server, ConnectionPtr connection, uint64_t number)
    : server_(std::move(server)), connection_(std::move(connection)), number_(number) {}

void Session::OnFrame(const Frame& frame) {
  const ServerEvents& events = server_->events;
  if (frame.type == kCancel) {
    if (events.cancelled) events.cancelled(*this, frame.id);
    return;
  }
  if (frame.flags != 0) return Close({Code::kCorrupt, "the client sent a reply frame instead of a request"});
  Reply reply;
  reply.type_ = frame.type;
  reply.id_ = frame.id;
  reply.session_ = weak_from_this();
  reply.request_ = connection_->frame_share();
  ++outstanding_;
  // Apply backpressure to a client that sends faster than the server replies, or does not read its replies.
  if (!paused_ && (outstanding_ >= server_->options.max_outstanding || connection_->full())) {
    paused_ = true;
    connection_->PauseReading();
  }
  if (server_->options.max_rate > 0) CountRequest();
  events.request(*this, {.type = frame.type, .id = frame.id, .bytes = frame.payload}, std::move(reply));
}

void Session::MaybeResume() {
  if (!paused_ || outstanding_ > server_->options.max_outstanding / 2 || connection_->full()) return;
  paused_ = false;
  connection_->ResumeReading();
}

void Session::CountRequest() {
  const auto rate = static_cast<double>(server_->options.max_rate);
  const SteadyTime now = connection_->loop().clock().Steady();
  const double capacity = std::max(1.0, rate * kBurstSeconds);
  const double since = std::chrono::duration<double>(now - counted_at_).count();
  allowance_ = std::min(capacity, allowance_ + since * rate) - 1;
  counted_at_ = now;
  if (allowance_ >= 1 || throttled_) return;
  throttled_ = true;
  connection_->PauseReading();
  const auto wait = std::chrono::duration<double>((std::max(1.0, capacity / 2) - allowance_) / rate);
  connection_->loop().After(std::chrono::duration_cast<Duration>(wait), [self = shared_from_this()] {
    self->throttled_ = false;
    self->connection_->ResumeReading();
  });
}

void Session::SendReply(FrameType type, uint64_t id, Result<std::string> result) {
  CURVEFS_CHECK(outstanding_ > 0);
  --outstanding_;
  if (id == 0) return MaybeResume();
  Status s;
  if (result) s = connection_->SendAnyway(type, kReply, id, *std::move(result));
  if (!result) s = result.error();
  if (!s.ok() && connection_->open())
    (void)connection_->SendAnyway(type, kReply | kError, id, EncodeStatus(s));
  MaybeResume();
}

Status Session::Push(FrameType type, std::string bytes) {
  return connection_->Send(type, 0, 0, std::move(bytes));
}

void Session::Close(Status why) {
  connection_->Close(std::move(why));
}

// ---- Reply

void Reply::operator()(Result<std::string> result) const {
  auto session = session_.lock();
  if (!session) return;
  AsioLoop& loop = session->connection_->loop();
  if (loop.InLoop()) return session->SendReply(type_, id_, std::move(result));
  loop.Post([session = std::move(session), type = type_, id = id_, result = std::move(result)]() mutable {
    session->SendReply(type, id, std::move(result));
  });
}

void Reply::SendBuffer(const BufferSlice& payload) const {
  const auto session = session_.lock();
  if (!session) return;
  const Status s =
      wanted() ? session->connection_->SendAnyway({type_, kReply, id_, payload.view(), payload.buffer})
               : Status();
  s.ok() ? session->SendReply(type_, /*id=*/0, {}) : session->SendReply(type_, id_, Fail(s));
}

}  // namespace curvefs::net
