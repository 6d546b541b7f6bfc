#include "metaserver/handlers/state.h"

#include "meta/keys.h"
#include "metaserver/handlers/handler_call.h"

namespace curvefs::metaserver::calls {
namespace {

PinOwner OwnerOf(const MetaTarget& target) {
  return {.fs = target.fs, .principal = target.principal};
}

Status Gone() {
  return {
      Code::kNotFound,
      "what was to be read is not kept any more: the leader has changed, nobody has read for a minute, or "
      "too much has changed meanwhile"};
}

// By way of a read, so that nobody else has led since the pin was made.
Status Resuming(const MetaTarget& target, const meta::Reader&, const proto::ResumeChangesRequest& in,
                proto::ResumeChangesResponse*) {
  Status s = target.copyset->pins().Resume(in.pin(), OwnerOf(target));
  return s.code() == Code::kNotFound ? Gone() : s;
}

Status Reading(const MetaTarget& target, const meta::Reader&, const proto::ReadStateRequest& in,
               proto::ReadStateResponse* out) {
  const kv::View* state = target.copyset->Pinned(in.pin(), OwnerOf(target));
  if (state == nullptr) return Gone();
  const PartitionId partition(in.header().partition_id());
  const std::string prefix = meta::KindPrefix(target.fs, partition, {}).substr(0, meta::kKeyHeader - 1);
  if (!in.after().empty() && !in.after().starts_with(prefix))
    return {Code::kInvalid, "a key of another partition"};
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

Status Unpinning(const MetaTarget& target, const meta::Reader&, const proto::UnpinStateRequest& in,
                 proto::UnpinStateResponse*) {
  target.copyset->pins().Drop(in.pin(), OwnerOf(target));
  return {};
}

}  // namespace

void PinState(const MetaTarget& at, std::string_view bytes, Answer answer) {
  MetaTarget target = at;
  auto request = Decode<proto::PinStateRequest>(target, bytes, answer);
  if (!request) return;
  target.copyset->PinState(
      OwnerOf(target), std::chrono::milliseconds(request->hold_ms()),
      [target, answer = std::move(answer)](const Result<uint64_t>& pin) {
        if (!pin) return answer(FailureOf(target, pin.error()));
        proto::PinStateResponse response;
        response.set_pin(*pin);
        response.set_leads_ms(static_cast<uint64_t>(
            std::chrono::duration_cast<std::chrono::milliseconds>(target.copyset->leads_for()).count()));
        answer(response.SerializeAsString());
      });
}

void ResumeChanges(const MetaTarget& target, std::string_view bytes, Answer answer) {
  AtLeader(&Resuming, target, bytes, std::move(answer), Locks::kOwn);
}
void ReadState(const MetaTarget& target, std::string_view bytes, Answer answer) {
  AtLeader(&Reading, target, bytes, std::move(answer), Locks::kOwn);
}
void UnpinState(const MetaTarget& target, std::string_view bytes, Answer answer) {
  AtLeader(&Unpinning, target, bytes, std::move(answer), Locks::kOwn);
}

}  // namespace curvefs::metaserver::calls
