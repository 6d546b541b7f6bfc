#include "server/raft/pending_payloads.h"

namespace curvefs::raft {

void PendingPayloads::RemoveBelow(Handle watermark) {
  payloads_.erase(payloads_.begin(), payloads_.lower_bound(watermark));
  bytes_ = 0;
  for (const auto& [handle, payload] : payloads_) bytes_ += payload->size();
}

Status PendingPayloads::LoadEntries(const std::vector<EngineEntry>& from, std::vector<Entry>* to) const {
  to->reserve(from.size());
  while (to->size() < from.size()) {
    const EngineEntry& e = from[to->size()];
    if (Payload payload = Find(e.handle)) {
      to->push_back({.term = e.term, .index = e.index, .kind = e.kind, .payload = std::move(payload)});
      continue;
    }
    ASSIGN_OR_RETURN(auto entries, host_.log.Read(group_, e.index, from.back().index + 1, UINT64_MAX));
    for (Entry& entry : entries) {
      if (entry.term != from[to->size()].term) return Code::kNotFound;
      to->push_back(std::move(entry));
    }
  }
  return {};
}

}  // namespace curvefs::raft
