#include "test/integration/raft/machine.h"

#include <algorithm>

#include "common/base/bytes.h"
#include "common/base/hash.h"

namespace curvefs::sim {
namespace {

class StringReader final : public raft::CheckpointReader {
 public:
  StringReader(raft::CheckpointMeta meta, std::string bytes)
      : meta_(std::move(meta)), bytes_(std::move(bytes)) {}
  const raft::CheckpointMeta& meta() const override { return meta_; }
  Result<std::string> Read(uint64_t offset, size_t n) override {
    return offset >= bytes_.size() ? std::string() : bytes_.substr(offset, n);
  }

 private:
  raft::CheckpointMeta meta_;
  std::string bytes_;
};

class StringSink final : public raft::CheckpointSink {
 public:
  Status Append(std::string_view bytes) override {
    bytes_.append(bytes);
    return {};
  }
  std::string bytes_;
};

}  // namespace

std::string EncodeWrite(uint64_t key, uint64_t value, size_t padding) {
  std::string bytes;
  PutLe(&bytes, key);
  PutLe(&bytes, value);
  bytes.append(padding, 'p');
  return bytes;
}

bool DecodeWrite(std::string_view bytes, uint64_t* key, uint64_t* value) {
  ByteReader in(bytes);
  *key = in.Le<uint64_t>();
  *value = in.Le<uint64_t>();
  return in.ok();
}

RegisterMachine::RegisterMachine(Disk& disk, std::string path, raft::CheckpointMeta first, Watcher watcher)
    : disk_(disk), path_(std::move(path)), watcher_(std::move(watcher)), checkpoint_(std::move(first)) {
  applied_ = checkpoint_.index;
  term_ = checkpoint_.term;
  members_ = checkpoint_.members;
  auto bytes = disk_.ReadWholeFile(path_);
  if (!bytes) return;
  CURVEFS_CHECK(Decode(*bytes).ok());
}

void RegisterMachine::Write(uint64_t key, uint64_t value, size_t padding, Written done) {
  Status s = group_->Propose(raft::MakePayload(EncodeWrite(key, value, padding)), done);
  if (!s.ok()) done(Fail(s));
}

void RegisterMachine::Read(uint64_t key, std::function<void(Result<uint64_t>)> done) {
  group_->Read([this, key, done = std::move(done)](Status s) {
    if (!s.ok()) return done(Fail(s));
    auto it = registers_.find(key);
    done(it == registers_.end() ? 0 : it->second);
  });
}

Status RegisterMachine::Apply(std::span<const raft::Entry> entries) {
  for (const raft::Entry& e : entries) {
    CURVEFS_CHECK(e.index == applied_ + 1);
    applied_ = e.index;
    term_ = e.term;
    uint64_t key, value;
    if (e.kind == raft::EntryKind::kData && DecodeWrite(raft::BytesOf(e.payload), &key, &value))
      registers_[key] = value;
    std::string link;
    PutLe(&link, e.index);
    PutLe(&link, e.term);
    link.append(raft::BytesOf(e.payload));
    hash_ = Xxh3(link, hash_);
    watcher_.applied(e, hash_);
  }
  return {};
}

void RegisterMachine::MembersChanged(const raft::Members& members, const raft::MemberChange&) {
  members_ = members;
  watcher_.members(members);
}

std::string RegisterMachine::Encode(const raft::CheckpointMeta& meta) const {
  std::string head, bytes;
  EncodeMeta(meta, &head);
  PutLe<uint32_t>(&bytes, static_cast<uint32_t>(head.size()));
  bytes.append(head);
  PutLe(&bytes, hash_);
  for (const auto& [key, value] : registers_) {
    PutLe(&bytes, key);
    PutLe(&bytes, value);
  }
  return bytes;
}

Status RegisterMachine::Decode(std::string_view bytes) {
  ByteReader in(bytes);
  ASSIGN_OR_RETURN(checkpoint_, raft::DecodeMeta(in.Bytes(in.Le<uint32_t>())));
  hash_ = in.Le<uint64_t>();
  registers_.clear();
  while (in.ok() && in.remaining() > 0) {
    auto key = in.Le<uint64_t>();
    registers_[key] = in.Le<uint64_t>();
  }
  applied_ = checkpoint_.index;
  term_ = checkpoint_.term;
  members_ = checkpoint_.members;
  return in.ok() ? Status() : Status(Code::kCorrupt);
}

void RegisterMachine::TakeCheckpoint(CheckpointDone done) {
  raft::CheckpointMeta meta{.index = applied_, .term = term_, .members = members_};
  watcher_.later([this, meta, bytes = Encode(meta), done = std::move(done)] {
    Status s = disk_.WriteFileAtomically(path_, bytes);
    if (!s.ok()) return done(Fail(s));
    checkpoint_ = meta;
    done(meta);
  });
}

Result<std::unique_ptr<raft::CheckpointReader>> RegisterMachine::OpenCheckpoint() {
  ASSIGN_OR_RETURN(std::string bytes, disk_.ReadWholeFile(path_));
  return std::make_unique<StringReader>(checkpoint_, std::move(bytes));
}

Result<std::unique_ptr<raft::CheckpointSink>> RegisterMachine::ReceiveCheckpoint(
    const raft::CheckpointMeta&) {
  return std::make_unique<StringSink>();
}

void RegisterMachine::Restore(std::unique_ptr<raft::CheckpointSink> sink, const raft::CheckpointMeta& meta,
                              Done done) {
  watcher_.later([this, meta, bytes = static_cast<StringSink&>(*sink).bytes_, done = std::move(done)] {
    Status s = disk_.WriteFileAtomically(path_, bytes);
    if (s.ok()) s = Decode(bytes);
    if (s.ok() && checkpoint_ != meta) s = {Code::kCorrupt, "the checkpoint does not match its metadata"};
    if (s.ok()) watcher_.restored(applied_, hash_);
    done(s);
  });
}

}  // namespace curvefs::sim
