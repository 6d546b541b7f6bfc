// A metaserver with scripted replies, for tests of the client.
#pragma once

#include <gtest/gtest.h>

#include <algorithm>
#include <deque>
#include <functional>
#include <memory>
#include <string>
#include <thread>
#include <utility>
#include <vector>

#include "client/meta/net/copyset_client.h"
#include "common/base/clock.h"
#include "common/base/mutex.h"
#include "common/net/listener.h"
#include "common/net/server.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/meta_wire.h"

namespace curvefs::client {

struct RecordedCall {
  proto::MetaCall call;
  proto::RequestHeader header;
  std::vector<uint64_t> inodes;  // For OpenInode, CloseInode, TouchInodes and DropLeases.
  uint64_t acknowledged = 0;     // For DropLeases, the number of the recall.
  bool replay = false;           // For OpenInode.
};

// Opens and renews sessions, and opens and closes inodes, as requested. It answers any other request with the
// next scripted reply, or with success if the script is exhausted. An empty scripted reply means that none is
// sent.
class FakeServer {
 public:
  FakeServer()
      : server_({.request = [this](net::Session& session, const net::Request& r, net::Reply reply) {
          session_ = &session;
          Serve(r, std::move(reply));
        }}) {
    auto opened =
        net::Listener::Open(loop_, {.address = {"127.0.0.1", 0}},
                            {.connected = [this](net::ConnectionPtr c) { server_.Adopt(std::move(c)); }});
    CURVEFS_CHECK(opened.has_value());
    listener_ = *std::move(opened);
    thread_ = std::thread([this] { loop_.Run(); });
  }
  ~FakeServer() {
    loop_.Stop();
    thread_.join();
  }
  net::Address address() const { return listener_->address(); }
  void Script(std::deque<std::string> replies) {
    MutexLock lock(mu_);
    replies_ = std::move(replies);
  }
  std::vector<RecordedCall> Requests() {
    MutexLock lock(mu_);
    return seen_;
  }
  // Sends a lease recall for `inodes`, or for everything if it is empty, to the most recent client.
  void Recall(uint64_t copyset, const std::vector<InodeId>& inodes) {
    proto::LeaseRecall recall;
    recall.set_copyset_id(copyset);
    recall.set_number(1);
    recall.set_all(inodes.empty());
    for (const InodeId inode : inodes) recall.add_inode_id(inode.value);
    loop_.Post([this, bytes = recall.SerializeAsString()] {
      EXPECT_TRUE(session_->Push(proto::kLeaseRecallFrame, bytes).ok());
    });
  }
  // Runs `hook` once, on the server's thread, before the next scripted reply.
  void BeforeNextReply(std::function<void()> hook) {
    MutexLock lock(mu_);
    hook_ = std::move(hook);
  }
  void LoseNextOpenSessionReply() {
    MutexLock lock(mu_);
    loses_open_reply_ = true;
  }
  // Makes the client retry its OpenInode requests, as an election does.
  void RefuseOpens(bool refuse) {
    MutexLock lock(mu_);
    refuses_opens_ = refuse;
  }
  // Stops replying to any request.
  void Hang() {
    MutexLock lock(mu_);
    hangs_ = true;
  }
  // Rejects CloseSession requests, and names `leader` as the leader.
  void RedirectCloses(const FakeServer& leader) {
    MutexLock lock(mu_);
    successor_ = leader.address().ToString();
  }
  uint64_t closed_sessions() {
    MutexLock lock(mu_);
    return closed_sessions_;
  }
  uint64_t sessions() {
    MutexLock lock(mu_);
    return sessions_;
  }

  static std::string Failure(Code code, const std::string& leader = "") {
    return EncodeFailure({code, "scripted"}, 0, leader);
  }

 private:
  void Serve(const net::Request& request, net::Reply reply) {
    MutexLock lock(mu_);
    if (hangs_) return;
    const auto call = static_cast<proto::MetaCall>(request.type);
    if (call == proto::MetaCall::kOpenSession) {
      proto::OpenSessionResponse response;
      response.set_session_id(++sessions_);
      if (std::exchange(loses_open_reply_, false)) return;
      response.set_lease_ms(60'000);
      return reply(response.SerializeAsString());
    }
    if (call == proto::MetaCall::kRenewSession) {
      proto::RenewSessionResponse response;
      response.set_lease_ms(60'000);
      return reply(response.SerializeAsString());
    }
    if (call == proto::MetaCall::kCloseSession) {
      if (!successor_.empty()) return reply(Failure(Code::kNotLeader, successor_));
      ++closed_sessions_;
      return reply(proto::CloseSessionResponse().SerializeAsString());
    }
    if (call == proto::MetaCall::kOpenInode) {
      proto::OpenInodeResponse response;
      for (const uint64_t inode : Note<proto::OpenInodeRequest>(call, request.bytes).inodes) {
        response.add_status(proto::OK);
        response.add_inode()->set_inode_id(inode);
      }
      return reply(refuses_opens_ ? Failure(Code::kUnavailable) : response.SerializeAsString());
    }
    if (call == proto::MetaCall::kCloseInode) {
      Note<proto::CloseInodeRequest>(call, request.bytes);
      return reply(proto::CloseInodeResponse().SerializeAsString());
    }
    if (call == proto::MetaCall::kDropLeases) {
      proto::DropLeasesRequest in;
      CURVEFS_CHECK(in.ParseFromArray(request.bytes.data(), static_cast<int>(request.bytes.size())));
      seen_.push_back(
          {call, in.header(), {in.open_inode_id().begin(), in.open_inode_id().end()}, in.number()});
      return reply(proto::DropLeasesResponse().SerializeAsString());
    }
    if (call == proto::MetaCall::kTouchInodes) {
      proto::TouchInodesRequest in;
      CURVEFS_CHECK(in.ParseFromArray(request.bytes.data(), static_cast<int>(request.bytes.size())));
      RecordedCall& seen = seen_.emplace_back(RecordedCall{call, in.header(), {}});
      for (const auto& touched : in.touched()) seen.inodes.push_back(touched.inode_id());
      return reply(proto::TouchInodesResponse().SerializeAsString());
    }
    proto::CreateRequest in;
    ASSERT_TRUE(in.ParseFromArray(request.bytes.data(), static_cast<int>(request.bytes.size())));
    seen_.push_back({call, in.header(), {}});
    if (hook_) std::exchange(hook_, nullptr)();
    if (replies_.empty()) {
      proto::CreateResponse response;
      response.mutable_inode()->set_inode_id(42);
      return reply(response.SerializeAsString());
    }
    std::string answer = std::move(replies_.front());
    replies_.pop_front();
    if (!answer.empty()) reply(std::move(answer));
  }

  template <typename Request>
  const RecordedCall& Note(proto::MetaCall call, std::string_view bytes) CURVEFS_REQUIRES(mu_) {
    Request in;
    CURVEFS_CHECK(in.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())));
    seen_.push_back({call, in.header(), {in.inode_id().begin(), in.inode_id().end()}});
    if constexpr (requires { in.replay(); }) seen_.back().replay = in.replay();
    return seen_.back();
  }

  net::AsioLoop loop_;
  net::Server server_;
  net::Session* session_ = nullptr;  // Accessed only on the loop.
  std::unique_ptr<net::Listener> listener_;
  Mutex mu_;
  std::deque<std::string> replies_ CURVEFS_GUARDED_BY(mu_);
  std::vector<RecordedCall> seen_ CURVEFS_GUARDED_BY(mu_);
  std::function<void()> hook_ CURVEFS_GUARDED_BY(mu_);
  uint64_t sessions_ CURVEFS_GUARDED_BY(mu_) = 0;
  uint64_t closed_sessions_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::string successor_ CURVEFS_GUARDED_BY(mu_);
  bool hangs_ CURVEFS_GUARDED_BY(mu_) = false;
  bool refuses_opens_ CURVEFS_GUARDED_BY(mu_) = false;
  bool loses_open_reply_ CURVEFS_GUARDED_BY(mu_) = false;
  std::thread thread_;
};

// A copyset with one FakeServer, and a client connected to it.
struct FakeCopyset {
  FakeCopyset() {
    CopysetClientOptions options;
    options.servers = {server.address()};
    options.copyset = 7;
    options.fs = FsId(1);
    options.owner = "test";
    auto opened = CopysetClient::Open(std::move(options));
    CURVEFS_CHECK(opened.has_value());
    copyset = *std::move(opened);
  }
  size_t Calls(proto::MetaCall call) {
    return static_cast<size_t>(std::ranges::count(server.Requests(), call, &RecordedCall::call));
  }
  // Returns the inodes of all calls of this kind, in order.
  std::vector<uint64_t> InodesOf(proto::MetaCall call) {
    std::vector<uint64_t> all;
    for (const RecordedCall& seen : server.Requests())
      if (seen.call == call) all.insert(all.end(), seen.inodes.begin(), seen.inodes.end());
    return all;
  }
  void Await(proto::MetaCall call, size_t named) {
    const SteadyTime end = Clock::System().Steady() + std::chrono::seconds(30);
    while (InodesOf(call).size() < named && Clock::System().Steady() < end) std::this_thread::yield();
  }

  FakeServer server;
  std::unique_ptr<CopysetClient> copyset;
};

}  // namespace curvefs::client
