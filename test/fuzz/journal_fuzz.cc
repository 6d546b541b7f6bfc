// Fuzzes stored metadata: journals, checkpoints and their records.
#include <algorithm>
#include <cstring>

#include "client/data/extents.h"
#include "common/base/bytes.h"
#include "common/base/crc32c.h"
#include "common/base/hash.h"
#include "common/base/limits.h"
#include "common/base/status.h"
#include "meta/kv/checkpoint.h"
#include "meta/kv/dir_archive.h"
#include "meta/kv/journal.h"
#include "meta/kv/journal_format.h"
#include "meta/kv/write_batch.h"
#include "meta/model/delegation.h"
#include "meta/model/records.h"
#include "meta/model/session.h"
#include "meta/model/snapshots.h"
#include "meta/model/transaction.h"
#include "meta/model/volume_space.h"
#include "meta/model/well_formed.h"
#include "server/raft/log_record.h"
#include "server/raft/log_store.h"
#include "test/fuzz/fuzzer.h"
#include "test/support/sim_disk.h"

namespace curvefs::kv {
namespace {

constexpr size_t kSaltAt = 32, kVersionAt = 8;

void SealSegment(std::string* bytes) {
  if (bytes->size() < kSegmentHeaderBytes) return;
  if (GetLe<uint32_t>(bytes->data() + kVersionAt) > kJournalVersion) (*bytes)[kVersionAt] = 1;
  uint64_t checksum = Xxh3(std::string_view(*bytes).substr(0, kSegmentHeaderBytes - 8));
  std::memcpy(bytes->data() + kSegmentHeaderBytes - 8, &checksum, sizeof checksum);
  auto salt = GetLe<uint64_t>(bytes->data() + kSaltAt);
  for (size_t at = kSegmentHeaderBytes; at + kFrameHeaderBytes < bytes->size();) {
    size_t length = GetLe<uint32_t>(bytes->data() + at + 4);
    if (length > kMaxBatchBytes || at + FrameSize(length) > bytes->size()) return;
    StampFrame(bytes->data() + at, GetLe<uint64_t>(bytes->data() + at + 16), salt);
    at += FrameSize(length);
  }
}

struct Run {
  Status status;
  std::unique_ptr<Journal> journal;
  std::vector<std::string> batches;
  Seq last = 0;
};

Run OpenJournal(Disk& disk, bool read_only, bool cut) {
  Run run;
  JournalRecovery recovery;
  auto journal = Journal::Open(
      disk, "/d", 0,
      [&](Seq seq, std::string_view encoded) {
        CURVEFS_CHECK(seq == run.batches.size() + 1);
        CURVEFS_CHECK(WriteBatch::Verify(encoded).has_value());
        run.batches.emplace_back(encoded);
        return Status();
      },
      {.segment_bytes = 16 << 10,
       .truncate_at_corruption = cut,
       .read_only = read_only,
       .prepare_ahead = false},
      &recovery);
  if (!journal) {
    run.status = journal.error();
    CURVEFS_CHECK(run.status == Code::kCorrupt || run.status == Code::kUnsupportedVersion ||
                  run.status == Code::kInvalid);
    return run;
  }
  CURVEFS_CHECK(recovery.last == run.batches.size());
  run.journal = *std::move(journal);
  run.last = recovery.last;
  return run;
}

// Fuzzes journal recovery with the input as a segment. Recovery must fail or replay consecutive batches. The
// journal must then be usable: after an append and a crash, it holds exactly those batches and the new one.
// If the first byte is 1, the checksums are corrected first.
void FuzzJournal(std::string_view input) {
  if (input.empty() || input.size() > (1 << 20)) return;
  std::string bytes(input.substr(1));
  if (fuzz::ByteAt(input, 0) == 1) {
    SealSegment(&bytes);
    // The journal trusts a header with a valid checksum and preallocates the size that it states.
    if (bytes.size() >= kSegmentHeaderBytes && GetLe<uint64_t>(bytes.data() + 40) > (1 << 20)) return;
  }
  test::SimDisk disk;
  CURVEFS_CHECK(disk.MakeDir("/d").ok() && disk.SyncDir("/").ok());
  disk.SetContent("/d/" + SegmentName(1), bytes);
  const auto before = disk.Files();
  Run looked = OpenJournal(disk, /*read_only=*/true, false);
  CURVEFS_CHECK(disk.Files() == before);
  Run first = OpenJournal(disk, false, false);
  CURVEFS_CHECK(first.status == looked.status && first.batches == looked.batches);
  if (!first.status.ok()) first = OpenJournal(disk, false, /*cut=*/true);
  if (!first.status.ok()) return;  // A malformed batch with a valid checksum, or another format.

  WriteBatch next;
  next.Set("next", "batch");
  CURVEFS_CHECK(first.journal->Append(next.encoded()).value() == first.last + 1);
  CURVEFS_CHECK(first.journal->Sync(first.last + 1).ok());
  first.journal.reset();
  disk.Crash(1, test::SimDisk::Keep::kNothing);
  Run second = OpenJournal(disk, false, false);
  CURVEFS_CHECK(second.status.ok());
  first.batches.emplace_back(next.encoded());
  CURVEFS_CHECK(second.batches == first.batches);
}
const fuzz::Target kFuzzJournal("journal", 0, FuzzJournal);

// Fuzzes the WriteBatch decoder. The input must be rejected or re-encode to the same bytes. If the first byte
// is 1, the checksums are corrected first, so that the fuzzer gets past them.
void FuzzWriteBatch(std::string_view input) {
  if (input.empty()) return;
  std::string bytes(input.substr(1));
  if (fuzz::ByteAt(input, 0) == 1) fuzz::SealBatch(&bytes);
  auto count = WriteBatch::Verify(bytes);
  WriteBatch again;
  auto add = [&](RecordType type, std::string_view key, std::string_view value) {
    if (type == RecordType::kSet) {
      again.Set(key, value);
    } else {
      again.Del(key);
    }
  };
  CURVEFS_CHECK(WriteBatch::ForEach(bytes, add).ok() == count.has_value());
  if (!count) return;
  CURVEFS_CHECK(again.encoded() == bytes && again.count() == *count);
  again.Clear();
  WriteBatch::ForEachTrusted(bytes, add);
  CURVEFS_CHECK(again.encoded() == bytes);
}
const fuzz::Target kFuzzWriteBatch("journal", 1, FuzzWriteBatch);

// Fuzzes ReadCheckpoint. It must reject the file before it returns any pair, or the pairs must re-encode to
// the same bytes. If the first byte is 1, the checksum is corrected first.
void FuzzCheckpoint(std::string_view input) {
  if (input.empty()) return;
  std::string bytes(input.substr(1));
  if (fuzz::ByteAt(input, 0) == 1 && bytes.size() >= 8) {
    uint64_t checksum = Xxh3(std::string_view(bytes).substr(0, bytes.size() - 8));
    std::memcpy(bytes.data() + bytes.size() - 8, &checksum, sizeof checksum);
  }
  test::SimDisk disk;
  disk.SetContent("/in", bytes);
  std::vector<std::pair<std::string, std::string>> pairs;
  Status read = kv::ReadCheckpoint(
      disk, "/in", [&](std::string_view key, std::string_view value) { pairs.emplace_back(key, value); });
  if (!read.ok()) {
    CURVEFS_CHECK(pairs.empty());
    CURVEFS_CHECK(read.code() == Code::kCorrupt || read.code() == Code::kUnsupportedVersion);
    return;
  }
  auto writer = kv::CheckpointWriter::Create(disk, "/out", pairs.size());
  CURVEFS_CHECK(writer.has_value());
  for (const auto& [key, value] : pairs) CURVEFS_CHECK((*writer)->Add(key, value).ok());
  CURVEFS_CHECK((*writer)->Finish().ok());
  CURVEFS_CHECK(disk.Files().at("/out") == bytes);
}
const fuzz::Target kFuzzCheckpoint("journal", 2, FuzzCheckpoint);

// Fuzzes the ArchiveExtractor, which receives a directory archive from a peer. It must never write outside
// the target directory. The first byte is the length of the file list, whose checksum is made valid. The
// second byte determines the size of the pieces in which the stream arrives.
void FuzzDirArchive(std::string_view input) {
  if (input.size() < 2 || fuzz::ByteAt(input, 0) > input.size() - 2) return;
  const std::string_view rest(input.substr(2));
  std::string stream(kv::kArchiveMagic);
  PutLe<uint32_t>(&stream, kv::kArchiveVersion);
  PutLe<uint32_t>(&stream, fuzz::ByteAt(input, 0));
  stream += rest.substr(0, fuzz::ByteAt(input, 0));
  PutLe<uint32_t>(&stream, Crc32c(stream));
  stream += rest.substr(fuzz::ByteAt(input, 0));
  for (const std::string_view bytes : {std::string_view(stream), rest}) {
    test::SimDisk disk;
    CURVEFS_CHECK(disk.MakeDir("/to").ok());
    kv::ArchiveExtractor extractor(disk, "/to");
    Status s;
    const size_t piece = fuzz::ByteAt(input, 1) + size_t{1};
    for (size_t at = 0; s.ok() && at < bytes.size(); at += piece)
      s = extractor.Append(bytes.substr(at, piece));
    if (s.ok()) s = extractor.Finish();
    CURVEFS_CHECK(s.ok() || s.code() == Code::kCorrupt || s.code() == Code::kUnsupportedVersion);
    for (const auto& [path, content] : disk.Files())
      CURVEFS_CHECK(path.starts_with("/to/") && path.rfind('/') == 3);
  }
}
const fuzz::Target kFuzzDirArchive("journal", 3, FuzzDirArchive);

}  // namespace
}  // namespace curvefs::kv

namespace curvefs::raft {
namespace {

constexpr uint64_t kSalt = 9;
constexpr size_t kSegment = 256 << 10;

Result<std::unique_ptr<LogStore>> OpenRaftLog(Disk& disk) {
  LogOptions options{.journal = {.segment_bytes = 16 << 10, .prepare_ahead = false, .salt = kSalt},
                     .cache_bytes = 100,
                     .max_segments = 2};
  return LogStore::Open(disk, "/d", options, nullptr);
}

// Returns the contents of the store as text, and checks that every entry is readable.
std::string Show(const LogStore& store) {
  std::string text;
  for (GroupId group : store.Groups()) {
    GroupLogInfo info = *store.Info(group);
    text += std::to_string(group.value) + ":" + std::to_string(info.hard.term) + "," +
            std::to_string(info.hard.vote.value) + "," + std::to_string(info.hard.commit) + "," +
            std::to_string(info.base.index) + "," + std::to_string(info.base.term);
    CURVEFS_CHECK(store.Heads(group).size() == info.last - info.base.index);
    for (Index i = info.base.index; i < info.last;) {
      auto entries = store.Read(group, i + 1, info.last + 1, 1000);
      CURVEFS_CHECK(entries.has_value() && !entries->empty());
      for (const Entry& e : *entries) {
        CURVEFS_CHECK(e.index == ++i);
        text += " " + std::to_string(e.term) + "=" + std::string(BytesOf(e.payload));
      }
    }
    text += "\n";
  }
  return text;
}

// Fuzzes recovery of the Raft log. The store must be rejected as corrupt, or be readable, accept appends, and
// reopen with the same contents. The input is a sequence of records, each prefixed with a 2-byte length. They
// are wrapped in valid journal frames.
void FuzzRaftLog(std::string_view input) {
  if (input.size() > 64 << 10) return;
  std::string segment = kv::EncodeSegmentHeader(
      {.first = 1, .durable = 0, .salt = kSalt, .size = kSegment, .payload_format = 1});
  ByteReader in(input);
  for (Seq seq = 1; in.remaining() > 2; ++seq) {
    std::string_view record = in.Bytes(std::min<size_t>(in.Le<uint16_t>(), in.remaining()));
    size_t at = segment.size();
    if (at + kv::FrameSize(record.size()) > kSegment) break;
    (void)DecodeRecord(record, true, nullptr);
    kv::AppendFrame(&segment, seq, 1, record);
    kv::StampFrame(segment.data() + at, seq - 1, kSalt);
  }
  segment.resize(kSegment);
  test::SimDisk disk;
  CURVEFS_CHECK(disk.MakeDir("/d").ok() && disk.SyncDir("/").ok());
  disk.SetContent("/d/" + kv::SegmentName(1), segment);
  auto store = OpenRaftLog(disk);
  if (!store) {
    CURVEFS_CHECK(store.error().code() == Code::kCorrupt);
    return;
  }
  const std::string before = Show(**store);
  store->reset();
  store = OpenRaftLog(disk);
  CURVEFS_CHECK(store.has_value() && Show(**store) == before);
  for (GroupId group : (*store)->Groups()) {
    GroupLogInfo info = *(*store)->Info(group);
    if (info.last > UINT64_MAX - 10) return;
    std::vector<Entry> entries{{.term = UINT64_MAX, .index = info.last + 1, .payload = MakePayload("next")}};
    CURVEFS_CHECK((*store)->Append(group, nullptr, entries).ok());
  }
  const std::string after = Show(**store);
  CURVEFS_CHECK((*store)->Sync().ok() && (*store)->Trim().ok());
  store->reset();
  disk.Crash(1, test::SimDisk::Keep::kNothing);
  store = OpenRaftLog(disk);
  CURVEFS_CHECK(store.has_value() && Show(**store) == after);
}
const fuzz::Target kFuzzRaftLog("journal", 4, FuzzRaftLog);

}  // namespace
}  // namespace curvefs::raft

namespace curvefs::meta {
namespace {

// Fuzzes the decoders of all metadata records. The input must be rejected or survive a round trip. The first
// byte is the length of the key, and the value follows the key.
void FuzzRecord(std::string_view input) {
  if (input.empty() || fuzz::ByteAt(input, 0) >= input.size()) return;
  const std::string_view all(input.substr(1)), value = all.substr(fuzz::ByteAt(input, 0));
  ParsedKey key;
  if (ParseKey(all.substr(0, fuzz::ByteAt(input, 0)), &key)) (void)IsWellFormed(key, value);
  fuzz::RoundTrip(value, [&](auto v) { return DecodeInode(key.inode, v); }, EncodeInode);
  fuzz::RoundTrip(value, [&](auto v) { return DecodeFreeObject(key.object_id, v); }, EncodeFreeObject);
  fuzz::RoundTrip(value, [&](auto v) { return DecodeShared(key.object_id, v); }, EncodeShared);
  fuzz::RoundTrip(value, DecodeDentry, EncodeDentry);
  fuzz::RoundTrip(value, DecodePartition, EncodePartition);
  fuzz::RoundTrip(value, DecodeSuperBlock, EncodeSuperBlock);
  fuzz::RoundTrip(value, DecodeQuota, EncodeQuota);
  fuzz::RoundTrip(value, DecodeRefs, EncodeRefs);
  fuzz::RoundTrip(value, DecodeSession, EncodeSession);
  fuzz::RoundTrip(value, DecodeReplyCacheEntry, EncodeReplyCacheEntry);
  fuzz::RoundTrip(value, DecodeDelegation, EncodeDelegation);
  fuzz::RoundTrip(value, DecodeAccount, EncodeAccount);
  fuzz::RoundTrip(value, DecodeLock, EncodeLock);
  fuzz::RoundTrip(value, DecodeIntent, EncodeIntent);
  fuzz::RoundTrip(value, DecodeDecision, EncodeDecision);
  fuzz::RoundTrip(value, [&](auto v) { return DecodeMarker(key.snapshot, v); }, EncodeMarker);
  fuzz::RoundTrip(value, [&](auto v) { return DecodeTombstone(key.inode, key.time, v); }, EncodeTombstone);
  fuzz::RoundTrip(
      value, [](auto v) { return DecodeSpaceGroup(1, v); },
      [](const auto& e) { return EncodeSpaceGroup(1, e); });
  fuzz::RoundTrip(value, DecodeVolume, EncodeVolume);
  (void)DecodeVersion(all.substr(0, fuzz::ByteAt(input, 0)), value);
}
const fuzz::Target kFuzzRecord("journal", 5, FuzzRecord);

// Fuzzes DecodeChunk. A decoded record must be within its bounds, survive a round trip, and resolve to
// contiguous extents.
void FuzzChunkRecord(std::string_view bytes) {
  constexpr InodeId kInode{5};
  auto record = meta::DecodeChunk(kInode, 7, bytes);
  if (!record) return;
  CURVEFS_CHECK(record->len > 0 && record->end() > record->offset);
  CURVEFS_CHECK(!record->is_inline() || record->inline_data.size() == record->len);
  if (record->in_object()) CURVEFS_CHECK(record->object_offset + record->len <= record->object_size);

  const std::string encoded = meta::EncodeChunk(kInode, *record);
  auto again = meta::DecodeChunk(kInode, 7, encoded);
  CURVEFS_CHECK(again && meta::EncodeChunk(kInode, *again) == encoded);

  uint64_t at = record->offset / 2;
  for (const auto& piece : data::Resolve({*record}, at, ~uint64_t{0} - at)) {
    CURVEFS_CHECK(piece.offset == at && piece.len > 0);
    at = piece.end();
  }
  CURVEFS_CHECK(at == ~uint64_t{0});
}
const fuzz::Target kFuzzChunkRecord("journal", 6, FuzzChunkRecord);

}  // namespace
}  // namespace curvefs::meta
