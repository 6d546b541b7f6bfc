// Helpers for the journal tests: deterministic batches, and opening a journal on a simulated disk.
#pragma once

#include <map>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "meta/kv/journal.h"
#include "meta/kv/write_batch.h"
#include "test/support/sim_disk.h"

namespace curvefs::kv {

inline constexpr const char* kDir = "/d";

// Options with small segments and no background thread, so that tests are deterministic.
inline JournalOptions SmallSegments(uint64_t bytes = 8192) {
  return {.segment_bytes = bytes, .prepare_ahead = false};
}

// Returns the batch for `seq`. Another `version` gives a different batch of the same size.
inline std::string BatchFor(Seq seq, size_t value_bytes = 100, char version = 'v') {
  WriteBatch batch;
  batch.Set("key" + std::to_string(seq % 7), std::to_string(seq) + std::string(value_bytes, version));
  if (seq % 3 == 0) batch.Del("key" + std::to_string(seq % 5));
  return std::string(batch.encoded());
}

struct Opened {
  Status status;
  std::unique_ptr<Journal> journal;
  JournalRecovery recovery;
  std::vector<std::pair<Seq, std::string>> replayed;

  // Returns true if exactly BatchFor(first) to BatchFor(last) were replayed.
  bool Replayed(Seq first, Seq last) const {
    if (replayed.size() != last + 1 - first) return false;
    for (size_t i = 0; i < replayed.size(); ++i) {
      if (replayed[i].first != first + i || replayed[i].second != BatchFor(first + i)) return false;
    }
    return true;
  }
};

inline Opened OpenJournal(Disk& disk, Seq applied = 0, JournalOptions options = SmallSegments()) {
  Opened opened;
  auto journal = Journal::Open(
      disk, kDir, applied,
      [&](Seq seq, std::string_view encoded) {
        opened.replayed.emplace_back(seq, encoded);
        return Status();
      },
      options, &opened.recovery);
  if (journal) {
    opened.journal = *std::move(journal);
  } else {
    opened.status = journal.error();
  }
  return opened;
}

inline std::unique_ptr<test::SimDisk> NewDisk() {
  auto disk = std::make_unique<test::SimDisk>();
  CURVEFS_CHECK(disk->MakeDir(kDir).ok() && disk->SyncDir("/").ok());
  return disk;
}

// Returns a disk on which these files are durable.
inline std::unique_ptr<test::SimDisk> DiskWith(const std::map<std::string, std::string>& files) {
  auto disk = NewDisk();
  for (const auto& [path, bytes] : files) disk->SetContent(path, bytes);
  return disk;
}

}  // namespace curvefs::kv
