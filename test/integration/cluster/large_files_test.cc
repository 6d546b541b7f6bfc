// Tests of files with more extents than fit into one request, one reply or one iteration of a metaserver's
// loop.
#include <gtest/gtest.h>

#include "client/vfs/vfs_impl.h"
#include "common/base/crc32c.h"
#include "store/object_store.h"
#include "test/integration/cluster/meta_of_three.h"
#include "test/support/memory_object_store.h"

namespace curvefs::client {
namespace {

class LargeFiles : public OneCopyset {
 protected:
  // On a busy machine, a large request can outlast the short election timeout of the base fixture.
  void Adjust(size_t, metaserver::ServerOptions* options) override {
    options->tick = std::chrono::milliseconds(200);
  }

  // Creates a file with `n` inline extents of `len` bytes, `step` bytes apart.
  static InodeId Make(ClusterMeta& meta, const std::string& name, uint64_t n, uint64_t len, uint64_t step) {
    const InodeId file =
        meta.Execute(meta::CreateOp{.parent = kRootInode, .name = name, .mode = S_IFREG | 0644})->id;
    const std::string bytes(len, 'x');
    meta::AppendRequest request{.inode = file};
    for (uint64_t i = 0; i < n; ++i) {
      request.records.push_back(
          {.offset = i * step, .len = len, .inline_data = bytes, .inline_crc = Crc32c(bytes)});
      if (i + 1 < n && request.records.size() * (len + 1000) < 1'000'000) continue;
      EXPECT_TRUE(meta.AppendChunks({request}).has_value());
      request.records.clear();
    }
    return file;
  }
};

// This state follows an outage of the object store, during which each fsync stores its data inline.
TEST_F(LargeFiles, ReadsAndCompactsChunkWithMoreInlineDataThanOneFrame) {
  const auto meta = OpenMeta(addresses);
  constexpr uint64_t kRecords = 200, kLen = 100'001;
  const InodeId file = Make(*meta, "staged", kRecords, kLen, kLen);
  const auto records = meta->GetChunkRecords(file, 0, kChunkSize);
  ASSERT_TRUE(records.has_value()) << records.error().ToString();
  ASSERT_EQ(records->size(), kRecords);
  for (uint64_t i = 0; i < kRecords; ++i) EXPECT_EQ((*records)[i].offset, i * kLen);

  const auto objects = store::MakeMemoryObjectStore();
  vfs::VfsImpl vfs(*meta, *objects, {}, {}, Clock::System());
  const Status compacted = vfs.admin().Compact(file, nullptr);
  ASSERT_TRUE(compacted.ok()) << compacted.ToString();
  const auto after = meta->GetChunkRecords(file, 0, kChunkSize);
  EXPECT_TRUE(after && std::ranges::all_of(*after, &meta::ChunkRecord::in_object));
  const auto read = vfs.Read(file, 0, 0, kRecords * kLen, /*fills_pages=*/false);
  ASSERT_TRUE(read.has_value());
  std::string content(TotalSize(*read), '\0');
  CopyOut(*read, content.data());
  EXPECT_TRUE(content == std::string(kRecords * kLen, 'x'));
}

TEST_F(LargeFiles, ListsDescribesAndTruncatesManyExtents) {
  const auto meta = OpenMeta(addresses);
  constexpr uint64_t kRecords = 60'000;
  const InodeId file = Make(*meta, "long", kRecords, 1, kBlockSize);
  EXPECT_EQ(meta->GetChunkRecords(file, 0, kMaxFileSize).value().size(), kRecords);

  const auto objects = store::MakeMemoryObjectStore();
  vfs::VfsImpl vfs(*meta, *objects, {.compact_existing_data = false}, {}, Clock::System());
  const std::string described = vfs.GetXattr(file, "curvefs.inode").value();
  EXPECT_LE(described.size(), kMaxXattrValue);
  EXPECT_TRUE(described.ends_with("}],\"truncated\":true}"));
  for (const uint64_t size : {kMaxFileSize, 10 * kBlockSize})
    ASSERT_TRUE(vfs.SetAttributes({}, file, {.what = vfs::SetAttr::kSize, .size = size}).has_value());
  EXPECT_EQ(meta->GetChunkRecords(file, 0, kMaxFileSize).value().size(), 10u);
}

}  // namespace
}  // namespace curvefs::client
