// Tests the operations on file data.
#include <set>

#include "meta/model/ops_fixture_test.h"

namespace curvefs::meta::ops_test {
namespace {

// Compares a file's chunk records with a model that holds its bytes. Objects are strings in a map.
class FileData : public Ops {
 protected:
  FileData() {
    fs.chunk_size = 1000;
    a = File(kRootInode, "a");
    b = File(kRootInode, "b");
  }
  ChunkRecord Record(std::mt19937_64& rng, uint64_t offset, uint64_t len, std::string* bytes) {
    bytes->clear();
    for (uint64_t i = 0; i < len; ++i) bytes->push_back(static_cast<char>('a' + rng() % 26));
    ChunkRecord r{.offset = offset, .len = len};
    if (rng() % 3 == 0) {
      r.inline_data = *bytes;
      r.inline_crc = Crc32c(*bytes);
    } else {
      r.object_id = ObjectId(++next_object_id);
      r.object_inode = a;
      r.object_size = len;
      objects[r.object_id] = *bytes;
    }
    return r;
  }
  std::string ReadFile(InodeId id) {
    uint64_t length = Get(id).length;
    auto records = *RecordsInRange(reader(), id, 0, length);
    std::string out(length, '\0');
    for (const Piece& p : Resolve(records, 0, length)) {
      if (p.record < 0) continue;
      const ChunkRecord& r = records[static_cast<size_t>(p.record)];
      if (r.in_object()) {
        EXPECT_TRUE(objects.contains(r.object_id));
        out.replace(p.offset, p.len,
                    objects[r.object_id].substr(r.object_offset + p.offset - r.offset, p.len));
      } else {
        EXPECT_EQ(Crc32c(r.inline_data), r.inline_crc);
        out.replace(p.offset, p.len, r.inline_data.substr(p.offset - r.offset, p.len));
      }
    }
    return out;
  }
  void DeleteFreed() {
    for (const auto& o : freed) {
      objects.erase(o.object_id);
      view.map.erase(FreeKey(fs.fs, PartitionId(0), o.object_id));
    }
    freed.clear();
  }
  // Plans a compaction of some or all records of a random chunk, which either merges or moves them.
  ReplaceRequest BeginCompaction(std::mt19937_64& rng, InodeId id) {
    ReplaceRequest request{.inode = id,
                           .before = *reader().ChunkRecords(id, static_cast<uint32_t>(rng() % 3))};
    const bool merged = rng() % 3 > 0, all = rng() % 2 == 0;
    std::erase_if(request.before,
                  [&](const auto& r) { return (!all && rng() % 2 == 0) || (!merged && r.is_zeros()); });
    const auto store = [&](const ChunkRecord& r) {
      request.after.push_back({.offset = r.offset,
                               .len = r.len,
                               .object_id = ObjectId(++next_object_id),
                               .object_inode = id,
                               .object_size = r.len});
      unnamed[ObjectId(next_object_id)] =
          r.in_object() ? objects[r.object_id].substr(r.object_offset, r.len) : r.inline_data;
    };
    if (!merged) std::ranges::for_each(request.before, store);
    for (const Piece& p : Resolve(request.before, 0, merged ? kMaxFileSize : 0)) {
      if (p.record >= 0) store(SliceRecord(request.before[static_cast<size_t>(p.record)], p.offset, p.end()));
    }
    return request;
  }
  bool EndCompaction(const ReplaceRequest& request) {
    if (request.before.empty()) return false;
    const Status s = Replace(request.inode, request.before, request.after);
    EXPECT_TRUE(s.ok() || s.code() == Code::kBusy) << s.ToString();
    for (const auto& r : request.after) {
      if (auto object = unnamed.extract(r.object_id); s.ok()) objects.insert(std::move(object));
    }
    return s.ok();
  }
  // Checks byte counts and reference counts, and that exactly the unreferenced objects are freed.
  void CheckAccounting() {
    std::map<ObjectId, uint64_t> uses, counted;
    std::map<InodeId, uint64_t> bytes;
    std::set<ObjectId> free;
    for (const auto& [key, value] : view.map) {
      ParsedKey k;
      ASSERT_TRUE(ParseKey(key, &k));
      if (k.kind == KeyKind::kChunk) {
        ChunkRecord r = *DecodeChunk(k.inode, k.sequence, value);
        EXPECT_EQ(r.offset / fs.chunk_size, k.chunk_index);
        EXPECT_EQ((r.end() - 1) / fs.chunk_size, k.chunk_index);
        EXPECT_LE(r.end(), Get(k.inode).length);
        if (r.in_object()) ++uses[r.object_id];
        if (!r.is_zeros()) bytes[k.inode] += r.len;
      } else if (k.kind == KeyKind::kRefs) {
        counted[k.object_id] = DecodeRefs(value)->count;
      } else if (k.kind == KeyKind::kFree) {
        free.insert(k.object_id);
      }
    }
    for (const auto& [chunk, bytes_of] : objects) {
      uint64_t n = uses.contains(chunk) ? uses[chunk] : 0;
      EXPECT_EQ(counted.contains(chunk) ? counted[chunk] : std::min<uint64_t>(n, 1), n) << chunk.value;
      EXPECT_EQ(free.contains(chunk), n == 0) << chunk.value;
    }
    uint64_t total = 0;
    for (InodeId id : {a, b}) {
      EXPECT_EQ(Get(id).bytes, bytes[id]);
      total += bytes[id];
    }
    EXPECT_EQ(reader().GetPartition(PartitionId(0))->bytes, total);
  }

  InodeId a, b;
  uint64_t next_object_id = 0;
  std::map<ObjectId, std::string> objects, unnamed;
};

TEST_F(FileData, RandomMutationsMatchAByteModel) {
  std::array<ReplaceRequest, 3> in_flight;
  int compacted = 0;
  for (uint64_t seed = 0; seed < 600; ++seed) {
    std::mt19937_64 rng(seed);
    DeleteFreed();
    std::map<InodeId, std::string> model{{a, ReadFile(a)}, {b, ReadFile(b)}};
    for (int step = 0; step < 60; ++step) {
      InodeId id = rng() % 2 ? a : b;
      std::string& m = model[id];
      uint64_t offset = rng() % 3000, len = 1 + rng() % 700;
      switch (rng() % 9) {
        case 0:
        case 1:
        case 2: {  // Append a few records.
          AppendRequest request{.inode = id};
          std::vector<std::pair<uint64_t, std::string>> writes;
          for (uint64_t i = 0, n = 1 + rng() % 3; i < n; ++i) {
            uint64_t at = rng() % 3000, size = 1 + rng() % std::min<uint64_t>(700, 1000 - at % 1000);
            std::string bytes;
            request.records.push_back(Record(rng, at, size, &bytes));
            writes.emplace_back(at, bytes);
          }
          ASSERT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, request); }));
          for (auto& [at, bytes] : writes) {
            if (m.size() < at + bytes.size()) m.resize(at + bytes.size());
            m.replace(at, bytes.size(), bytes);
          }
          break;
        }
        case 3: {  // Shrink or extend the file.
          ASSERT_TRUE(Mutate([&](Txn& t) { return SetAttributes(t, {.inode = id, .size = offset}); }));
          m.resize(offset);
          break;
        }
        case 4: {
          ASSERT_TRUE(Mutate([&](Txn& t) { return ZeroRange(t, id, offset, len, false); }));
          for (uint64_t i = offset; i < std::min<uint64_t>(offset + len, m.size()); ++i) m[i] = 0;
          break;
        }
        case 5: {  // copy_file_range
          InodeId from = rng() % 2 ? a : b;
          uint64_t at = rng() % 3000;
          if (at + len > model[from].size()) break;
          if (from == id && at < offset + len && offset < at + len) break;
          CloneRangeOp request{
              .from = from, .from_offset = at, .to = id, .to_offset = offset, .len = len, .max_records = 3};
          std::string bytes = model[from].substr(at, len);
          while (request.len > 0) {
            auto r = Mutate([&](Txn& t) { return CloneRange(t, request); });
            ASSERT_TRUE(r);
            ASSERT_GT(r->bytes, 0u);
            request.from_offset += r->bytes;
            request.to_offset += r->bytes;
            request.len -= r->bytes;
          }
          if (m.size() < offset + len) m.resize(offset + len);
          m.replace(offset, len, bytes);
          break;
        }
        default: {  // Commit a compaction that may be outdated by now, and start another.
          ReplaceRequest& request = in_flight[rng() % in_flight.size()];
          compacted += EndCompaction(request);
          request = BeginCompaction(rng, id);
        }
      }
      ASSERT_EQ(ReadFile(a), model[a]) << "seed " << seed << " step " << step;
      ASSERT_EQ(ReadFile(b), model[b]) << "seed " << seed << " step " << step;
      CheckAccounting();
      ASSERT_FALSE(HasFailure()) << "seed " << seed << " step " << step;
    }
  }
  EXPECT_GT(compacted, 3000);
}

TEST_F(FileData, MergeCanAddRecordsWhenTheNextSequenceIsTaken) {
  std::mt19937_64 rng(1);
  std::string bytes;
  const AppendRequest append{.inode = a,
                             .records = {Record(rng, 0, 300, &bytes), Record(rng, 400, 100, &bytes)}};
  ASSERT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, append); }));
  const std::string content = ReadFile(a);
  std::vector<ChunkRecord> halves;
  for (const uint64_t offset : {0, 150}) {
    const ObjectId id(++next_object_id);
    halves.push_back({.offset = offset, .len = 150, .object_id = id, .object_inode = a, .object_size = 150});
    objects[id] = content.substr(offset, 150);
  }
  ASSERT_TRUE(Replace(a, {reader().ChunkRecords(a, 0)->front()}, halves).ok());
  EXPECT_EQ(ReadFile(a), content);
  CheckAccounting();
}

TEST_F(FileData, CorruptInlineDataStaysCorruptWhenTruncated) {
  const ChunkRecord damaged{.len = 4, .inline_data = "bxte", .inline_crc = Crc32c("byte")};
  ASSERT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, {.inode = a, .records = {damaged}}); }));
  ASSERT_TRUE(Mutate([&](Txn& t) { return SetAttributes(t, {.inode = a, .size = 3}); }));
  EXPECT_NE(reader().ChunkRecords(a, 0)->front().inline_crc, Crc32c("bxt"));
}

// Frees an object that is still in use, and shows that the records reveal it.
TEST_F(FileData, ScanDetectsAFreedObjectInUse) {
  std::mt19937_64 rng(1);
  std::string bytes;
  AppendRequest request{.inode = a};
  ChunkRecord r{.offset = 0, .len = 10, .object_id = ObjectId(1), .object_inode = a, .object_size = 10};
  request.records = {r};
  ASSERT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, request); }));
  view.map[FreeKey(fs.fs, PartitionId(0), ObjectId(1))] = EncodeFreeObject({ObjectId(1), 0, 0, a});
  std::set<ObjectId> free, used;
  for (const auto& [key, value] : view.map) {
    ParsedKey k;
    ParseKey(key, &k);
    if (k.kind == KeyKind::kFree) free.insert(k.object_id);
    if (k.kind == KeyKind::kChunk) used.insert(DecodeChunk(k.inode, k.sequence, value)->object_id);
  }
  EXPECT_EQ(free, used);
}

TEST_F(FileData, CompactionPreservesNewerWritesAndFailsAfterAHolePunch) {
  std::mt19937_64 rng(1);
  auto append = [&](uint64_t offset, uint64_t len) {
    std::string bytes;
    ChunkRecord record = Record(rng, offset, len, &bytes);
    EXPECT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, {.inode = a, .records = {record}}); }));
  };
  append(0, 100);
  append(100, 200);
  auto before = *reader().ChunkRecords(a, 0);
  std::string seen = ReadFile(a);
  ChunkRecord whole{
      .offset = 0, .len = 300, .object_id = ObjectId(99), .object_inode = a, .object_size = 300};
  objects[ObjectId(99)] = seen;
  append(250, 10);  // A newer write that leaves the compaction's input records unchanged.
  std::string newer = ReadFile(a);
  ASSERT_NE(seen, newer);
  ASSERT_TRUE(Replace(a, before, {whole}).ok());
  EXPECT_EQ(ReadFile(a), newer);
  before = *reader().ChunkRecords(a, 0);
  objects[whole.object_id = ObjectId(100)] = newer;
  append(245, 70);  // Covers one of the compaction's input records and the end of the other.
  newer = ReadFile(a);
  ASSERT_TRUE(Replace(a, before, {whole}).ok());
  EXPECT_EQ(ReadFile(a), newer);
  CheckAccounting();
  before = *reader().ChunkRecords(a, 0);
  ASSERT_TRUE(Mutate([&](Txn& t) { return ZeroRange(t, a, 0, 10, false); }));
  newer = ReadFile(a);
  EXPECT_EQ(Replace(a, before, {whole}).code(), Code::kBusy);
  EXPECT_EQ(ReadFile(a), newer);
}

TEST_F(FileData, AppendSetsTimesFromTheWriteTime) {
  std::mt19937_64 rng(1);
  auto append = [&](std::optional<Timestamp> written) {
    std::string bytes;
    auto r = Mutate([&](Txn& t) {
      return AppendChunks(t, {.inode = a, .records = {Record(rng, 0, 10, &bytes)}, .written = written});
    });
    EXPECT_TRUE(r);
  };
  const Timestamp made = Get(a).mtime;
  append(std::nullopt);
  EXPECT_EQ(Get(a).mtime, made);
  append(Timestamp{1'500'000'000});
  EXPECT_EQ(Get(a).mtime, Timestamp{1'500'000'000});
  EXPECT_EQ(Get(a).ctime, Timestamp{1'500'000'000});
  // A write after mtime was set to the future resets it.
  now = 2'000'000'000;
  ASSERT_TRUE(
      Mutate([&](Txn& t) { return SetAttributes(t, {.inode = a, .mtime = Timestamp{9'000'000'000}}); }));
  append(Timestamp{3'000'000'000});
  EXPECT_EQ(Get(a).mtime, Timestamp{3'000'000'000});
  // Another client changed the mode after the write. No time may go backwards.
  now = 5'000'000'000;
  ASSERT_TRUE(Mutate([&](Txn& t) { return SetAttributes(t, {.inode = a, .mode = 0600}); }));
  append(Timestamp{4'000'000'000});
  EXPECT_EQ(Get(a).mtime, Timestamp{4'000'000'000});
  EXPECT_EQ(Get(a).ctime, Timestamp{5'000'000'001});
  // Two writes within one clock tick must still change mtime, so that readers notice the second.
  append(Timestamp{6'000'000'000});
  append(Timestamp{6'000'000'000});
  EXPECT_EQ(Get(a).mtime, Timestamp{6'000'000'001});
  append(Timestamp{6'000'000'000});
  EXPECT_EQ(Get(a).mtime, Timestamp{6'000'000'002});
}

TEST_F(FileData, AppendAlsoSetsAttributes) {
  std::mt19937_64 rng(1);
  auto append = [&](const SetAttrOp& set) {
    std::string bytes;
    return Mutate([&](Txn& t) {
      return AppendChunks(t, {.inode = a,
                              .records = {Record(rng, 0, 10, &bytes)},
                              .written = Timestamp{2'000'000'000},
                              .attributes = set});
    });
  };
  const auto reply = append({.inode = a, .mode = 0640, .uid = 7, .mtime = Timestamp{5}});
  ASSERT_TRUE(reply);
  const Inode now = Get(a);
  EXPECT_EQ(std::tuple(now.mode, now.uid, now.mtime, now.length),
            std::tuple(S_IFREG | 0640u, 7u, Timestamp{5}, 10u));
  // ctime never goes backwards, whatever the client's clock says.
  ASSERT_TRUE(append({.inode = a, .ctime = Timestamp{1}}));
  EXPECT_GE(Get(a).ctime, now.ctime);
  EXPECT_EQ(append({.inode = a, .size = 1}).error().code(), Code::kInvalid);
  EXPECT_EQ(append({.inode = b, .mode = 0600}).error().code(), Code::kInvalid);
}

TEST_F(FileData, AppendFailsWhenLengthDiffers) {
  std::mt19937_64 rng(1);
  std::string bytes;
  auto append = [&](uint64_t length) {
    return Mutate([&](Txn& t) {
      return AppendChunks(t, {.inode = a, .records = {Record(rng, length, 10, &bytes)}, .length = length});
    });
  };
  ASSERT_TRUE(append(0));
  const auto late = append(0);
  ASSERT_FALSE(late);
  EXPECT_EQ(late.error().code(), Code::kBusy);
  EXPECT_EQ(Get(a).length, 10u);
  EXPECT_TRUE(append(10));
}

TEST_F(FileData, TruncateUpAfterDownReadsZeros) {
  std::mt19937_64 rng(1);
  std::string bytes;
  ASSERT_TRUE(Mutate(
      [&](Txn& t) { return AppendChunks(t, {.inode = a, .records = {Record(rng, 0, 100, &bytes)}}); }));
  ASSERT_TRUE(Mutate([&](Txn& t) { return SetAttributes(t, {.inode = a, .size = 40}); }));
  ASSERT_TRUE(Mutate([&](Txn& t) { return SetAttributes(t, {.inode = a, .size = 100}); }));
  EXPECT_EQ(ReadFile(a), bytes.substr(0, 40) + std::string(60, '\0'));
}

TEST_F(FileData, PurgeProceedsInBoundedSteps) {
  std::mt19937_64 rng(1);
  for (uint64_t i = 0; i < 50; ++i) {
    std::string bytes;
    ASSERT_TRUE(Mutate(
        [&](Txn& t) { return AppendChunks(t, {.inode = a, .records = {Record(rng, i * 60, 20, &bytes)}}); }));
  }
  ASSERT_TRUE(Mutate([&](Txn& t) { return Unlink(t, kRootInode, "a"); }));
  int steps = 1;
  while (!*Mutate([&](Txn& t) { return PurgeOrphan(t, a, 7); })) ++steps;
  EXPECT_EQ(steps, 8);
  EXPECT_EQ(reader().GetPartition(PartitionId(0))->bytes, 0u);
  EXPECT_EQ(freed.size(), objects.size());
}

// Counts scans and visited pairs.
struct CountingView final : kv::View {
  explicit CountingView(const kv::View& of) : base(of) {}
  Status Get(std::string_view key, std::string* value) const override { return base.Get(key, value); }
  Status Scan(std::string_view begin, std::string_view end, const Visitor& visit) const override {
    ++scanned;
    return base.Scan(begin, end, [&](auto key, auto value) { return ++scanned, visit(key, value); });
  }
  const kv::View& base;
  mutable uint64_t scanned = 0;
};

TEST_F(FileData, TruncationStepScansOnlyTheEndOfTheFile) {
  constexpr uint64_t kRecords = 20'000;
  AppendRequest request{.inode = a};
  for (uint64_t i = 0; i < kRecords; ++i)
    request.records.push_back({.offset = i * fs.chunk_size / 2, .len = 1});
  ASSERT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, request); }));
  for (const uint64_t length : {Get(a).length, fs.max_file_size()}) {  // The second length ends in a hole.
    const CountingView counting(view);
    Txn txn(counting, fs, {});
    Inode inode = Get(a);
    inode.length = length;
    EXPECT_FALSE(TruncateRecords(txn, &inode, 0, 100).value());
    EXPECT_EQ(inode.length, request.records[kRecords - 100].offset);
    EXPECT_LT(counting.scanned, kRecords / 5);
  }
}

TEST_F(FileData, EachTruncationStepShortensFileWithNestedRecords) {
  std::mt19937_64 rng(1);
  for (uint64_t i = 0; i < 20; ++i) {
    std::string bytes;
    const ChunkRecord record = Record(rng, i, 100 - 2 * i, &bytes);
    ASSERT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, {.inode = a, .records = {record}}); }));
  }
  const std::string content = ReadFile(a);
  constexpr uint64_t kLength = 3;
  for (bool finished = false; !finished;) {
    Inode inode = Get(a);
    const uint64_t before = inode.length;
    finished = Mutate([&](Txn& txn) {
                 const Result<bool> all = TruncateRecords(txn, &inode, kLength, 5);
                 txn.PutInode(inode);
                 return all;
               }).value();
    ASSERT_LT(inode.length, before);
    EXPECT_EQ(finished, inode.length == kLength);
    EXPECT_EQ(ReadFile(a), content.substr(0, inode.length));
  }
}

TEST_F(FileData, TruncationSkipsHolesAroundInlineData) {
  const std::string bytes(900, 'x');
  const ChunkRecord record{.offset = fs.max_file_size() / 2, .len = bytes.size(), .inline_data = bytes};
  ASSERT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, {.inode = a, .records = {record}}); }));
  const CountingView counting(view);
  Txn txn(counting, fs, {});
  Inode inode = Get(a);
  inode.length = fs.max_file_size();
  EXPECT_TRUE(TruncateRecords(txn, &inode, 0, 5).value());
  EXPECT_LT(counting.scanned, 200u);
}

TEST(JoinTest, RequiresSpanningRecordsToMatch) {
  const ChunkRecord left{.sequence = 3, .len = 5}, both{.sequence = 2, .offset = 4, .len = 10},
      right{.sequence = 1, .offset = 10, .len = 9};
  const auto joined = Join({both, left}, {right, both}, 10);
  ASSERT_TRUE(joined.has_value());
  EXPECT_TRUE(std::ranges::equal(*joined, std::array{1u, 2u, 3u}, {}, &ChunkRecord::sequence));
  EXPECT_FALSE(Join({both, left}, {right}, 10));
  EXPECT_FALSE(Join({both}, {SliceRecord(both, 4, 12)}, 10));
}

TEST_F(Ops, PackIsFreedWhenItsLastReferenceGoes) {
  const InodeId root = kRootInode, a = File(root, "a"), b = File(root, "b"), gone = File(root, "gone");
  ASSERT_TRUE(Mutate([&](Txn& t) { return Unlink(t, root, "gone"); }));
  ASSERT_TRUE(Mutate([&](Txn& t) { return PurgeOrphan(t, gone, 100); }));
  auto part = [](uint64_t at, uint64_t len) {
    return ChunkRecord{.offset = 0,
                       .len = len,
                       .object_id = ObjectId(77),
                       .object_inode = kRootInode,
                       .object_offset = at,
                       .object_size = 1000};
  };
  auto replies = Mutate([&](Txn& t) {
    return AppendChunks(t, {{a, {part(0, 600)}}, {gone, {part(600, 100)}}, {b, {part(700, 300)}}});
  });
  ASSERT_TRUE(replies);
  EXPECT_EQ((*replies)[1].error().code(), Code::kNotFound);
  auto refs = [&] { return *DecodeRefs(view.map.at(RefsKey(fs.fs, PartitionId(0), ObjectId(77)))); };
  EXPECT_EQ(refs(), (ObjectRefs{2, 900}));
  const std::string shared = SharedKey(fs.fs, PartitionId(0), ObjectId(77));
  EXPECT_EQ(DecodeShared(ObjectId(77), view.map.at(shared))->users,
            (std::vector<SharedObject::User>{{a, 0}, {b, 0}}));

  // A clone adds a reference, but is not added to the pack's users.
  const InodeId copy = File(root, "copy");
  ASSERT_TRUE(Mutate([&](Txn& t) { return CloneRange(t, {.from = b, .to = copy, .len = 50}); }));
  EXPECT_EQ(refs(), (ObjectRefs{3, 950}));
  ASSERT_TRUE(Mutate([&](Txn& t) { return ZeroRange(t, b, 100, 200, false); }));
  EXPECT_EQ(refs(), (ObjectRefs{3, 750}));
  bool underused = false;
  auto cut = [&](InodeId id) {
    return Mutate([&](Txn& t) {
      auto r = SetAttributes(t, {.inode = id, .size = 0});
      underused = t.underused_packs() == std::vector{ObjectId(77)};
      return r;
    });
  };
  ASSERT_TRUE(cut(a));
  EXPECT_EQ(refs(), (ObjectRefs{2, 150}));
  EXPECT_TRUE(underused);
  ASSERT_TRUE(cut(copy));
  EXPECT_EQ(refs(), (ObjectRefs{1, 100})) << "a pack has a refs record even with one reference";
  EXPECT_TRUE(freed.empty());
  ASSERT_TRUE(cut(b));
  EXPECT_EQ(freed.size(), 1u);
  EXPECT_FALSE(view.map.contains(shared));
  EXPECT_FALSE(view.map.contains(RefsKey(fs.fs, PartitionId(0), ObjectId(77))));
}

TEST_F(Ops, RenameReportsADirectoryCycleAsCorruption) {
  const InodeId a = Dir(kRootInode, "a"), b = Dir(a, "b"), c = Dir(kRootInode, "c");
  Inode broken = *reader().GetInode(a);
  broken.parent = b;
  view.map[InodeKey(fs.fs, a)] = EncodeInode(broken);
  auto moved = Mutate([&](Txn& t) {
    return Rename(t, {.parent = kRootInode, .name = "c", .new_parent = b, .new_name = "c"});
  });
  ASSERT_FALSE(moved);
  EXPECT_EQ(moved.error().code(), Code::kCorrupt);
  EXPECT_TRUE(reader().GetInode(c));
}

TEST_F(Ops, CloneIsSplitWhenItOverwritesTooManyRecords) {
  const InodeId from = File(kRootInode, "from"), to = File(kRootInode, "to");
  constexpr uint64_t kChunks = 120, kEach = 1'000, kLength = kChunks * kChunkSize;
  static_assert(kChunks * kEach > kMaxBatchRecords);
  for (uint64_t chunk = 0; chunk < kChunks; ++chunk) {
    AppendRequest request{.inode = to};
    for (uint64_t i = 0; i < kEach; ++i)
      request.records.push_back({.offset = chunk * kChunkSize + 8192 * i, .len = 1, .inline_data = "x"});
    ASSERT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, request); }));
  }
  ASSERT_TRUE(Mutate([&](Txn& t) { return Allocate(t, from, kLength, true, false); }));
  for (uint64_t at = 0; at < kLength;) {
    const auto part = Mutate([&](Txn& t) {
      return CloneRange(t, {.from = from, .from_offset = at, .to = to, .to_offset = at, .len = kLength - at});
    });
    ASSERT_TRUE(part && part->bytes > 0);
    ASSERT_LT(part->bytes, kLength / 2);
    at += part->bytes;
  }
  EXPECT_EQ(reader().GetInode(to)->bytes, 0u);
}

TEST_F(Ops, CloneIsSplitWhenItCopiesTooMuchInlineData) {
  const InodeId from = File(kRootInode, "from"), to = File(kRootInode, "to");
  constexpr uint64_t kLength = kMaxBatchBytes + kMaxInlineRecord;
  const std::string bytes(kMaxInlineRecord, 'x');
  for (uint64_t at = 0; at < kLength; at += bytes.size()) {
    const AppendRequest append{.inode = from,
                               .records = {{.offset = at, .len = bytes.size(), .inline_data = bytes}}};
    ASSERT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, append); }));
  }
  for (uint64_t at = 0; at < kLength;) {
    const auto part = Mutate([&](Txn& t) {
      return CloneRange(t, {.from = from, .from_offset = at, .to = to, .to_offset = at, .len = kLength - at});
    });
    ASSERT_TRUE(part && part->bytes > 0);
    at += part->bytes;
  }
  EXPECT_EQ(reader().GetInode(to)->bytes, kLength);
}

TEST_F(Ops, RequestCannotModifyAChunkTwice) {
  const InodeId file = File(kRootInode, "f");
  const AppendRequest append{.inode = file, .records = {{.offset = 0, .len = 1, .inline_data = "x"}}};
  const auto twice = Mutate([&](Txn& t) { return AppendChunks(t, std::vector{append, append}); });
  ASSERT_FALSE(twice);
  EXPECT_EQ(twice.error().code(), Code::kInvalid);
  ASSERT_TRUE(Mutate([&](Txn& t) { return AppendChunks(t, append); }));
  const ReplaceRequest empty{file, *reader().ChunkRecords(file, 0), {}};
  const auto statuses = Mutate([&](Txn& t) { return ReplaceChunks(t, {empty, empty}); });
  ASSERT_TRUE(statuses);
  EXPECT_EQ(*statuses, (std::vector<Status>{Code::kOk, Code::kBusy}));
}

TEST_F(Ops, HugeHolesAreClonedAndZeroedInOneStep) {
  const InodeId from = File(kRootInode, "from"), to = File(kRootInode, "to");
  const ChunkRecord last{.offset = kMaxFileSize - 1, .len = 1, .inline_data = "x"};
  ASSERT_TRUE(
      Mutate([&](Txn& t) { return AppendChunks(t, AppendRequest{.inode = from, .records = {last}}); }));
  ASSERT_TRUE(Mutate([&](Txn& t) { return CloneRange(t, {.from = from, .to = to, .len = kMaxFileSize}); }));
  EXPECT_EQ(reader().GetInode(to)->bytes, 1u);
  ASSERT_TRUE(Mutate([&](Txn& t) { return ZeroRange(t, to, 1, kMaxFileSize, false); }));
  EXPECT_EQ(reader().GetInode(to)->bytes, 0u);
  EXPECT_FALSE(Mutate(
      [&](Txn& t) { return CloneRange(t, {.from = from, .to = to, .to_offset = ~uint64_t{0}, .len = 2}); }));
}

}  // namespace
}  // namespace curvefs::meta::ops_test
