// PendingPayloads holds the payloads of the entries that are not durable yet, which the engine knows only by
// their handles. Not thread-safe.
#pragma once

#include <map>
#include <utility>
#include <vector>

#include "server/raft/context.h"

namespace curvefs::raft {

class PendingPayloads {
 public:
  // `host` must outlive this object.
  PendingPayloads(HostContext& host, GroupId group) : host_(host), group_(group) {}

  Handle Add(Payload payload) {
    const Handle handle = host_.NewHandle();
    payloads_[handle] = std::move(payload);
    return handle;
  }
  // Like Add, for an entry from the leader. It counts toward max_pending_bytes immediately.
  Handle AddReceived(Payload payload) {
    bytes_ += payload->size();
    return Add(std::move(payload));
  }
  // Returns null if the handle is unknown.
  Payload Find(Handle handle) const {
    const auto it = payloads_.find(handle);
    return it == payloads_.end() ? nullptr : it->second;
  }
  void Remove(Handle handle) { payloads_.erase(handle); }
  void RemoveBelow(Handle watermark);
  bool full() const { return bytes_ > host_.options.max_pending_bytes; }

  // Attaches the payloads to a message's entries, from memory or from the log. Returns kNotFound if an entry
  // has been replaced or compacted since the engine created the message, which makes the message obsolete.
  Status LoadEntries(const std::vector<EngineEntry>& from, std::vector<Entry>* to) const;

 private:
  HostContext& host_;
  const GroupId group_;
  std::map<Handle, Payload> payloads_;
  size_t bytes_ = 0;  // Their size, without proposals made since the last RemoveBelow.
};

}  // namespace curvefs::raft
