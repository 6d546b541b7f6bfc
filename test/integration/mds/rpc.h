// Blocking gRPC calls for tests, without generated stubs.
#pragma once

#include <grpcpp/generic/generic_stub.h>
#include <grpcpp/grpcpp.h>
#include <grpcpp/impl/codegen/proto_utils.h>

#include <chrono>
#include <future>
#include <memory>
#include <string>
#include <utility>

namespace curvefs::test {

// Returns a channel that has its own connection and reconnects quickly.
inline std::shared_ptr<grpc::Channel> OpenChannel(const std::string& address) {
  grpc::ChannelArguments arguments;
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  arguments.SetInt(GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, 100);
  arguments.SetInt(GRPC_ARG_MIN_RECONNECT_BACKOFF_MS, 500);  // This is also the connect timeout.
  arguments.SetInt(GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, 500);
  return grpc::CreateCustomChannel(address, grpc::InsecureChannelCredentials(), arguments);
}

// Calls `method` ("/package.Service/Method"), and blocks until it replies or `limit` expires.
template <typename Request, typename Response>
grpc::Status CallRpc(const std::shared_ptr<grpc::Channel>& channel, const std::string& method,
                     const Request& request, Response* response,
                     std::chrono::milliseconds limit = std::chrono::seconds(5)) {
  grpc::TemplatedGenericStub<Request, Response> stub(channel);
  grpc::ClientContext context;
  context.set_deadline(std::chrono::system_clock::now() + limit);
  std::promise<grpc::Status> done;
  stub.UnaryCall(&context, method, {}, &request, response,
                 [&](grpc::Status s) { done.set_value(std::move(s)); });
  return done.get_future().get();
}

}  // namespace curvefs::test
