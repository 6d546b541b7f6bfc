#include "meta/kv/dir_archive.h"

#include <gtest/gtest.h>

#include "common/base/bytes.h"
#include "common/base/crc32c.h"
#include "test/support/sim_disk.h"

namespace curvefs::kv {
namespace {

class DirArchiveTest : public testing::Test {
 protected:
  DirArchiveTest() {
    EXPECT_TRUE(disk.MakeDir("/from").ok());
    Put("000007.sst", std::string(5000, 's'));
    Put("CURRENT", "MANIFEST-000005\n");
    Put("EMPTY", "");
    Put("MANIFEST-000005", std::string(300, 'm'));
    Put("OPTIONS-000009", "not of interest");
    Put("LOG", "neither");
  }
  void Put(const std::string& name, const std::string& content) {
    ASSERT_TRUE(disk.WriteFileAtomically("/from/" + name, content).ok());
  }
  std::string Archive(size_t piece) {
    auto archive = ArchiveReader::Open(disk, "/from");
    EXPECT_TRUE(archive.has_value());
    std::string bytes;
    while (true) {
      auto next = (*archive)->Read(bytes.size(), piece);
      EXPECT_TRUE(next.has_value());
      if (next->empty()) break;
      bytes += *next;
    }
    EXPECT_EQ(bytes.size(), (*archive)->size());
    return bytes;
  }
  Status Extract(std::string_view bytes, size_t piece, const std::string& to) {
    EXPECT_TRUE(disk.MakeDir(to).ok());
    ArchiveExtractor extractor(disk, to);
    for (; !bytes.empty(); bytes.remove_prefix(std::min(piece, bytes.size())))
      RETURN_IF_ERROR(extractor.Append(bytes.substr(0, piece)));
    return extractor.Finish();
  }
  // Returns a header that lists one file, with a valid checksum but arbitrary fields.
  static std::string HeaderWith(const std::string& name, uint64_t size, uint32_t version = kArchiveVersion) {
    std::string list;
    PutLe<uint16_t>(&list, static_cast<uint16_t>(name.size()));
    list += name;
    PutLe<uint64_t>(&list, size);
    std::string header(kArchiveMagic);
    PutLe<uint32_t>(&header, version);
    PutLe<uint32_t>(&header, static_cast<uint32_t>(list.size()));
    header += list;
    PutLe<uint32_t>(&header, Crc32c(header));
    return header;
  }

  test::SimDisk disk;
};

TEST_F(DirArchiveTest, RoundTripsWithAnyPieceSize) {
  const std::string bytes = Archive(1 << 20);
  for (size_t piece : {1, 7, 100, 4096, 1 << 20}) {
    EXPECT_TRUE(Archive(piece) == bytes) << piece;
    const std::string to = "/to" + std::to_string(piece);
    ASSERT_TRUE(Extract(bytes, piece, to).ok()) << piece;
    const std::vector<std::string> names = *disk.List(to);
    EXPECT_EQ(names, (std::vector<std::string>{"000007.sst", "CURRENT", "EMPTY", "MANIFEST-000005"}));
    for (const std::string& name : names)
      EXPECT_TRUE(*disk.ReadWholeFile(to + "/" + name) == *disk.ReadWholeFile("/from/" + name)) << name;
  }
}

TEST_F(DirArchiveTest, FilesAreDurableAfterFinish) {
  ASSERT_TRUE(Extract(Archive(1000), 1000, "/to").ok());
  ASSERT_TRUE(disk.SyncDir("/").ok());
  disk.Crash(1);
  EXPECT_EQ(*disk.ReadWholeFile("/to/000007.sst"), std::string(5000, 's'));
}

TEST_F(DirArchiveTest, ReadsAtAnyOffset) {
  const std::string bytes = Archive(1 << 20);
  auto archive = ArchiveReader::Open(disk, "/from");
  for (size_t at : {bytes.size() - 1, size_t{0}, bytes.size() / 2, size_t{10}})
    EXPECT_EQ(*(*archive)->Read(at, 50), bytes.substr(at, 50)) << at;
  EXPECT_EQ(*(*archive)->Read(bytes.size(), 50), "");
}

TEST_F(DirArchiveTest, RejectsTruncatedOrDamagedStream) {
  const std::string bytes = Archive(1000);
  EXPECT_EQ(Extract("", 10, "/none").code(), Code::kCorrupt);
  for (size_t size : {size_t{5}, size_t{20}, bytes.size() - 1})
    EXPECT_EQ(Extract(bytes.substr(0, size), 10, "/half" + std::to_string(size)).code(), Code::kCorrupt)
        << size;
  EXPECT_EQ(Extract(bytes + "x", 10, "/more").code(), Code::kCorrupt);
  // Damage to any byte of the header is detected.
  const size_t header = bytes.find("ssss");
  for (size_t at = 0; at < header; ++at) {
    std::string damaged = bytes;
    damaged[at] ^= 0x20;
    EXPECT_FALSE(Extract(damaged, 1000, "/damaged" + std::to_string(at)).ok()) << at;
  }
}

TEST_F(DirArchiveTest, RejectsUnsafeNamesAndInvalidHeaders) {
  int n = 0;
  for (const char* name : {"../evil", "/evil", "a/b", "..", ".hidden", ""})
    EXPECT_EQ(Extract(HeaderWith(name, 0), 10, "/hostile" + std::to_string(++n)).code(), Code::kCorrupt)
        << name;
  EXPECT_EQ(Extract(HeaderWith("x", ~uint64_t{0}), 10, "/huge").code(), Code::kCorrupt);
  EXPECT_EQ(Extract(HeaderWith("x", 0, 9), 10, "/newer").code(), Code::kUnsupportedVersion);
  EXPECT_TRUE(Extract(HeaderWith("x", 0), 10, "/good").ok());
}

}  // namespace
}  // namespace curvefs::kv
