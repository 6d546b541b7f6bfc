// Packer flushes many small files together. They share one object, called a pack, and one metadata mutation,
// so ten thousand small files cost only a few requests. See docs/design/data.md.
#pragma once

#include <vector>

#include "client/data/circuit_breaker.h"
#include "client/data/data_part.h"
#include "client/data/file_flusher.h"

namespace curvefs::data {

// Thread-safe. The constructor's arguments must outlive it.
class Packer : private DataPart {
 public:
  Packer(const DataPart& shared, FileFlusher& flusher) : DataPart(shared), flusher_(flusher) {}

  // Flushes the small files among `all`. Files of different partitions never share a pack. Returns the files
  // that the caller must flush individually: those that are large, are locked by another thread, failed, or
  // were skipped because `window` tripped.
  std::vector<FilePtr> FlushSmallFiles(const std::vector<FilePtr>& all, const CircuitBreaker::Window& window);

 private:
  struct Member;
  Result<bool> PrepareMember(Member* member);
  Status PutPack(std::vector<Member>& members);
  void StorePack(std::vector<Member> members, std::vector<FilePtr>* left);

  FileFlusher& flusher_;
};

}  // namespace curvefs::data
