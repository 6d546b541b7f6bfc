#include "server/raft/peer_queue.h"

#include <algorithm>

#include "common/base/bytes.h"

namespace curvefs::raft {

Status ParseBundle(std::string_view bundle,
                   const std::function<Status(BundleItem, std::string_view)>& visit) {
  ByteReader in(bundle);
  while (in.remaining() > 0) {
    const size_t length = in.Le<uint32_t>();
    std::string_view item = in.Bytes(length);
    if (!in.ok() || item.empty()) return {Code::kCorrupt, "malformed batch of Raft messages"};
    const auto kind = static_cast<uint8_t>(item.front());
    if (kind != static_cast<uint8_t>(BundleItem::kMessage) &&
        kind != static_cast<uint8_t>(BundleItem::kCheckpointReply)) {
      return {Code::kCorrupt, "unknown item type in a batch of Raft messages"};
    }
    RETURN_IF_ERROR(visit(static_cast<BundleItem>(kind), item.substr(1)));
  }
  return {};
}

Status PeerQueue::Append(BundleItem kind, size_t estimated_bytes,
                         const std::function<void(std::string*)>& encode, bool allow_batching, bool* notify) {
  *notify = false;
  if (!open_) return Code::kUnavailable;
  // An empty queue accepts a message of any size.
  if (bytes_ > 0 && bytes_ + estimated_bytes > limits_.bytes) return Code::kWouldBlock;
  if (bundles_.empty() || bundles_.back().size() + estimated_bytes > limits_.bundle) bundles_.emplace_back();
  std::string& bundle = bundles_.back();
  const size_t begin = bundle.size();
  bundle.append(sizeof(uint32_t), '\0');
  bundle.push_back(static_cast<char>(kind));
  encode(&bundle);
  const auto length = static_cast<uint32_t>(bundle.size() - begin - sizeof(uint32_t));
  std::memcpy(bundle.data() + begin, &length, sizeof length);
  if (bundle.size() > net::kMaxPayload) {  // The limits on entries normally rule this out.
    bytes_ -= begin;
    bundles_.pop_back();
    return Code::kTooBig;
  }
  bytes_ += bundle.size() - begin;
  *notify = !notified_;
  notified_ |= !allow_batching;
  return {};
}

Status PeerQueue::Add(const Message& message, bool* notify) {
  size_t estimated_bytes = 128;
  for (const Entry& e : message.entries) estimated_bytes += BytesOf(e.payload).size() + 32;
  auto encode = [&](std::string* out) { EncodeMessage(message, out); };
  MutexLock lock(mu_);
  return Append(BundleItem::kMessage, estimated_bytes, encode, message.allow_batching, notify);
}

Status PeerQueue::Add(const CheckpointReply& reply, bool* notify) {
  auto encode = [&](std::string* out) { EncodeReply(reply, out); };
  MutexLock lock(mu_);
  return Append(BundleItem::kCheckpointReply, 64, encode, /*allow_batching=*/false, notify);
}

Status PeerQueue::Add(CheckpointChunk chunk, bool* notify) {
  MutexLock lock(mu_);
  *notify = false;
  auto same = std::find_if(chunks_.begin(), chunks_.end(), [&](const CheckpointChunk& c) {
    return c.group == chunk.group && c.to == chunk.to;
  });
  if (same != chunks_.end()) {
    chunk_bytes_ -= same->data.size();
    chunks_.erase(same);
  }
  if (!chunks_.empty() && chunk_bytes_ + chunk.data.size() > limits_.checkpoint_bytes)
    return Code::kWouldBlock;
  chunk_bytes_ += chunk.data.size();
  chunks_.push_back(std::move(chunk));
  *notify = !std::exchange(chunks_notified_, true);
  return {};
}

std::optional<std::string> PeerQueue::TakeBundle() {
  MutexLock lock(mu_);
  if (bundles_.empty()) {
    notified_ = false;
    return std::nullopt;
  }
  std::string bundle = std::move(bundles_.front());
  bundles_.pop_front();
  bytes_ -= bundle.size();
  return bundle;
}

std::optional<CheckpointChunk> PeerQueue::TakeChunk() {
  MutexLock lock(mu_);
  if (chunks_.empty()) {
    chunks_notified_ = false;
    return std::nullopt;
  }
  CheckpointChunk chunk = std::move(chunks_.front());
  chunks_.pop_front();
  chunk_bytes_ -= chunk.data.size();
  return chunk;
}

void PeerQueue::Open() {
  MutexLock lock(mu_);
  open_ = true;
}

void PeerQueue::Close() {
  MutexLock lock(mu_);
  open_ = false;
  bundles_.clear();
  bytes_ = 0;
  notified_ = false;
}

bool PeerQueue::open() const {
  MutexLock lock(mu_);
  return open_;
}

void PeerQueue::DropChunks() {
  MutexLock lock(mu_);
  chunks_.clear();
  chunk_bytes_ = 0;
  chunks_notified_ = false;
}

size_t PeerQueue::bytes() const {
  MutexLock lock(mu_);
  return bytes_ + chunk_bytes_;
}

}  // namespace curvefs::raft
