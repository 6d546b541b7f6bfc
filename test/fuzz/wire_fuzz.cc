// Fuzzes the messages that servers and clients exchange, without a server.

#include "client/meta/mds/mds_routes.h"
#include "common/base/status.h"
#include "common/net/frame.h"
#include "common/net/hello.h"
#include "meta/model/transaction.h"
#include "meta/proto/meta_wire.h"
#include "server/raft/message.h"
#include "server/raft/peer_queue.h"
#include "test/fuzz/fuzzer.h"

namespace curvefs::net {
namespace {

void CheckHelloBytes(std::string_view bytes) {
  auto hello = DecodeHello(bytes);
  if (!hello) {
    CURVEFS_CHECK(hello.error().code() == Code::kCorrupt);
    return;
  }
  const std::string encoded = EncodeHello(*hello);
  auto again = DecodeHello(encoded);
  CURVEFS_CHECK(again.has_value() && EncodeHello(*again) == encoded);
  (void)CheckHello(Hello(), *hello);
}

void CheckFrames(std::string_view bytes) {
  if (bytes.starts_with(kPreface)) bytes.remove_prefix(kPreface.size());
  while (!bytes.empty()) {
    Frame frame;
    size_t size = 0;
    auto r = ParseFrame(bytes, 1 << 16, &frame, &size);
    if (!r) {
      CURVEFS_CHECK(r.error().code() == Code::kCorrupt || r.error().code() == Code::kTooBig);
      return;
    }
    CURVEFS_CHECK(size >= kFrameHeaderSize && size <= kFrameHeaderSize + (1 << 16));
    if (*r == 0) {
      CURVEFS_CHECK(bytes.size() < size);
      return;
    }
    CURVEFS_CHECK(*r == size);
    std::string again;
    AppendFrame(frame, &again);
    CURVEFS_CHECK(again == bytes.substr(0, size));
    if (frame.type == kHello) CheckHelloBytes(frame.payload);
    bytes.remove_prefix(size);
  }
}

// Fuzzes the decoders of the RPC transport; the first byte selects one. The input must be rejected or survive
// a round trip.
void FuzzWire(std::string_view input) {
  if (input.empty()) return;
  std::string_view bytes(input.substr(1));
  switch (fuzz::ByteAt(input, 0)) {
    case 0:
      CheckFrames(bytes);
      break;
    case 1:
      CheckHelloBytes(bytes);
      break;
    case 2:
      CURVEFS_CHECK(!DecodeStatus(bytes).ok());
      break;
    case 3: {
      size_t total = 0;
      Status s = raft::ParseBundle(bytes, [&](raft::BundleItem, std::string_view item) {
        total += item.size() + 5;
        return Status();
      });
      CURVEFS_CHECK(!s.ok() || total == bytes.size());
      break;
    }
    default:
      if (auto address = ParseAddress(bytes)) {
        auto again = ParseAddress(address->ToString());
        CURVEFS_CHECK(again.has_value() && *again == *address);
      }
  }
}
const fuzz::Target kFuzzWire("wire", 0, FuzzWire);

}  // namespace
}  // namespace curvefs::net

namespace curvefs::raft {
namespace {

template <typename T>
void Check(std::string_view bytes, Result<T> (*decode)(std::string_view),
           void (*encode)(const T&, std::string*)) {
  Result<T> first = decode(bytes);
  if (!first) {
    CURVEFS_CHECK(first.error().code() == Code::kCorrupt);
    return;
  }
  std::string encoded, again;
  encode(*first, &encoded);
  Result<T> second = decode(encoded);
  CURVEFS_CHECK(second.has_value());
  encode(*second, &again);
  CURVEFS_CHECK(again == encoded);
}

// Fuzzes the decoders of Raft peer messages; the first byte selects one. The input must be rejected or
// survive a round trip.
void FuzzRaftMessage(std::string_view input) {
  if (input.empty() || input.size() > (1 << 20)) return;
  std::string_view bytes(input.substr(1));
  switch (fuzz::ByteAt(input, 0)) {
    case 0:
      Check<Message>(bytes, &DecodeMessage, &EncodeMessage);
      break;
    case 1:
      Check<CheckpointChunk>(bytes, &DecodeChunk, &EncodeChunk);
      break;
    case 2:
      Check<CheckpointReply>(bytes, &DecodeReply, &EncodeReply);
      break;
    case 3:
      Check<CheckpointMeta>(bytes, &DecodeMeta, &EncodeMeta);
      break;
    default: {
      MemberChange change;
      if (DecodeChange(bytes, &change)) CURVEFS_CHECK(EncodeChange(change) == bytes);
    }
  }
}
const fuzz::Target kFuzzRaftMessage("wire", 1, FuzzRaftMessage);

}  // namespace
}  // namespace curvefs::raft

namespace curvefs::meta {
namespace {

struct Nothing final : kv::View {
  Status Get(std::string_view, std::string*) const override { return Code::kNotFound; }
  Status Scan(std::string_view, std::string_view, const Visitor&) const override { return {}; }
};

// Fuzzes the transaction parts that clients send. If a part can be prepared, preparing must be idempotent and
// aborting must leave no records.
void FuzzTransactionPart(std::string_view input) {
  proto::TransactionPart wire;
  if (!wire.ParseFromArray(input.data(), static_cast<int>(input.size()))) return;
  fuzz::SealBatch(wire.mutable_writes());
  auto part = FromWire(wire);
  if (!part) return;
  const meta::FsContext fs{.fs = FsId(2)};
  const Nothing nothing;
  for (const PartitionId partition : {PartitionId(0), PartitionId(3)}) {
    meta::Txn txn(nothing, fs, Timestamp{1});
    meta::LockedBy by;
    const meta::TransactionId id{1, 2};
    if (!meta::Prepare(txn, partition, id, PartitionId(0), *part, &by).ok()) continue;
    CURVEFS_CHECK(meta::Prepare(txn, partition, id, PartitionId(0), *part, &by).ok());
    CURVEFS_CHECK(meta::Finish(txn, partition, id, false).ok());
    size_t left = 0;
    kv::WriteBatch::ForEachTrusted(txn.ToBatch().value().encoded(),
                                   [&](kv::RecordType type, std::string_view, std::string_view) {
                                     left += type == kv::RecordType::kSet;
                                   });
    CURVEFS_CHECK(left == 0);
  }
}
const fuzz::Target kFuzzTransactionPart("wire", 2, FuzzTransactionPart);

}  // namespace
}  // namespace curvefs::meta

namespace curvefs::client {
namespace {

// Fuzzes the MDS's replies to ListPartition and ListTopology, which are the two pieces. A routing table must
// have the root partition, and an address for each partition.
void FuzzRoutes(std::string_view input) {
  proto::ListPartitionResponse partitions;
  proto::ListTopologyResponse topology;
  if (!partitions.ParseFromString(fuzz::TakePiece(&input)) ||
      !topology.ParseFromString(fuzz::TakePiece(&input)))
    return;
  const auto routes = RoutesOf(partitions, topology);
  if (!routes) return;
  fuzz::NoteAccepted();
  CURVEFS_CHECK(std::ranges::count(routes->partitions, PartitionId(0), &Routes::Partition::id) > 0);
  for (const auto& partition : routes->partitions)
    CURVEFS_CHECK(!routes->copysets.at(partition.copyset).empty());
}
const fuzz::Target kFuzzRoutes("wire", 3, FuzzRoutes);

}  // namespace
}  // namespace curvefs::client
