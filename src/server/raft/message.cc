#include "server/raft/message.h"

#include <algorithm>
#include <optional>
#include <utility>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/protowire.h"

namespace curvefs::raft {
namespace {

std::unexpected<Status> MalformedInput(const char* what) {
  return Fail(Code::kCorrupt, fmt::format("malformed Raft {}", what));
}

// Returns false unless the ids stay nonzero, ascending and at most kMaxMembers.
bool AddId(uint64_t id, std::vector<ReplicaId>* ids) {
  if (id == 0 || ids->size() >= kMaxMembers || (!ids->empty() && ids->back().value >= id)) return false;
  ids->push_back(ReplicaId(id));
  return true;
}

bool Disjoint(const Members& members) {
  return std::none_of(members.learners.begin(), members.learners.end(),
                      [&](ReplicaId id) { return members.IsVoter(id); });
}

bool ReadEntry(std::string_view bytes, Entry* entry) {
  ProtoReader in(bytes);
  uint64_t kind = 0;
  while (in.Next()) {
    switch (in.field()) {
      case 1:
        entry->term = in.number();
        break;
      case 2:
        kind = in.number();
        break;
      case 3:
        entry->payload = MakePayload(in.bytes());
        break;
      default:
        break;
    }
  }
  entry->kind = static_cast<EntryKind>(kind);
  return in.ok() && kind <= 1 && BytesOf(entry->payload).size() <= kMaxEntryBytes;
}

}  // namespace

void EncodeMeta(const CheckpointMeta& meta, std::string* out) {
  ProtoWriter w(out);
  w.Varint(1, meta.index);
  w.Varint(2, meta.term);
  // The ids are not packed. The writer omits zeros, but an id is never zero.
  for (ReplicaId id : meta.members.voters) w.Varint(3, id.value);
  for (ReplicaId id : meta.members.learners) w.Varint(4, id.value);
}

Result<CheckpointMeta> DecodeMeta(std::string_view bytes) {
  CheckpointMeta meta;
  ProtoReader in(bytes);
  bool good = true;
  while (in.Next()) {
    switch (in.field()) {
      case 1:
        meta.index = in.number();
        break;
      case 2:
        meta.term = in.number();
        break;
      case 3:
        good &= AddId(in.number(), &meta.members.voters);
        break;
      case 4:
        good &= AddId(in.number(), &meta.members.learners);
        break;
      default:
        break;
    }
  }
  if (!in.ok() || !good || !Disjoint(meta.members)) return MalformedInput("checkpoint metadata");
  return meta;
}

constexpr auto kMessageHeadFields = [](auto& io, auto& m, auto&& type) {
  io.Varint(1, type);
  io.Varint(2, m.group.value);
  io.Varint(3, m.to.value);
  io.Varint(4, m.from.value);
  io.Varint(5, m.term);
  io.Varint(6, m.log_term);
  io.Varint(7, m.index);
  io.Varint(8, m.commit);
  io.Varint(9, m.reject);
  io.Varint(10, m.reject_hint);
  io.Bytes(11, m.context);
};

void EncodeMessage(const Message& m, std::string* out) {
  ProtoWriter w(out);
  kMessageHeadFields(w, m, static_cast<uint8_t>(m.type));
  std::string part;
  if (m.checkpoint.index != 0) {
    EncodeMeta(m.checkpoint, &part);
    w.Bytes(12, part);
  }
  for (const Entry& e : m.entries) {
    part.clear();
    ProtoWriter inner(&part);
    inner.Varint(1, e.term);
    inner.Varint(2, static_cast<uint8_t>(e.kind));
    if (e.payload) inner.Bytes(3, *e.payload);
    w.Bytes(13, part);
  }
  w.Varint(14, m.quiesce ? 1 : 0);
}

Result<Message> DecodeMessage(std::string_view bytes) {
  Message m;
  uint64_t type = 0;
  std::string_view checkpoint;
  bool entries_ok = true;
  const bool ok = DecodeFields(bytes, [&](ProtoDecoder& in) {
    kMessageHeadFields(in, m, type);
    in.Bytes(12, checkpoint);
    std::optional<std::string_view> entry;  // Each pass reads at most one.
    in.Bytes(13, entry);
    if (entry && entries_ok)
      entries_ok = m.entries.size() < kMaxMessageEntries && ReadEntry(*entry, &m.entries.emplace_back());
    in.Varint(14, m.quiesce);
  });
  if (!entries_ok) return MalformedInput("entry");
  ASSIGN_OR_RETURN(m.checkpoint, DecodeMeta(checkpoint));
  if (!ok || m.context.size() > kMaxContext || type > 255 || !IsMessageType(static_cast<uint8_t>(type)))
    return MalformedInput("message");
  m.type = static_cast<MessageType>(type);
  if (!m.group || !m.to || !m.from || m.term == 0 || m.term > kMaxTerm) return MalformedInput("message");
  // Only appends carry entries. Their indexes start at index + 1, and their terms never decrease or exceed
  // the sender's.
  if (!m.entries.empty() && m.type != MessageType::kAppend) return MalformedInput("message");
  if (m.index > kMaxIndex || (m.quiesce && m.type != MessageType::kHeartbeat))
    return MalformedInput("message");
  // Term 0 means "no such entry" and is valid only before the first entry.
  if (m.type == MessageType::kAppend && (m.index == 0) != (m.log_term == 0)) return MalformedInput("message");
  Term term = m.log_term;
  Index index = m.index;
  for (Entry& e : m.entries) {
    e.index = ++index;
    if (e.term < term || e.term == 0 || e.term > m.term) return MalformedInput("message");
    term = e.term;
  }
  if ((m.type == MessageType::kCheckpoint) != (m.checkpoint.index != 0)) return MalformedInput("message");
  return m;
}

constexpr auto kChunkFields = [](auto& io, auto& chunk, auto& meta, auto&& checksum) {
  io.Varint(1, chunk.group.value);
  io.Varint(2, chunk.to.value);
  io.Varint(3, chunk.from.value);
  io.Varint(4, chunk.term);
  io.Bytes(5, meta);
  io.Varint(6, chunk.offset);
  io.Bytes(7, chunk.data);
  io.Varint(8, chunk.last);
  io.Fixed64(9, checksum);
};

void EncodeChunk(const CheckpointChunk& chunk, std::string* out) {
  ProtoWriter w(out);
  std::string meta;
  EncodeMeta(chunk.meta, &meta);
  kChunkFields(w, chunk, meta, Xxh3(chunk.data));
}

Result<CheckpointChunk> DecodeChunk(std::string_view bytes) {
  CheckpointChunk chunk;
  std::string_view meta;
  const bool ok = DecodeFields(bytes, kChunkFields, chunk, meta, chunk.checksum);
  ASSIGN_OR_RETURN(chunk.meta, DecodeMeta(meta));
  if (!ok || !chunk.group || !chunk.to || !chunk.from || chunk.term == 0 || chunk.term > kMaxTerm ||
      chunk.meta.index == 0 || chunk.meta.index > kMaxIndex || chunk.meta.term == 0 ||
      chunk.meta.term > chunk.term || chunk.meta.members.voters.empty() || chunk.data.size() > kMaxChunk ||
      chunk.offset > (uint64_t{1} << 62)) {
    return MalformedInput("checkpoint chunk");
  }
  if (chunk.checksum != Xxh3(chunk.data)) {
    return Fail(Code::kCorrupt,
                fmt::format("checksum mismatch in the Raft checkpoint chunk at offset {}", chunk.offset));
  }
  return chunk;
}

constexpr auto kReplyFields = [](auto& io, auto& reply) {
  io.Varint(1, reply.group.value);
  io.Varint(2, reply.to.value);
  io.Varint(3, reply.from.value);
  io.Varint(4, reply.index);
  io.Varint(5, reply.offset);
  io.Varint(6, reply.done);
  io.Varint(7, reply.failed);
};

void EncodeReply(const CheckpointReply& reply, std::string* out) {
  ProtoWriter w(out);
  kReplyFields(w, reply);
}

Result<CheckpointReply> DecodeReply(std::string_view bytes) {
  CheckpointReply reply;
  if (!DecodeFields(bytes, kReplyFields, reply) || !reply.group || !reply.to || !reply.from ||
      reply.index == 0) {
    return MalformedInput("checkpoint reply");
  }
  return reply;
}

}  // namespace curvefs::raft
