#include "server/raft/message.h"

#include <algorithm>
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

void EncodeMessage(const Message& m, std::string* out) {
  ProtoWriter w(out);
  w.Varint(1, static_cast<uint8_t>(m.type));
  w.Varint(2, m.group.value);
  w.Varint(3, m.to.value);
  w.Varint(4, m.from.value);
  w.Varint(5, m.term);
  w.Varint(6, m.log_term);
  w.Varint(7, m.index);
  w.Varint(8, m.commit);
  w.Varint(9, m.reject ? 1 : 0);
  w.Varint(10, m.reject_hint);
  if (!m.context.empty()) w.Bytes(11, m.context);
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
  ProtoReader in(bytes);
  while (in.Next()) {
    switch (in.field()) {
      case 1:
        type = in.number();
        break;
      case 2:
        m.group = GroupId(in.number());
        break;
      case 3:
        m.to = ReplicaId(in.number());
        break;
      case 4:
        m.from = ReplicaId(in.number());
        break;
      case 5:
        m.term = in.number();
        break;
      case 6:
        m.log_term = in.number();
        break;
      case 7:
        m.index = in.number();
        break;
      case 8:
        m.commit = in.number();
        break;
      case 9:
        m.reject = in.number() != 0;
        break;
      case 10:
        m.reject_hint = in.number();
        break;
      case 11:
        if (in.bytes().size() > kMaxContext) return MalformedInput("message");
        m.context = in.bytes();
        break;
      case 12: {
        ASSIGN_OR_RETURN(m.checkpoint, DecodeMeta(in.bytes()));
        break;
      }
      case 13: {
        if (m.entries.size() >= kMaxMessageEntries) return MalformedInput("message");
        Entry& e = m.entries.emplace_back();
        if (!ReadEntry(in.bytes(), &e)) return MalformedInput("entry");
        break;
      }
      case 14:
        m.quiesce = in.number() != 0;
        break;
      default:
        break;
    }
  }
  if (!in.ok() || type > 255 || !IsMessageType(static_cast<uint8_t>(type))) return MalformedInput("message");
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

void EncodeChunk(const CheckpointChunk& chunk, std::string* out) {
  ProtoWriter w(out);
  w.Varint(1, chunk.group.value);
  w.Varint(2, chunk.to.value);
  w.Varint(3, chunk.from.value);
  w.Varint(4, chunk.term);
  std::string meta;
  EncodeMeta(chunk.meta, &meta);
  w.Bytes(5, meta);
  w.Varint(6, chunk.offset);
  w.Bytes(7, chunk.data);
  w.Varint(8, chunk.last ? 1 : 0);
  w.Fixed64(9, Xxh3(chunk.data));
}

Result<CheckpointChunk> DecodeChunk(std::string_view bytes) {
  CheckpointChunk chunk;
  ProtoReader in(bytes);
  while (in.Next()) {
    switch (in.field()) {
      case 1:
        chunk.group = GroupId(in.number());
        break;
      case 2:
        chunk.to = ReplicaId(in.number());
        break;
      case 3:
        chunk.from = ReplicaId(in.number());
        break;
      case 4:
        chunk.term = in.number();
        break;
      case 5: {
        ASSIGN_OR_RETURN(chunk.meta, DecodeMeta(in.bytes()));
        break;
      }
      case 6:
        chunk.offset = in.number();
        break;
      case 7:
        chunk.data = in.bytes();
        break;
      case 8:
        chunk.last = in.number() != 0;
        break;
      case 9:
        chunk.checksum = in.number();
        break;
      default:
        break;
    }
  }
  if (!in.ok() || !chunk.group || !chunk.to || !chunk.from || chunk.term == 0 || chunk.term > kMaxTerm ||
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

void EncodeReply(const CheckpointReply& reply, std::string* out) {
  ProtoWriter w(out);
  w.Varint(1, reply.group.value);
  w.Varint(2, reply.to.value);
  w.Varint(3, reply.from.value);
  w.Varint(4, reply.index);
  w.Varint(5, reply.offset);
  w.Varint(6, reply.done ? 1 : 0);
  w.Varint(7, reply.failed ? 1 : 0);
}

Result<CheckpointReply> DecodeReply(std::string_view bytes) {
  CheckpointReply reply;
  ProtoReader in(bytes);
  while (in.Next()) {
    switch (in.field()) {
      case 1:
        reply.group = GroupId(in.number());
        break;
      case 2:
        reply.to = ReplicaId(in.number());
        break;
      case 3:
        reply.from = ReplicaId(in.number());
        break;
      case 4:
        reply.index = in.number();
        break;
      case 5:
        reply.offset = in.number();
        break;
      case 6:
        reply.done = in.number() != 0;
        break;
      case 7:
        reply.failed = in.number() != 0;
        break;
      default:
        break;
    }
  }
  if (!in.ok() || !reply.group || !reply.to || !reply.from || reply.index == 0) {
    return MalformedInput("checkpoint reply");
  }
  return reply;
}

}  // namespace curvefs::raft
