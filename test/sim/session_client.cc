#include "test/sim/session_client.h"

#include <sys/stat.h>

#include "common/base/format.h"
#include "meta/model/ops/create.h"
#include "meta/model/ops/names.h"
#include "test/sim/copyset_machine.h"

namespace curvefs::sim {
namespace {

bool NeedsRetry(Code code) {
  return code == Code::kNotLeader || code == Code::kUnavailable || code == Code::kTimedOut;
}

std::string Text(const Result<std::string>& reply) {
  return reply ? "ok " + *reply : std::string(CodeName(reply.error().code()));
}

}  // namespace

// Prefers the leader. Returns null if the chosen machine has no running replica.
metaserver::ReplicatedCopyset* SessionClient::PickReplica(size_t* machine) {
  const int leader = world_.leader(group_);
  *machine = leader >= 0 && world_.random().Percent(80) ? static_cast<size_t>(leader)
                                                        : world_.random().Below(world_.options().machines);
  if (!world_.replica(group_, *machine)) return nullptr;
  Machine* state = world_.state(group_, *machine);
  return state ? state->copyset() : nullptr;
}

void SessionClient::OnFenced() {
  ++fenced_;
  session_ = 0;
  ++attempts_;
  world_.At(kMillisecond, [this] { StartNextRequest(); });
}

void SessionClient::StartNextRequest() {
  busy_ = false;
  if (!running_) return;
  if (world_.idle_period()) return world_.At(100 * kMillisecond, [this] { StartNextRequest(); });
  busy_ = true;
  if (session_ == 0) return OpenSession();
  Random& random = world_.random();
  request_ = {.kind = random.Percent(80)   ? Kind::kWrite
                      : random.Percent(50) ? Kind::kCreate
                                           : Kind::kRemove,
              .session = session_,
              .sequence = request_.sequence + 1,
              .key = random.Below(keys_),
              .value = world_.NewValue()};
  reply_.reset();
  if (request_.kind == Kind::kWrite) {
    auto& history = world_.history(group_);
    operation_ = history.size();
    history.push_back({.key = request_.key,
                       .write = true,
                       .value = request_.value,
                       .begin = world_.now(),
                       .id = operation_ + 1});
  }
  SendWithRetries();
}

void SessionClient::OpenSession() {
  size_t machine;
  const uint64_t attempt = ++attempts_;
  if (auto* copyset = PickReplica(&machine)) {
    copyset->sessions().OpenSession("client " + std::to_string(number_), "", 0,
                                    [this, attempt](Result<uint64_t> session) {
                                      if (!session || attempt != attempts_ || session_ != 0) return;
                                      session_ = *session;
                                      request_ = {};
                                      world_.At(1, [this] { StartNextRequest(); });
                                    });
    world_.Pump(machine);
  }
  world_.At(500 * kMillisecond, [this, attempt] {
    if (attempt != attempts_ || session_ != 0) return;
    if (running_) return OpenSession();
    busy_ = false;
  });
}

// A write also creates a file whose name is unique to the request, so a second execution would fail.
Result<std::string> SessionClient::Evaluate(meta::Txn& txn, const Request& request) {
  if (!txn.GetInode(kRootInode)) meta::MakeRoot(txn, 0755, 0, 0);
  const std::string mine = "once-" + std::to_string(request.session) + "-";
  meta::Inode made;
  switch (request.kind) {
    case Kind::kCreate: {
      ASSIGN_OR_RETURN(
          made, meta::Create(txn, {.parent = kRootInode, .name = "contended", .mode = S_IFREG | 0644}));
      break;
    }
    case Kind::kRemove: {
      ASSIGN_OR_RETURN(made, meta::Unlink(txn, kRootInode, "contended"));
      break;
    }
    case Kind::kWrite: {
      ASSIGN_OR_RETURN(made, meta::Create(txn, {.parent = kRootInode,
                                                .name = mine + std::to_string(request.sequence),
                                                .mode = S_IFREG | 0644}));
      // Remove the marker of a request that is too old to be retried.
      if (request.sequence > 3)
        (void)meta::Unlink(txn, kRootInode, mine + std::to_string(request.sequence - 3));
      RETURN_IF_ERROR(WriteRegister(txn, request.key, request.value, 20));
      break;
    }
  }
  ASSIGN_OR_RETURN(meta::PartitionRecord counters, txn.GetPartition(PartitionId(0)));
  // A second execution would produce a different reply.
  return std::to_string(made.id.value) + " " + std::to_string(counters.next_inode) + " " +
         std::to_string(txn.now().ns);
}

void SessionClient::SendWithRetries() {
  const uint64_t attempt = ++attempts_;
  Send();
  world_.At(world_.random().Between(20 * kMillisecond, 400 * kMillisecond), [this, attempt] {
    if (attempt != attempts_ || reply_) return;
    ++repeated_;
    SendWithRetries();
  });
}

void SessionClient::Send() {
  size_t machine;
  auto* copyset = PickReplica(&machine);
  if (!copyset) return;
  copyset->MutateOnce(
      {.session = request_.session, .sequence = request_.sequence, .acknowledged = request_.sequence},
      [request = request_](meta::Txn& txn) { return Evaluate(txn, request); },
      [this, request = request_](const Result<std::string>& reply) { OnReply(request, reply); });
  world_.Pump(machine);
}

void SessionClient::OnReply(const Request& request, const Result<std::string>& reply) {
  if (!request.Is(request_) || session_ == 0) return;  // A late reply to an earlier request.
  const Code code = reply ? Code::kOk : reply.error().code();
  if (NeedsRetry(code)) return;
  if (code == Code::kFenced) return OnFenced();
  const std::string which = fmt::format("request {} of session {}", request.sequence, request.session);
  if (reply_) {
    if (Text(*reply_) != Text(reply)) {
      world_.Fail(fmt::format("{} got two different replies: {} and {}", which, Text(*reply_), Text(reply)));
    }
    return;
  }
  world_.Trace(which + ": " + Text(reply));
  reply_ = reply;
  if (request.kind == Kind::kWrite) {
    if (!reply) return world_.Fail(which + " was executed twice: " + Text(reply));
    world_.history(group_)[operation_].end = world_.now();
    world_.Acknowledged();
  }
  // Simulate a delayed duplicate, or a retry after a lost reply.
  if (world_.random().Percent(20)) {
    world_.At(world_.random().Below(20 * kMillisecond), [this, request] {
      if (request.Is(request_) && session_ != 0) Send();
    });
  }
  ++attempts_;
  // Occasionally pause for so long that the session may expire.
  const Time pause = world_.random().Percent(1) ? 3 * kSecond : 30 * kMillisecond;
  world_.At(world_.random().Between(100, pause), [this, request] {
    if (request.Is(request_) && session_ != 0) StartNextRequest();
  });
}

}  // namespace curvefs::sim
