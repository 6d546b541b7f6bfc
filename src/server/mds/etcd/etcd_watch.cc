// An etcd watch. When its stream breaks, a new stream resumes after the last delivered revision.
#include <utility>

#include "common/base/format.h"
#include "meta/proto/etcd.pb.h"
#include "server/mds/etcd/grpc_channels.h"

namespace curvefs::mds {
namespace {

constexpr Duration kWatchRetryDelay = std::chrono::milliseconds(100);  // Before reopening the stream.

class WatchStream;

class EtcdWatch final : public Watch, public std::enable_shared_from_this<EtcdWatch> {
 public:
  EtcdWatch(std::shared_ptr<GrpcChannels> channels, KeyRange range, Revision from, Coordinator::Events events)
      : channels_(std::move(channels)), range_(std::move(range)), next_(from), events_(std::move(events)) {}

  void Open();
  void End();

  // Handles a response. Responses from any but the current stream are ignored.
  void OnResponse(uint64_t stream, const etcdserverpb::WatchResponse& response) {
    if (ended_ || stream != streams_) return;
    if (response.compact_revision() != 0) {
      // The callback may destroy the handle.
      const auto keep_alive = shared_from_this();
      End();
      return events_(Fail(Code::kStale, fmt::format("etcd has compacted revision {}", next_)));
    }
    if (response.canceled()) return Cancel();  // OnDone then opens a new stream.
    std::vector<Event> events;
    for (const auto& event : response.events()) {
      const auto& kv = event.kv();
      if (kv.mod_revision() < next_) continue;
      events.push_back(
          {event.type() == etcdserverpb::Event::DELETE,
           {kv.key(), kv.value(), kv.create_revision(), kv.mod_revision(), LeaseId(kv.lease())}});
    }
    if (events.empty()) return;
    next_ = events.back().entry.changed + 1;
    const auto keep_alive = shared_from_this();
    events_(std::move(events));
  }
  void OnStreamClosed(uint64_t stream, size_t endpoint) {
    if (ended_ || stream != streams_) return;
    stream_ = nullptr;
    channels_->Failed(endpoint);
    channels_->After(kWatchRetryDelay, [weak = weak_from_this()] {
      if (auto self = weak.lock(); self && !self->ended_) self->Open();
    });
  }

 private:
  void Cancel();

  const std::shared_ptr<GrpcChannels> channels_;
  const KeyRange range_;
  Revision next_;
  const Coordinator::Events events_;
  std::shared_ptr<WatchStream> stream_;
  uint64_t streams_ = 0;  // The number of the current stream.
  bool ended_ = false;
};

class WatchStream final
    : public grpc::ClientBidiReactor<etcdserverpb::WatchRequest, etcdserverpb::WatchResponse> {
 public:
  WatchStream(std::shared_ptr<GrpcChannels> channels, std::weak_ptr<EtcdWatch> watch, uint64_t number)
      : channels_(std::move(channels)),
        watch_(std::move(watch)),
        number_(number),
        endpoint_(channels_->current()) {}

  // The stream holds a reference to itself until OnDone.
  void Begin(std::shared_ptr<WatchStream> self, const KeyRange& range, Revision from) {
    self_ = std::move(self);
    auto* create = request_.mutable_create_request();
    create->set_key(range.begin);
    create->set_range_end(range.end);
    create->set_start_revision(from);
    // Makes an etcd member without a leader close the stream instead of stalling.
    context_->AddMetadata("hasleader", "true");
    channels_->Enter(context_.get());
    grpc::TemplatedGenericStub<etcdserverpb::WatchRequest, etcdserverpb::WatchResponse> stub(
        channels_->channel());
    stub.PrepareBidiStreamingCall(context_.get(), "/etcdserverpb.Watch/Watch", {}, this);
    StartWrite(&request_);
    StartRead(&response_);
    StartCall();
  }
  void Cancel() { channels_->Cancel(call_); }

  void OnReadDone(bool ok) override {
    if (!ok) return;
    channels_->Post([watch = watch_, number = number_, response = std::move(response_)] {
      if (auto w = watch.lock()) w->OnResponse(number, response);
    });
    response_ = {};
    StartRead(&response_);
  }
  void OnDone(const grpc::Status&) override {
    channels_->Post([watch = watch_, number = number_, endpoint = endpoint_] {
      if (auto w = watch.lock()) w->OnStreamClosed(number, endpoint);
    });
    const auto channels = channels_;
    channels->Leave(std::move(context_));
    self_.reset();
  }

 private:
  const std::shared_ptr<GrpcChannels> channels_;
  const std::weak_ptr<EtcdWatch> watch_;
  const uint64_t number_;
  const size_t endpoint_;
  std::shared_ptr<WatchStream> self_;
  std::unique_ptr<grpc::ClientContext> context_ = std::make_unique<grpc::ClientContext>();
  // For Cancel, because OnDone moves context_ on another thread.
  grpc::ClientContext* const call_ = context_.get();
  etcdserverpb::WatchRequest request_;
  etcdserverpb::WatchResponse response_;
};

void EtcdWatch::Open() {
  stream_ = std::make_shared<WatchStream>(channels_, weak_from_this(), ++streams_);
  stream_->Begin(stream_, range_, next_);
}

void EtcdWatch::Cancel() {
  if (stream_) stream_->Cancel();
}

void EtcdWatch::End() {
  ended_ = true;
  Cancel();
  stream_.reset();
}

// The caller's handle. A callback in progress may keep the EtcdWatch alive after it.
class WatchHandle final : public Watch {
 public:
  explicit WatchHandle(std::shared_ptr<EtcdWatch> watch) : watch_(std::move(watch)) {}
  ~WatchHandle() override { watch_->End(); }

 private:
  const std::shared_ptr<EtcdWatch> watch_;
};

}  // namespace

std::unique_ptr<Watch> WatchEtcd(std::shared_ptr<GrpcChannels> channels, const KeyRange& range, Revision from,
                                 Coordinator::Events events) {
  auto watch = std::make_shared<EtcdWatch>(std::move(channels), range, from, std::move(events));
  watch->Open();
  return std::make_unique<WatchHandle>(std::move(watch));
}

}  // namespace curvefs::mds
