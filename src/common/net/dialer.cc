#include "common/net/dialer.h"

#include <algorithm>
#include <asio/local/stream_protocol.hpp>
#include <random>
#include <thread>
#include <utility>

#include "common/base/format.h"
#include "common/net/connection_rep.h"

namespace curvefs::net {
namespace {

using asio::ip::tcp;

}  // namespace

struct Dialer::Rep : std::enable_shared_from_this<Dialer::Rep> {
  Rep(AsioLoop& l, DialerOptions o, Events e)
      : loop(l),
        core(l.core()),
        options(std::move(o)),
        events(std::move(e)),
        socket(core->io),
        random(std::random_device()()) {
    if (options.tls_name.empty()) options.tls_name = options.address.host;
  }

  AsioLoop& loop;
  std::shared_ptr<AsioLoop::Core> core;
  DialerOptions options;
  Events events;
  tcp::socket socket;
  std::minstd_rand random;
  ConnectionPtr handshaking;
  Duration pause{};
  uint64_t attempt = 0;  // Advances with each attempt and backoff, so that stale callbacks can be ignored.
  bool dialing = false, resolving = false, closed = false;
  SteadyTime last_dial{};

  void Dial();
  void Resolve();
  void Connect(uint64_t number, std::vector<tcp::endpoint> endpoints, size_t next);
  void StartHandshake(uint64_t number);
  void OnAttemptFailed(uint64_t number, const Status& why);
  void ScheduleRetry();
  void Close();
  bool IsStale(uint64_t number) const { return closed || number != attempt; }
};

void Dialer::Rep::Dial() {
  const uint64_t number = ++attempt;
  dialing = true;
  last_dial = loop.clock().Steady();
  loop.After(options.connect_timeout, [weak = weak_from_this(), number] {
    auto rep = weak.lock();
    if (!rep || rep->IsStale(number) || rep->handshaking) return;  // The handshake has its own timeout.
    rep->OnAttemptFailed(number, {Code::kTimedOut, fmt::format("timed out connecting to {}",
                                                               rep->options.address.ToString())});
  });
  asio::error_code error;
  if (!options.unix_path.empty()) {
    asio::local::stream_protocol::socket local(core->io);
    local.open({}, error);
    if (!error) local.non_blocking(true, error);
    if (!error) local.connect(options.unix_path, error);
    if (!error) socket.assign(tcp::v4(), local.release(error), error);
    return error ? OnAttemptFailed(number, FromAsio(error, "cannot connect to " + options.unix_path))
                 : StartHandshake(number);
  }
  auto ip = asio::ip::make_address(options.address.host, error);
  if (!error) return Connect(number, {tcp::endpoint(ip, options.address.port)}, 0);
  if (!std::exchange(resolving, true)) Resolve();
}

// A lookup cannot be interrupted, so it has a detached thread, and serves whichever attempt is current when
// it returns. asio would run the lookups for all servers on one thread, where a slow one delays the others.
void Dialer::Rep::Resolve() {
  const auto look_up = [weak = weak_from_this(), target = core, address = options.address] {
    asio::io_context io;
    asio::error_code failure;
    const auto found = tcp::resolver(io).resolve(address.host, std::to_string(address.port), failure);
    target->After({}, /*later=*/false, [weak, failure, found] {
      const auto rep = weak.lock();
      if (!rep) return;
      rep->resolving = false;
      if (rep->closed || !rep->dialing) return;
      if (!failure) return rep->Connect(rep->attempt, {found.begin(), found.end()}, 0);
      rep->OnAttemptFailed(rep->attempt, FromAsio(failure, fmt::format("cannot resolve host '{}'",
                                                                       rep->options.address.host)));
    });
  };
  try {
    std::thread(look_up).detach();
  } catch (const std::system_error& error) {
    resolving = false;
    OnAttemptFailed(attempt,
                    FromAsio(error.code(), "cannot start a thread to resolve " + options.address.host));
  }
}

void Dialer::Rep::Connect(uint64_t number, std::vector<tcp::endpoint> endpoints, size_t next) {
  asio::error_code ignored;
  socket.close(ignored);
  socket = tcp::socket(core->io);
  const tcp::endpoint endpoint = endpoints[next];
  socket.async_connect(endpoint, [rep = shared_from_this(), number, endpoints = std::move(endpoints),
                                  next](const asio::error_code& failure) mutable {
    if (rep->IsStale(number)) return;
    if (!failure) return rep->StartHandshake(number);
    if (next + 1 < endpoints.size()) return rep->Connect(number, std::move(endpoints), next + 1);
    rep->OnAttemptFailed(
        number, FromAsio(failure, fmt::format("cannot connect to {}", rep->options.address.ToString())));
  });
}

void Dialer::Rep::StartHandshake(uint64_t number) {
  handshaking =
      Connection::Rep::Dialed(loop, std::move(socket), options.connection, options.hello, options.tls_name,
                              [weak = weak_from_this(), number](const Status& s, ConnectionPtr connection) {
                                auto rep = weak.lock();
                                if (!rep || rep->IsStale(number)) {
                                  if (connection) connection->Abandon();
                                  return;
                                }
                                rep->handshaking = nullptr;
                                if (!s.ok()) return rep->OnAttemptFailed(number, s);
                                ++rep->attempt;  // Invalidates the connect timeout.
                                rep->dialing = false;
                                rep->pause = {};
                                if (auto connected = rep->events.connected) connected(std::move(connection));
                              });
  socket = tcp::socket(core->io);
}

void Dialer::Rep::OnAttemptFailed(uint64_t number, const Status& why) {
  if (IsStale(number)) return;
  ++attempt;
  asio::error_code ignored;
  socket.close(ignored);
  dialing = false;
  ScheduleRetry();
  if (auto failed = events.failed) failed(why);
}

// Doubles the backoff and waits for a random 50% to 100% of it, so that clients that lost a server at the
// same time do not all reconnect at the same time.
void Dialer::Rep::ScheduleRetry() {
  const uint64_t number = ++attempt;
  const Duration base = std::clamp(pause * 2, options.min_pause, options.max_pause);
  std::uniform_real_distribution<double> spread(0.5, 1.0);
  pause = base;
  loop.After(Duration(static_cast<int64_t>(static_cast<double>(base.count()) * spread(random))),
             [weak = weak_from_this(), number] {
               auto rep = weak.lock();
               if (rep && !rep->IsStale(number)) rep->Dial();
             });
}

void Dialer::Rep::Close() {
  if (std::exchange(closed, true)) return;
  core->sockets.erase(this);
  events = {};
  asio::error_code ignored;
  socket.close(ignored);
  if (auto connection = std::exchange(handshaking, nullptr)) connection->Abandon();
}

Dialer::Dialer(AsioLoop& loop, DialerOptions options, Events events)
    : rep_(std::make_shared<Rep>(loop, std::move(options), std::move(events))) {
  rep_->core->sockets[rep_.get()] = [weak = rep_->weak_from_this()] {
    if (auto rep = weak.lock()) rep->Close();
  };
  loop.Post([weak = std::weak_ptr(rep_)] {
    auto rep = weak.lock();
    if (rep && !rep->closed && rep->attempt == 0) rep->Dial();
  });
  rep_->dialing = true;
}

Dialer::~Dialer() {
  rep_->Close();
}

void Dialer::Redial() {
  if (!rep_->dialing && !rep_->closed) rep_->ScheduleRetry();
}

void Dialer::SkipBackoff() {
  if (rep_->dialing || rep_->closed) return;
  if (rep_->loop.clock().Steady() - rep_->last_dial < rep_->options.min_pause) return;
  rep_->Dial();
}

bool Dialer::dialing() const {
  return rep_->dialing;
}

}  // namespace curvefs::net
