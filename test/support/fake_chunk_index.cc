#include "test/support/fake_chunk_index.h"

#include <algorithm>

#include "common/base/crc32c.h"
#include "common/base/limits.h"
#include "meta/model/extents.h"
#include "meta/model/replacement.h"

namespace curvefs::test {

store::ObjectName FakeChunkIndex::NameOf(const meta::ChunkRecord& r) const {
  return {r.object_id, r.block, r.compaction, fs(), r.object_inode};
}

void FakeChunkIndex::AddReference(const meta::ChunkRecord& r) {
  CURVEFS_CHECK(r.object_size <= layout_.block_size);
  if (r.in_object()) ++uses_[NameOf(r)];
}

void FakeChunkIndex::DropReference(const meta::ChunkRecord& r) {
  if (!r.in_object() || --uses_[NameOf(r)] > 0) return;
  uses_.erase(NameOf(r));
  CURVEFS_CHECK(objects_.Delete(NameOf(r)).ok());
}

Result<std::vector<meta::ChunkRecord>> FakeChunkIndex::Records(InodeId inode, uint64_t offset, uint64_t len) {
  std::lock_guard lock(mu_);
  auto file = files_.find(inode);
  if (file == files_.end()) return Fail(Code::kNotFound);
  const uint64_t end = len > ~uint64_t{0} - offset ? ~uint64_t{0} : offset + len;
  std::vector<meta::ChunkRecord> out;
  for (const auto& [index, records] : file->second.chunks) {
    for (const auto& r : records) {
      if (r.offset < end && r.end() > offset) out.push_back(r);
    }
  }
  return out;
}

Result<std::vector<data::ChunkIndex::Appended>> FakeChunkIndex::Append(std::vector<meta::AppendRequest> files,
                                                                       const std::function<bool()>& wanted) {
  std::lock_guard lock(mu_);
  ++append_calls_;
  if (fail_appends_ > 0) {
    --fail_appends_;
    return Fail(fail_code_, "injected failure: append to the chunk index");
  }
  if (!wanted()) return Fail(Code::kFenced);
  if (std::ranges::find(files, over_quota_, &meta::AppendRequest::inode) != files.end())
    return Fail(Code::kQuotaExceeded);
  size_t records = 0;
  std::set<InodeId> conflicting;  // Files whose records no longer match base_fingerprint.
  for (const meta::AppendRequest& file : files) {
    const auto& [inode, added, base_fingerprint] = std::tie(file.inode, file.records, file.base_fingerprint);
    records += added.size();
    if (!files_.contains(inode)) continue;
    if (base_fingerprint) {
      auto covered = files_[inode].chunks[layout_.ChunkOf(added.front().offset)];
      const uint64_t begin = added.front().offset, end = added.front().end();
      std::erase_if(covered, [&](const auto& r) { return r.end() <= begin || r.offset >= end; });
      if (meta::FingerprintOf(covered) != *base_fingerprint) {
        conflicting.insert(inode);
        continue;
      }
    }
    for (const auto& r : added) AddReference(r);
  }
  CURVEFS_CHECK(records <= 1000);
  std::vector<Appended> appended;
  for (meta::AppendRequest& file : files) {
    const InodeId inode = file.inode;
    auto it = files_.find(inode);
    if (conflicting.contains(inode)) {
      appended.push_back(Fail(Code::kBusy));
      continue;
    }
    if (it == files_.end()) {
      appended.push_back(Fail(Code::kNotFound));
    } else {
      appended.push_back(meta::AppendReply{.chunks = AppendTo(&it->second, std::move(file.records))});
    }
  }
  if (lose_code_ != Code::kOk) return Fail(lose_code_, "injected failure: the reply was lost");
  return appended;
}

std::vector<meta::ChunkState> FakeChunkIndex::AppendTo(File* to, std::vector<meta::ChunkRecord> records) {
  File& file = *to;
  std::set<uint32_t> touched, overwritten;
  for (auto& r : records) {
    CURVEFS_CHECK(r.len > 0 && layout_.ChunkOf(r.offset) == layout_.ChunkOf(r.end() - 1));
    CURVEFS_CHECK(!r.is_inline() || (r.inline_data.size() == r.len && Crc32c(r.inline_data) == r.inline_crc));
    CURVEFS_CHECK(r.inline_data.size() <= kMaxInlineRecord);
    r.sequence = next_sequence_++ << 16;
    auto& chunk = file.chunks[layout_.ChunkOf(r.offset)];
    std::erase_if(chunk, [&](const auto& old) {
      if (old.in_object() && old.offset < r.end() && old.end() > r.offset)
        overwritten.insert(layout_.ChunkOf(r.offset));
      const bool covered = old.offset >= r.offset && old.end() <= r.end();
      if (covered) DropReference(old);
      return covered;
    });
    touched.insert(layout_.ChunkOf(r.offset));
    file.length = std::max(file.length, r.end());
    chunk.push_back(std::move(r));
  }
  std::vector<meta::ChunkState> loads;
  for (uint32_t index : touched) {
    meta::ChunkState load{.chunk_index = index, .overwritten = overwritten.contains(index)};
    for (const auto& r : file.chunks[index]) {
      ++load.records;
      load.live_bytes += r.len;
      load.inline_bytes += r.inline_data.size();
    }
    loads.push_back(load);
  }
  return loads;
}

Result<std::vector<Status>> FakeChunkIndex::Replace(std::vector<meta::ReplaceRequest> chunks) {
  std::lock_guard lock(mu_);
  // Add all new references first, so that an object shared between the chunks is not deleted midway.
  for (const auto& c : chunks) {
    for (const auto& r : c.after) AddReference(r);
  }
  std::vector<Status> statuses;
  for (auto& [inode, before, after] : chunks) {
    auto it = files_.find(inode);
    statuses.push_back(it == files_.end() ? Status(Code::kNotFound) : ReplaceIn(&it->second, before, after));
    if (statuses.back().ok()) continue;
    for (const auto& r : after) {
      if (r.in_object() && --uses_[NameOf(r)] == 0) uses_.erase(NameOf(r));  // The caller deletes the object.
    }
  }
  if (lose_code_ != Code::kOk) return Fail(lose_code_, "injected failure: the reply was lost");
  return statuses;
}

std::vector<meta::SharedObject> FakeChunkIndex::NextUnderusedPacks(uint32_t max) {
  std::lock_guard lock(mu_);
  std::map<ObjectId, std::pair<meta::SharedObject, uint64_t>> used;  // Each object with its live bytes.
  for (const auto& [inode, file] : files_) {
    for (const auto& [index, records] : file.chunks) {
      for (const auto& r : records) {
        if (!r.in_object()) continue;
        auto& [object, bytes] = used[r.object_id];
        object.object_id = r.object_id;
        object.size = r.object_size;
        object.users.push_back({inode, index});
        bytes += r.len;
      }
    }
  }
  std::vector<meta::SharedObject> underused;
  for (auto& [chunk, use] : used) {
    if (use.second < use.first.size / 2 && underused.size() < max) underused.push_back(std::move(use.first));
  }
  return underused;
}

Status FakeChunkIndex::ReplaceIn(File* file, const std::vector<meta::ChunkRecord>& before,
                                 std::vector<meta::ChunkRecord> after) {
  if (before.empty()) return Code::kInvalid;
  auto& chunk = file->chunks[layout_.ChunkOf(before.front().offset)];
  ASSIGN_OR_RETURN(const auto plan, meta::PlanReplacement(chunk, before, after));
  for (const auto& old : plan.removed) {
    chunk.erase(std::ranges::find(chunk, old.sequence, &meta::ChunkRecord::sequence));
    DropReference(old);
  }
  for (const auto& [record, from, to] : plan.added) {
    if (from == to) {
      DropReference(record);
    } else {
      chunk.push_back(meta::SliceRecord(record, from, to));
    }
  }
  std::ranges::sort(chunk, {}, &meta::ChunkRecord::sequence);
  return {};
}

Result<ObjectId> FakeChunkIndex::AllocateObjectIds(InodeId, uint32_t n) {
  std::lock_guard lock(mu_);
  const ObjectId first(next_object_id_);
  next_object_id_ += n;
  return first;
}

void FakeChunkIndex::Create(InodeId inode) {
  std::lock_guard lock(mu_);
  files_.try_emplace(inode);
}

void FakeChunkIndex::Remove(InodeId inode) {
  std::lock_guard lock(mu_);
  auto it = files_.find(inode);
  if (it == files_.end()) return;
  for (const auto& [index, records] : it->second.chunks) {
    for (const auto& r : records) DropReference(r);
  }
  files_.erase(it);
}

void FakeChunkIndex::RemoveRange(File* file, uint64_t begin, uint64_t end) {
  for (auto& [index, records] : file->chunks) {
    std::vector<meta::ChunkRecord> kept;
    bool split = false;
    for (const auto& r : records) {
      const bool head = r.offset<begin, tail = r.end()> end;
      split |= head && tail;
      if (head || tail) {
        kept.push_back(meta::SliceRecord(r, head ? r.offset : std::max(r.offset, end),
                                         tail ? r.end() : std::min(r.end(), begin)));
      } else {
        DropReference(r);
      }
    }
    if (split) kept.push_back({.sequence = next_sequence_++ << 16, .offset = begin, .len = end - begin});
    records = std::move(kept);
  }
}

Status FakeChunkIndex::Truncate(InodeId inode, uint64_t length) {
  std::lock_guard lock(mu_);
  auto it = files_.find(inode);
  if (it == files_.end()) return Code::kNotFound;
  RemoveRange(&it->second, length, ~uint64_t{0});
  it->second.length = length;
  return {};
}

Status FakeChunkIndex::Punch(InodeId inode, uint64_t offset, uint64_t len) {
  std::lock_guard lock(mu_);
  auto it = files_.find(inode);
  if (it == files_.end()) return Code::kNotFound;
  RemoveRange(&it->second, offset, offset + len);
  return {};
}

uint64_t FakeChunkIndex::Length(InodeId inode) const {
  std::lock_guard lock(mu_);
  auto it = files_.find(inode);
  return it == files_.end() ? 0 : it->second.length;
}

std::vector<meta::ChunkRecord> FakeChunkIndex::All(InodeId inode) const {
  std::lock_guard lock(mu_);
  std::vector<meta::ChunkRecord> out;
  auto it = files_.find(inode);
  if (it == files_.end()) return out;
  for (const auto& [index, records] : it->second.chunks)
    out.insert(out.end(), records.begin(), records.end());
  return out;
}

std::set<store::ObjectName> FakeChunkIndex::Objects() const {
  std::lock_guard lock(mu_);
  std::set<store::ObjectName> names;
  for (const auto& [name, count] : uses_) names.insert(name);
  return names;
}

void FakeChunkIndex::FailAppends(uint32_t n, Code code) {
  std::lock_guard lock(mu_);
  fail_appends_ = n;
  fail_code_ = code;
}

void FakeChunkIndex::SetOverQuota(InodeId inode) {
  std::lock_guard lock(mu_);
  over_quota_ = inode;
}

void FakeChunkIndex::LoseReplies(Code code) {
  std::lock_guard lock(mu_);
  lose_code_ = code;
}

uint64_t FakeChunkIndex::append_calls() const {
  std::lock_guard lock(mu_);
  return append_calls_;
}

}  // namespace curvefs::test
