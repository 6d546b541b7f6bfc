#include "meta/model/ops/import.h"

#include "common/base/foreign_object.h"
#include "meta/model/ops_fixture_test.h"
#include "records.pb.h"

namespace curvefs::meta::ops_test {
namespace {

class ImportOps : public Ops {
 protected:
  InodeId Import(InodeId replaces = InodeId(), uint64_t size = 10, InodeId unnamed = InodeId()) {
    const EntryToImport entry{.create = {.parent = kRootInode, .name = "file", .mode = S_IFREG | 0644},
                              .replaces = replaces,
                              .import_name = 7,
                              .import_version = ++imports << 32,
                              .size = size,
                              .foreign = object,
                              .unnamed = unnamed};
    return Mutate([&](Txn& t) { return ImportEntry(t, entry); }).value();
  }
  Code Resize(InodeId file, uint64_t size) {
    return StatusOnly(Mutate([&](Txn& t) { return SetAttributes(t, {.inode = file, .size = size}); })).code();
  }

  uint64_t imports = 0;
  const std::string object = ForeignObject{1, "key", std::string(32, 'a') + "-2"}.Encode();
};

TEST_F(ImportOps, ReplacesOnlyTheExpectedUntouchedFile) {
  const InodeId first = Import(), second = Import(first);
  ASSERT_TRUE(second);
  EXPECT_FALSE(Import());
  EXPECT_FALSE(Import(first));
  EXPECT_EQ(Resize(first, 5), Code::kNotPermitted);
  ASSERT_EQ(Resize(second, 5), Code::kOk);
  EXPECT_FALSE(Import(second));
  EXPECT_EQ(Lookup(reader(), kRootInode, "file")->id, second);
}

TEST_F(ImportOps, LargeFileAppearsWhenItIsComplete) {
  constexpr uint64_t kBytes = kMaxImportedExtents * kChunkSize + 1;
  const InodeId file =
      Mutate([](Txn& t) { return CreateUnnamed(t, {.parent = kRootInode, .mode = S_IFREG}); })->id;
  Import(InodeId(), kBytes, file);
  EXPECT_FALSE(Lookup(reader(), kRootInode, "file"));
  Import(InodeId(), kBytes, file);
  EXPECT_EQ(Lookup(reader(), kRootInode, "file").value().bytes, kBytes);
  EXPECT_EQ(RecordsInRange(reader(), file, kBytes - 1, 1)->at(0).object_offset, kBytes - 1);
}

TEST_F(ImportOps, OlderProgramsCannotTakeTheFileForZeros) {
  const InodeId file = Import();
  EXPECT_NE(reader().GetInode(file)->version, 0u);
  curvefs::ChunkRecord stored;
  ASSERT_TRUE(stored.ParseFromString(EncodeChunk(file, reader().ChunkRecords(file, 0)->at(0))));
  EXPECT_EQ(stored.foreign().version_digest(), std::string(16, '\xaa'));
  stored.clear_foreign();
  stored.clear_foreign_len();
  EXPECT_FALSE(DecodeChunk(file, 1, stored.SerializeAsString()));
}

TEST(ForeignObjects, VersionMustFitIntoHeader) {
  for (const char* version : {"", "a\r\nHost: other", "a\", \"b"})
    EXPECT_FALSE(ForeignObject::Decode(ForeignObject{1, "key", version}.Encode())) << version;
}

}  // namespace
}  // namespace curvefs::meta::ops_test
