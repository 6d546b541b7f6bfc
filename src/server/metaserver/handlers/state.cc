#include "server/metaserver/handlers/state.h"

#include "meta/model/keys.h"
#include "server/metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

PinOwner OwnerOf(const MetaTarget& target) {
  return {.fs = target.fs, .principal = target.principal};
}

Status PinExpiredError() {
  return {Code::kNotFound,
          "the pinned metadata view no longer exists: the leader changed, the view was idle for a minute, "
          "or too much was modified since; run the command again"};
}

// Runs as a linearizable read, which proves that no other replica has led since the pin was created.
Status ServeResumeChanges(const MetaTarget& target, const meta::Reader&,
                          const proto::ResumeChangesRequest& in, proto::ResumeChangesResponse*) {
  Status s = target.copyset->pins().Resume(in.pin(), OwnerOf(target));
  return s.code() == Code::kNotFound ? PinExpiredError() : s;
}

Status ServeReadState(const MetaTarget& target, const meta::Reader&, const proto::ReadStateRequest& in,
                      proto::ReadStateResponse* out) {
  const kv::View* state = target.copyset->FindPinnedState(in.pin(), OwnerOf(target));
  if (state == nullptr) return PinExpiredError();
  const PartitionId partition(in.header().partition_id());
  const std::string prefix = meta::KindPrefix(target.fs, partition, {}).substr(0, meta::kKeyHeader - 1);
  if (!in.after().empty() && !in.after().starts_with(prefix))
    return {Code::kInvalid, "the resume key is not in the requested partition"};
  kv::WriteBatch page;
  std::string last;
  bool more = false;
  RETURN_IF_ERROR(state->Scan(in.after().empty() ? prefix : in.after() + '\0', kv::PrefixEnd(prefix),
                              [&](std::string_view key, std::string_view value) {
                                more = page.encoded().size() >= kMaxListedBytes;
                                if (more) return false;
                                page.Set(key, value);
                                last = key;
                                return true;
                              }));
  out->set_records(page.encoded().data(), page.encoded().size());
  if (more) out->set_last(std::move(last));
  return {};
}

Status ServeUnpinState(const MetaTarget& target, const meta::Reader&, const proto::UnpinStateRequest& in,
                       proto::UnpinStateResponse*) {
  target.copyset->pins().Drop(in.pin(), OwnerOf(target));
  return {};
}

}  // namespace

void PinState(const MetaTarget& at, std::string_view bytes, ReplyCallback reply) {
  MetaTarget target = at;
  auto request = Decode<proto::PinStateRequest>(target, bytes, reply);
  if (!request) return;
  if (request->drain()) {
    if (const Status s = target.copyset->Drain(target.fs); !s.ok()) return reply(FailureOf(target, s));
  }
  target.copyset->PinState(
      OwnerOf(target), std::chrono::milliseconds(request->hold_ms()),
      [target, reply = std::move(reply)](const Result<uint64_t>& pin) {
        if (!pin) return reply(FailureOf(target, pin.error()));
        proto::PinStateResponse response;
        response.set_pin(*pin);
        response.set_leader_for_ms(static_cast<uint64_t>(
            std::chrono::duration_cast<std::chrono::milliseconds>(target.copyset->sessions().time_as_leader())
                .count()));
        reply(response.SerializeAsString());
      });
}

void ResumeChanges(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  RunAtLeader(&ServeResumeChanges, target, bytes, std::move(reply), kUncheckedRequest);
}
void ReadState(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  RunAtLeader(&ServeReadState, target, bytes, std::move(reply), kUncheckedRequest);
}
void UnpinState(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  RunAtLeader(&ServeUnpinState, target, bytes, std::move(reply), kUncheckedRequest);
}

}  // namespace curvefs::metaserver::calls
