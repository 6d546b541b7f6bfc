// State that the gRPC calls to one service share, which is etcd or a metaserver: the channels, the current
// endpoint, and the loop for callbacks. Include it only in source files, because it exposes gRPC headers.
#pragma once

#include <grpcpp/generic/generic_stub.h>
#include <grpcpp/grpcpp.h>
#include <grpcpp/impl/codegen/proto_utils.h>

#include <functional>
#include <memory>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "common/base/loop.h"
#include "common/base/mutex.h"
#include "server/mds/etcd/coordinator.h"
#include "server/mds/etcd/etcd_coordinator.h"

namespace curvefs::mds {

// Owned jointly by the coordinator and every call in flight. Post and Leave may be called from gRPC's
// threads; all other methods run on the loop.
class GrpcChannels : public std::enable_shared_from_this<GrpcChannels> {
 public:
  GrpcChannels(Loop& loop, Duration attempt, std::vector<std::shared_ptr<grpc::Channel>> channels)
      : loop_(loop), attempt_(attempt), channels_(std::move(channels)) {}

  Loop& loop() { return loop_; }
  Duration attempt() const { return attempt_; }
  size_t size() const { return channels_.size(); }
  size_t current() const { return current_; }
  const std::shared_ptr<grpc::Channel>& channel() const { return channels_[current_]; }
  // Switches to the next endpoint, unless another call has already switched away from `failed`.
  void Failed(size_t failed) {
    if (failed == current_) current_ = (current_ + 1) % channels_.size();
  }

  // Enter registers a gRPC call, and Leave unregisters it from any thread. Close cancels the registered
  // calls, waits for them, and releases the channels.
  //
  // A context holds a reference to its channel. The last channel must not be destroyed on a gRPC thread,
  // because that destroys the completion queue, which joins those threads. Leave therefore destroys the
  // context before Close can return.
  void Enter(grpc::ClientContext* context);
  void Leave(std::unique_ptr<grpc::ClientContext> context);
  void Cancel(grpc::ClientContext* context);  // Does nothing after Leave.
  void Close();
  // Runs `task` on the loop, unless Close has been called by then.
  void Post(std::function<void()> task);
  void After(Duration delay, std::function<void()> task);
  bool closed() const { return *closed_; }

 private:
  Loop& loop_;
  const Duration attempt_;
  std::vector<std::shared_ptr<grpc::Channel>> channels_;  // Empty after Close.
  size_t current_ = 0;
  std::shared_ptr<bool> closed_ = std::make_shared<bool>(false);  // Accessed only on the loop.

  Mutex mu_;  // Leaf lock. TryCancel is safe under it because it runs no callbacks.
  CondVar changed_;
  std::set<grpc::ClientContext*> open_ CURVEFS_GUARDED_BY(mu_);
  size_t leaving_ CURVEFS_GUARDED_BY(mu_) = 0;
};

// Returns the settings that all channels of the MDS share.
grpc::ChannelArguments DefaultChannelArguments();

void SetDeadline(grpc::ClientContext* context, Duration from_now);

// Makes one attempt of a unary call. Calls done(status, response) on the loop, unless `calls` is closed
// first.
template <typename Request, typename Response>
void CallOnce(std::shared_ptr<GrpcChannels> calls, const std::shared_ptr<grpc::Channel>& channel,
              const std::string& method, const Request& request, Duration timeout,
              std::function<void(const grpc::Status&, Response&)> done) {
  struct Call {
    std::string method;
    Request request;
    std::function<void(const grpc::Status&, Response&)> done;
    Response response{};
    std::unique_ptr<grpc::ClientContext> context = std::make_unique<grpc::ClientContext>();
  };
  const std::shared_ptr<Call> call(new Call{method, request, std::move(done)});
  SetDeadline(call->context.get(), timeout);
  calls->Enter(call->context.get());
  const auto finished = [call, calls](grpc::Status status) {
    // The loop also destroys the callback, because this thread may keep the call alive a little longer.
    calls->Post([call, status] { std::exchange(call->done, {})(status, call->response); });
    calls->Leave(std::move(call->context));
  };
  grpc::TemplatedGenericStub<Request, Response> stub(channel);
  stub.UnaryCall(call->context.get(), call->method, {}, &call->request, &call->response, finished);
}

// Converts an etcd error. `lost` is the code to use if no reply arrived.
Status FromGrpc(const grpc::Status& status, Code lost);
// Returns true if no reply arrived, so that the call may succeed later or on another endpoint.
bool IsLost(const grpc::Status& status);

std::unique_ptr<Watch> WatchEtcd(std::shared_ptr<GrpcChannels> channels, const KeyRange& range, Revision from,
                                 Coordinator::Events events);

}  // namespace curvefs::mds
