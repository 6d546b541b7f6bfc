#include "server/mds/etcd/grpc_channels.h"

#include <chrono>

namespace curvefs::mds {

void GrpcChannels::Enter(grpc::ClientContext* context) {
  const MutexLock lock(mu_);
  open_.insert(context);
}

void GrpcChannels::Leave(std::unique_ptr<grpc::ClientContext> context) {
  {
    const MutexLock lock(mu_);
    open_.erase(context.get());
    ++leaving_;
  }
  context.reset();
  const MutexLock lock(mu_);
  if (--leaving_ == 0 && open_.empty()) changed_.NotifyAll();
}

void GrpcChannels::Cancel(grpc::ClientContext* context) {
  const MutexLock lock(mu_);
  if (open_.contains(context)) context->TryCancel();
}

void GrpcChannels::Close() {
  *closed_ = true;
  {
    const MutexLock lock(mu_);
    for (grpc::ClientContext* context : open_) context->TryCancel();
    while (!open_.empty() || leaving_ > 0) changed_.Wait(mu_);
  }
  channels_.clear();
}

void GrpcChannels::Post(std::function<void()> task) {
  After(Duration::zero(), std::move(task));
}

void GrpcChannels::After(Duration delay, std::function<void()> task) {
  loop_.After(delay, [closed = closed_, task = std::move(task)] {
    if (!*closed) task();
  });
}

grpc::ChannelArguments DefaultChannelArguments() {
  grpc::ChannelArguments arguments;
  arguments.SetInt(GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, 1000);
  arguments.SetInt(GRPC_ARG_ENABLE_HTTP_PROXY, 0);
  // A new channel must not inherit a backoff, and closing a channel must not affect the others.
  arguments.SetInt(GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1);
  // gRPC's retry filter aborts the process if a peer ends a call without a status. The callers retry instead.
  arguments.SetInt(GRPC_ARG_ENABLE_RETRIES, 0);
  return arguments;
}

void SetDeadline(grpc::ClientContext* context, Duration from_now) {
  // Use gRPC's monotonic clock, so that a step of the wall clock does not affect the deadline.
  gpr_timespec now = gpr_now(GPR_CLOCK_MONOTONIC);
  context->set_deadline(gpr_time_add(now, gpr_time_from_nanos(from_now.count(), GPR_TIMESPAN)));
}

bool IsLost(const grpc::Status& status) {
  switch (status.error_code()) {
    case grpc::StatusCode::UNAVAILABLE:
    case grpc::StatusCode::DEADLINE_EXCEEDED:
    case grpc::StatusCode::CANCELLED:
    case grpc::StatusCode::UNKNOWN:  // Returned by an etcd leader that is being deposed.
    case grpc::StatusCode::INTERNAL:
    case grpc::StatusCode::ABORTED:
      return true;
    default:
      return false;
  }
}

Status FromGrpc(const grpc::Status& status, Code lost) {
  // gRPC puts a chain of its own in front of the reason why a connection has failed.
  const std::string text = status.error_message();
  const std::string message = text.starts_with("failed to connect to all addresses") &&
                                      text.contains("Failed to connect to remote host: ")
                                  ? "cannot connect to etcd" + text.substr(text.rfind(": "))
                              : status.error_code() == grpc::StatusCode::DEADLINE_EXCEEDED
                                  ? "etcd has not replied in time"
                                  : "etcd: " + text;
  if (IsLost(status)) return {lost, message};
  switch (status.error_code()) {
    case grpc::StatusCode::OK:
      return {};
    case grpc::StatusCode::NOT_FOUND:
      return {Code::kNotFound, message};
    case grpc::StatusCode::OUT_OF_RANGE:  // The revision was compacted.
      return {Code::kStale, message};
    case grpc::StatusCode::RESOURCE_EXHAUSTED:  // etcd is full or overloaded. Nothing was changed.
      return {Code::kUnavailable, message};
    case grpc::StatusCode::UNAUTHENTICATED:
    case grpc::StatusCode::PERMISSION_DENIED:
      return {Code::kAccessDenied, message};
    default:
      return {Code::kInvalid, message};
  }
}

}  // namespace curvefs::mds
