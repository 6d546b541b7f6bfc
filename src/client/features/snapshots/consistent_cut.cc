#include "client/features/snapshots/consistent_cut.h"

#include <algorithm>
#include <thread>
#include <utility>

#include "client/meta/request_context.h"
#include "common/base/format.h"
#include "common/base/wording.h"

namespace curvefs::client {

Status ConsistentCut::Member::Pause(Duration time, Prepare prepare) {
  proto::PinStateRequest request;
  request.set_hold_ms(static_cast<uint32_t>(time / std::chrono::milliseconds(1)));
  request.set_drain(prepare != Prepare::kRecall);  // A server of version 0.1.0 cannot record transactions.
  request.set_committed_only(prepare == Prepare::kNothing);
  ASSIGN_OR_RETURN(const auto response,
                   client->Read<proto::PinStateResponse>(proto::MetaCall::kPinState, request));
  pin = response.pin();
  leader_tenure = std::chrono::milliseconds(response.leader_for_ms());
  return {};
}

Status ConsistentCut::Member::Resume() {
  proto::ResumeChangesRequest request;
  request.set_pin(pin);
  const auto resumed = client->Read<proto::ResumeChangesResponse>(proto::MetaCall::kResumeChanges, request);
  return StatusOnly(resumed);
}

Status ConsistentCut::Member::Unpin() {
  proto::UnpinStateRequest request;
  request.set_pin(std::exchange(pin, 0));
  if (request.pin() != 0)
    (void)client->Read<proto::UnpinStateResponse>(proto::MetaCall::kUnpinState, request);
  return {};
}

ConsistentCut::ConsistentCut(const std::vector<Routes::Partition>& partitions) {
  for (const Routes::Partition& partition : partitions) {
    members_[partition.copyset].copyset = partition.copyset;
    members_[partition.copyset].partitions.push_back(partition.id);
  }
}

Status ConsistentCut::ForAll(const std::function<Status(Member&)>& step, std::optional<Duration> limit) {
  {
    std::vector<std::jthread> threads;
    for (auto& [copyset, member] : members_) {
      threads.emplace_back([&, &member = member] {
        std::optional<MetadataTimeLimit> time_limit;
        if (limit) time_limit.emplace(*limit);
        member.status = step(member);
      });
    }
  }
  for (const auto& [copyset, member] : members_) {
    if (!member.status.ok())
      return {member.status.code(), fmt::format("copyset {}: {}", copyset, ErrorText(member.status))};
  }
  return {};
}

Status ConsistentCut::CheckCovers(const std::vector<Routes::Partition>& current) const {
  for (const Routes::Partition& partition : current) {
    const auto member = members_.find(partition.copyset);
    if (member == members_.end() || std::ranges::count(member->second.partitions, partition.id) == 0)
      return {Code::kStale, "partitions are being added"};
  }
  return {};
}

}  // namespace curvefs::client
