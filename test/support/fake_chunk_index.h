// An in-memory ChunkIndex for tests of the data path. It stores a list of records per chunk and a reference
// count per object, and deletes an object from the store as soon as its last record is removed.
#pragma once

#include <cstdint>
#include <map>
#include <mutex>
#include <set>
#include <utility>
#include <vector>

#include "client/data/chunk_index.h"
#include "common/base/layout.h"
#include "store/object_store.h"

namespace curvefs::test {

// Thread-safe.
class FakeChunkIndex final : public data::ChunkIndex {
 public:
  explicit FakeChunkIndex(store::ObjectStore& objects, Layout layout = {})
      : objects_(objects), layout_(layout) {}

  Result<std::vector<meta::ChunkRecord>> Records(InodeId inode, uint64_t offset, uint64_t len) override;
  Result<std::vector<Appended>> Append(std::vector<meta::AppendRequest> files,
                                       const std::function<bool()>& wanted) override;
  Result<std::vector<Status>> Replace(std::vector<meta::ReplaceRequest> chunks) override;
  std::vector<meta::SharedObject> NextUnderusedPacks(uint32_t max) override;
  Result<ObjectId> AllocateObjectIds(InodeId file, uint32_t n) override;
  bool IsDeferred(InodeId inode) override { return deferred_.contains(inode); }
  FsId fs() const override { return FsId(1); }
  bool commits_durably() const override { return commits_durably_; }
  void SetCommitsDurably(bool so) { commits_durably_ = so; }                     // Call before the first use.
  void SetDeferred(std::set<InodeId> inodes) { deferred_ = std::move(inodes); }  // Likewise.

  void Create(InodeId inode);
  void Remove(InodeId inode);
  // Sets the file length and removes the data beyond it.
  Status Truncate(InodeId inode, uint64_t length);
  // Makes a range read as zeros.
  Status Punch(InodeId inode, uint64_t offset, uint64_t len);
  uint64_t Length(InodeId inode) const;
  std::vector<meta::ChunkRecord> All(InodeId inode) const;
  // Returns the names of all objects that a record references.
  std::set<store::ObjectName> Objects() const;

  // Makes the next `n` calls of Append fail with `code`, without any effect.
  void FailAppends(uint32_t n, Code code);
  // Makes every Append that includes `inode` fail with kQuotaExceeded. Inode 0 turns this off.
  void SetOverQuota(InodeId inode);
  // Simulates lost replies: Append and Replace take effect, but fail with `code`. kOk turns this off.
  void LoseReplies(Code code);
  uint64_t append_calls() const;

 private:
  struct File {
    uint64_t length = 0;
    std::map<uint32_t, std::vector<meta::ChunkRecord>> chunks;  // Each list is sorted by sequence.
  };
  store::ObjectName NameOf(const meta::ChunkRecord& r) const;
  std::vector<meta::ChunkState> AppendTo(File* file, std::vector<meta::ChunkRecord> records);
  Status ReplaceIn(File* file, const std::vector<meta::ChunkRecord>& before,
                   std::vector<meta::ChunkRecord> after);
  void AddReference(const meta::ChunkRecord& r);
  void DropReference(const meta::ChunkRecord& r);
  void RemoveRange(File* file, uint64_t begin, uint64_t end);

  store::ObjectStore& objects_;
  const Layout layout_;
  mutable std::mutex mu_;
  std::map<InodeId, File> files_;
  std::map<store::ObjectName, uint64_t> uses_;
  uint64_t next_object_id_ = 1;
  uint64_t next_sequence_ = 1;
  uint32_t fail_appends_ = 0;
  Code fail_code_ = Code::kOk, lose_code_ = Code::kOk;
  InodeId over_quota_{0};
  uint64_t append_calls_ = 0;
  bool commits_durably_ = false;
  std::set<InodeId> deferred_;
};

}  // namespace curvefs::test
