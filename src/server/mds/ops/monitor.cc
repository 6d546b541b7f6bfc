// The event log, and the eviction of clients.
#include <algorithm>
#include <utility>

#include "common/base/printable.h"
#include "meta/proto/client_id.h"
#include "server/mds/ops/operations.h"

namespace curvefs::mds {
namespace {

// The log consists of three ring buffers, so that frequent events do not displace those of administrators.
constexpr uint32_t kEventsPerRing = 500;
constexpr size_t kMaxEventTextBytes = 1024;
constexpr size_t kMaxEvictedClients = 1000;

uint32_t RingOf(const proto::Event& event) {
  return event.kind() == "mount" ? 0 : event.actor().empty() ? 1 : 2;
}

}  // namespace

void AppendEvent(StateTxn& txn, proto::Event event) {
  const uint32_t ring = RingOf(event);
  uint64_t last_number = 0;
  const proto::Event* last_in_ring = nullptr;
  for (const auto& [key, row] : txn.state().All<proto::Event>()) {
    last_number = std::max(last_number, row.number());
    if (row.slot() / kEventsPerRing == ring &&
        (last_in_ring == nullptr || row.number() > last_in_ring->number()))
      last_in_ring = &row;
  }
  event.set_number(last_number + 1);
  event.set_slot(ring * kEventsPerRing +
                 (last_in_ring != nullptr ? (last_in_ring->slot() + 1) % kEventsPerRing : 0));
  event.set_text(TruncatePrintable(event.text(), kMaxEventTextBytes));
  txn.Put(std::move(event));
}

Status ListEvents(const State& state, const proto::ListEventsRequest& request,
                  proto::ListEventsResponse* response) {
  for (const auto& [key, row] : state.All<proto::Event>()) {
    if (row.number() <= request.after()) continue;
    proto::Event& event = *response->add_event() = row;
    event.clear_slot();
  }
  std::sort(response->mutable_event()->pointer_begin(), response->mutable_event()->pointer_end(),
            [](const proto::Event* a, const proto::Event* b) { return a->number() < b->number(); });
  return {};
}

Status EvictClient(StateTxn& txn, OpContext& context, const proto::EvictClientRequest& request) {
  if (!proto::IsClientId(request.client_id()))
    return {Code::kInvalid, "a client id has 12 hexadecimal digits; see 'curvefs client list'"};
  const auto& evicted = txn.state().All<proto::EvictedClient>();
  if (evicted.contains(EvictedClientKey(request.client_id()))) return {};
  if (evicted.size() >= kMaxEvictedClients) {
    const auto oldest =
        std::ranges::min_element(evicted, {}, [](const auto& row) { return row.second.time_s(); });
    txn.Remove(proto::EvictedClient(oldest->second));
  }
  proto::EvictedClient row;
  row.set_client_id(request.client_id());
  row.set_time_s(context.now_s());
  txn.Put(std::move(row));
  for (const auto& [key, mount] : txn.state().All<proto::Mountpoint>()) {
    if (mount.client_id() == request.client_id())
      return EndMount(txn, mount.fs_id(), mount.session_id(), context.now_s());
  }
  return {};
}

}  // namespace curvefs::mds
