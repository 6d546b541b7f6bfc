#include "server/raft/peer_queue.h"

#include <algorithm>

#include "common/base/bytes.h"

namespace curvefs::raft {

Status Unpack(std::string_view pack, const std::function<Status(PackItem, std::string_view)>& visit) {
  ByteReader in(pack);
  while (in.remaining() > 0) {
    const size_t length = in.Le<uint32_t>();
    std::string_view item = in.Bytes(length);
    if (!in.ok() || item.empty()) return {Code::kCorrupt, "malformed batch of Raft messages"};
    const auto kind = static_cast<uint8_t>(item.front());
    if (kind != static_cast<uint8_t>(PackItem::kMessage) &&
        kind != static_cast<uint8_t>(PackItem::kCheckpointReply)) {
      return {Code::kCorrupt, "unknown item type in a batch of Raft messages"};
    }
    RETURN_IF_ERROR(visit(static_cast<PackItem>(kind), item.substr(1)));
  }
  return {};
}

Status PeerQueue::Append(PackItem kind, size_t estimated_bytes,
                         const std::function<void(std::string*)>& encode, bool allow_batching, bool* notify) {
  *notify = false;
  if (!open_) return Code::kUnavailable;
  // An empty queue accepts a message of any size.
  if (bytes_ > 0 && bytes_ + estimated_bytes > limits_.bytes) return Code::kWouldBlock;
  if (!growing_ || packs_.back().size() + estimated_bytes > limits_.pack) packs_.emplace_back();
  growing_ = true;
  std::string& pack = packs_.back();
  const size_t begin = pack.size();
  pack.append(sizeof(uint32_t), '\0');
  pack.push_back(static_cast<char>(kind));
  encode(&pack);
  const auto length = static_cast<uint32_t>(pack.size() - begin - sizeof(uint32_t));
  std::memcpy(pack.data() + begin, &length, sizeof length);
  if (pack.size() > net::kMaxPayload) {  // The limits on entries normally rule this out.
    bytes_ -= begin;
    packs_.pop_back();
    growing_ = false;
    return Code::kTooBig;
  }
  bytes_ += pack.size() - begin;
  *notify = !notified_;
  notified_ |= !allow_batching;
  return {};
}

Status PeerQueue::Add(const Message& message, bool* notify) {
  size_t estimated_bytes = 128;
  for (const Entry& e : message.entries) estimated_bytes += BytesOf(e.payload).size() + 32;
  auto encode = [&](std::string* out) { EncodeMessage(message, out); };
  MutexLock lock(mu_);
  return Append(PackItem::kMessage, estimated_bytes, encode, message.allow_batching, notify);
}

Status PeerQueue::Add(const CheckpointReply& reply, bool* notify) {
  auto encode = [&](std::string* out) { EncodeReply(reply, out); };
  MutexLock lock(mu_);
  return Append(PackItem::kCheckpointReply, 64, encode, /*patient=*/false, notify);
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

std::optional<std::string> PeerQueue::TakePack() {
  MutexLock lock(mu_);
  if (packs_.empty()) {
    notified_ = false;
    return std::nullopt;
  }
  std::string pack = std::move(packs_.front());
  packs_.pop_front();
  growing_ = growing_ && !packs_.empty();
  bytes_ -= pack.size();
  return pack;
}

void PeerQueue::PutBack(std::string pack) {
  MutexLock lock(mu_);
  if (!open_) return;
  bytes_ += pack.size();
  packs_.push_front(std::move(pack));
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
  packs_.clear();
  bytes_ = 0;
  growing_ = notified_ = false;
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
