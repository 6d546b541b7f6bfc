#include "tools/backup/dump.h"

#include <gtest/gtest.h>

#include <sstream>

#include "client/assembly/file_system.h"
#include "common/base/bytes.h"
#include "common/base/hash.h"
#include "meta/model/keys.h"
#include "meta/model/records.h"
#include "meta/model/volume_space.h"
#include "test/support/sim_disk.h"

namespace curvefs::tools {
namespace {

using test::SimDisk;

void ExpectRoundTrip(std::string_view key, std::string_view value, std::string_view kind) {
  const std::string line = PairToJson(key, value);
  EXPECT_EQ(line.find('\n'), std::string::npos);
  EXPECT_NE(line.find("\"kind\":\"" + std::string(kind) + "\""), std::string::npos) << line;
  auto pair = PairFromJson(line);
  ASSERT_TRUE(pair) << line << ": " << pair.error().ToString();
  EXPECT_EQ(pair->key, key);
  EXPECT_EQ(pair->value, value);
}

TEST(Dump, EveryKindRoundTripsInItsFields) {
  const FsId fs(7);
  const InodeId id = MakeInodeId(PartitionId(3), 99);
  meta::Inode inode;
  inode.id = id;
  inode.mode = S_IFLNK | 0777;
  inode.uid = 1;
  inode.nlink = 3;
  inode.length = ~uint64_t{0};
  inode.mtime.ns = -5;
  inode.symlink = "\xff\xfe/no utf8";
  inode.parent = id;
  ExpectRoundTrip(meta::InodeKey(fs, id), meta::EncodeInode(inode), "inode");
  for (std::string name : {std::string("plain"), std::string("\x80\n\""), std::string(255, '\xee')}) {
    ExpectRoundTrip(meta::DentryKey(fs, id, meta::NameHash(1, name), name), meta::EncodeDentry({id, 8}),
                    "dentry");
    ExpectRoundTrip(meta::XattrKey(fs, id, name), name, "xattr");
  }
  ExpectRoundTrip(meta::XattrKey(fs, id, "user.empty"), "", "xattr");
  meta::ChunkRecord record;
  record.offset = 12345;
  record.len = 10;
  ExpectRoundTrip(meta::ChunkKey(fs, id, 4, 17), meta::EncodeChunk(id, record), "chunk");
  record.inline_data = std::string("\0\1\2\3\4\5\6\7\xff\xfe", 10);
  record.inline_crc = 0xdeadbeef;
  ExpectRoundTrip(meta::ChunkKey(fs, id, 4, 18), meta::EncodeChunk(id, record), "chunk");
  record.inline_data.clear();
  record.inline_crc = 0;
  record.object_id = ObjectId(5);
  record.object_inode = InodeId(77);
  record.object_offset = 3;
  record.object_size = 4096;
  record.digest = 1;
  ExpectRoundTrip(meta::ChunkKey(fs, id, 0, 1), meta::EncodeChunk(id, record), "chunk");
  record.object_inode = id;
  ExpectRoundTrip(meta::ChunkKey(fs, id, 0, 2), meta::EncodeChunk(id, record), "chunk");
  ExpectRoundTrip(meta::OrphanKey(fs, id), "1", "orphan");
  ExpectRoundTrip(meta::FreeKey(fs, PartitionId(3), ObjectId(5)),
                  meta::EncodeFreeObject({ObjectId(5), 1, 2, id}), "free");
  ExpectRoundTrip(meta::RefsKey(fs, PartitionId(3), ObjectId(5)), meta::EncodeRefs({12, 345}), "refs");
  ExpectRoundTrip(meta::SharedKey(fs, PartitionId(3), ObjectId(5)),
                  meta::EncodeShared({ObjectId(5), 1000, {{InodeId(7), 0}, {InodeId(9), 3}}}), "shared");
  ExpectRoundTrip(meta::PartitionKey(fs, PartitionId(3)), meta::EncodePartition({1, 2, 3, 4}), "partition");
  ExpectRoundTrip(meta::TombstoneKey(fs, id, Timestamp{9}), "\x08\x01", "tombstone");
  ExpectRoundTrip(meta::LinkKey(fs, id, kRootInode, "name"), "", "link");
  ExpectRoundTrip(meta::QuotaKey(fs, id), meta::EncodeQuota({1, 2}), "quota");
  const VolumeExtents extents{{kVolumeBlockBytes, kVolumeBlockBytes}};
  ExpectRoundTrip(meta::SpaceKey(fs, PartitionId(3), 4, 0), meta::EncodeSpaceGroup(0, extents), "space");
  meta::SuperBlock super;
  super.fs = fs;
  super.name = "n\xff";
  super.uuid = std::string(16, '\xab');
  super.hash_seed = ~uint64_t{0};
  super.chunk_size = super.block_size = 4096;
  ExpectRoundTrip(meta::SuperBlockKey(fs), meta::EncodeSuperBlock(super), "super");
}

TEST(Dump, UndecodablePairsRoundTripRaw) {
  const InodeId id(5);
  meta::Inode inode;
  inode.id = id;
  inode.mode = S_IFREG;
  ExpectRoundTrip("not a key of ours", "value", "raw");
  ExpectRoundTrip(meta::InodeKey(FsId(1), id), "\x01garbage\xff", "raw");
  // An unknown field from a newer version.
  ExpectRoundTrip(meta::InodeKey(FsId(1), id), meta::EncodeInode(inode) + "\xa0\x06\x01", "raw");
}

TEST(Dump, RandomPairsRoundTrip) {
  for (uint64_t seed = 1; seed <= 3000; ++seed) {
    uint64_t random = Xxh3("random pairs", seed);
    auto next = [&] { return random = random * 6364136223846793005 + 1442695040888963407; };
    std::string key = meta::KindPrefix(FsId(1), PartitionId(next() >> 60),
                                       static_cast<meta::KeyKind>("IDCXOFRPS"[next() % 9 & 7]));
    for (uint64_t n = next() >> 59; n > 0; --n) key.push_back(static_cast<char>(next() >> 56));
    std::string value;
    for (uint64_t n = next() >> 59; n > 0; --n) value.push_back(static_cast<char>(next() >> 56));
    auto pair = PairFromJson(PairToJson(key, value));
    ASSERT_TRUE(pair) << "seed " << seed;
    ASSERT_EQ(pair->key, key) << "seed " << seed;
    ASSERT_EQ(pair->value, value) << "seed " << seed;
  }
}

TEST(Dump, RejectsMalformedLines) {
  for (const char* line :
       {"", "x", "[]", "{}", "{\"kind\":\"cake\"}", "{\"kind\":\"inode\",\"inode\":\"one\"}", "{\"kind\":7}",
        "{\"kind\":\"raw\",\"key_base64\":\"?\"}", "{\"kind\":\"inode\",\"inode\":1,\"mode\":4294967296}"}) {
    EXPECT_FALSE(PairFromJson(line)) << line;
  }
}

class DumpOfAFileSystem : public ::testing::Test {
 protected:
  void SetUp() override {
    fs::FileSystemOptions options;
    options.standalone.seed = 1;
    options.standalone.copyset.background = false;
    options.standalone.copyset.journal.segment_bytes = 256 << 10;
    auto fs = fs::FileSystem::Open(disk_, Clock::System(), "/fs", options);
    ASSERT_TRUE(fs) << fs.error().ToString();
    const vfs::Caller root;
    auto dir = (*fs)->vfs().MkDir(root, kRootInode, "dir \xff", 0755);
    ASSERT_TRUE(dir);
    for (int i = 0; i < 50; ++i)
      ASSERT_TRUE((*fs)->vfs().Symlink(root, dir->inode.id, "link" + std::to_string(i), "target"));
    ASSERT_TRUE((*fs)->Shutdown().ok());
  }
  std::vector<std::string> DumpLines(const std::string& dir) {
    std::vector<std::string> lines;
    std::stringstream dump;
    const Status s = Dump(disk_, dir, dump);
    EXPECT_TRUE(s.ok()) << s.ToString();
    for (std::string line; std::getline(dump, line);) lines.push_back(line);
    return lines;
  }
  Status LoadLines(const std::vector<std::string>& lines, const std::string& dir) {
    std::stringstream dump;
    for (const std::string& line : lines) dump << line << '\n';
    ASSIGN_OR_RETURN(const Original original, OpenDump(dump));
    return ImportStandalone(disk_, dir, original);
  }
  SimDisk disk_;
};

TEST_F(DumpOfAFileSystem, ImportRejectsHugeName) {
  std::stringstream dump(DumpLines("/fs").front());
  Original original = OpenDump(dump).value();
  original.standalone_dump = false;
  original.image.set_name(std::string(kMaxValue, 'n'));
  EXPECT_EQ(ImportStandalone(disk_, "/new", original).code(), Code::kCorrupt);
}

TEST_F(DumpOfAFileSystem, LoadReproducesFileSystem) {
  auto lines = DumpLines("/fs");
  ASSERT_TRUE(LoadLines(lines, "/copy").ok());
  EXPECT_EQ(DumpLines("/copy"), lines);
  auto fs = fs::FileSystem::Open(disk_, Clock::System(), "/copy", {});
  ASSERT_TRUE(fs) << fs.error().ToString();
  EXPECT_TRUE((*fs)->vfs().Lookup({}, kRootInode, "dir \xff"));
  EXPECT_TRUE((*fs)->Shutdown().ok());
}

TEST_F(DumpOfAFileSystem, LoadRefusesNonEmptyDirectory) {
  auto lines = DumpLines("/fs");
  EXPECT_EQ(LoadLines(lines, "/fs").code(), Code::kExists);
  disk_.SetContent("/other/file", "x");
  ASSERT_TRUE(disk_.MakeDir("/other").ok());
  EXPECT_EQ(LoadLines(lines, "/other").code(), Code::kExists);
}

TEST_F(DumpOfAFileSystem, LoadRefusesDamagedDumpAndResultIsNotMountable) {
  const auto lines = DumpLines("/fs");
  auto cut = lines;
  cut.pop_back();
  EXPECT_EQ(LoadLines(cut, "/cut").code(), Code::kInvalid);
  auto mounted = fs::FileSystem::Open(disk_, Clock::System(), "/cut", {});
  ASSERT_FALSE(mounted);
  EXPECT_NE(mounted.error().message().find("load"), std::string::npos);
  EXPECT_EQ(LoadLines(lines, "/cut").code(), Code::kExists);

  auto missing = lines;
  missing.erase(missing.begin() + 3);
  EXPECT_EQ(LoadLines(missing, "/missing").code(), Code::kInvalid);
  auto newer = lines;
  newer[0].replace(newer[0].find(":1,"), 3, ":1000,");
  EXPECT_EQ(LoadLines(newer, "/newer").code(), Code::kUnsupportedVersion);
  EXPECT_EQ(LoadLines({}, "/empty").code(), Code::kInvalid);
  EXPECT_EQ(LoadLines({"{}"}, "/odd").code(), Code::kInvalid);
}

}  // namespace
}  // namespace curvefs::tools
