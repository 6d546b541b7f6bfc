#include "client/data/read_stream.h"

#include <gtest/gtest.h>

#include <random>

namespace curvefs::data {
namespace {

constexpr uint64_t kMiB = 1 << 20, kGiB = 1 << 30;
constexpr ReadStream::Limits kLimits{
    .block_bytes = 4 * kMiB, .ahead_bytes = 32 * kMiB, .shared_bytes = 64 * kMiB};

class ReadStreamTest : public testing::Test {
 protected:
  // Reads in requests of at most 1 MiB. Returns the end of the last advised prefetch, or 0.
  uint64_t Read(uint64_t begin, uint64_t n) {
    uint64_t to = 0;
    for (uint64_t at = begin; at < begin + n; at += kMiB) {
      const Range read{at, std::min(begin + n, at + kMiB)};
      const auto advice = stream_.RecordRead(read, read_, AccessPattern::Kind::kUnknown, limits_);
      read_ += read.size();
      whole_ = advice.whole_objects;
      for (const Range& range : advice.fetch) {
        fetched_ += range.size();
        to = range.end;
      }
    }
    return to;
  }
  ReadStream::Limits limits_ = kLimits;
  ReadStream stream_;
  uint64_t read_ = 0, fetched_ = 0;
  bool whole_ = false;
};

TEST_F(ReadStreamTest, ReadFromStartSoonGetsFullWindow) {
  EXPECT_EQ(Read(0, 4 * kMiB), 4 * kMiB + kLimits.ahead_bytes);
}

TEST_F(ReadStreamTest, ScatteredMegabyteReadsPrefetchLittle) {
  std::mt19937 random(1);
  for (const uint64_t n : {2 * kMiB, 8 * kMiB, 16 * kMiB}) {
    for (int i = 0; i < 100; ++i) Read(random() % 100'000 * kMiB, n);
    EXPECT_LT(fetched_, read_ / 20) << n;
  }
}

TEST_F(ReadStreamTest, ScatteredRunsReadAheadOnceTheFileIsBeingLoaded) {
  limits_.loading_bytes = 16 * kMiB;
  for (uint64_t i = 1; i <= 50; ++i) EXPECT_EQ(Read(i * i * 10 * kMiB, kMiB), 0u);
  for (uint64_t i = 10; i < 14; ++i) Read(i * i * kGiB, 6 * kMiB);
  EXPECT_GT(Read(50 * kGiB, 4096), 50 * kGiB + 4 * kMiB);
}

TEST_F(ReadStreamTest, ReadAheadResumesAfterSeek) {
  Read(0, kGiB);
  EXPECT_EQ(Read(5 * kGiB, 48 * kMiB), 5 * kGiB + 48 * kMiB + kLimits.ahead_bytes);
}

TEST_F(ReadStreamTest, ConcurrentRunsShareReadAheadMemory) {
  for (uint64_t at = 0; at < 100 * kMiB; at += 4 * kMiB) {
    for (const uint64_t begin : {kGiB, 3 * kGiB, 4 * kGiB, 9 * kGiB}) {
      const uint64_t ahead = Read(begin + at, 4 * kMiB) - (begin + at + 4 * kMiB);
      if (at < 80 * kMiB) continue;
      EXPECT_GE(ahead, 2 * kLimits.block_bytes);
      EXPECT_LE(ahead, kLimits.shared_bytes / 4);
    }
  }
}

TEST_F(ReadStreamTest, ReadAheadStopsAtNextRun) {
  Read(20 * kMiB, 8 * kMiB);
  EXPECT_EQ(Read(0, 20 * kMiB), 20 * kMiB);
  EXPECT_GT(Read(20 * kMiB, kMiB), 20 * kMiB) << "read-ahead resumes if the run continues";
}

// The kernel splits a direct read this way if its buffer is unaligned.
TEST_F(ReadStreamTest, ReorderedTinyRequestStaysInItsRun) {
  Read(0, 2 * kMiB);
  Read(3 * kMiB - 16, 16);
  EXPECT_TRUE(whole_);
}

TEST_F(ReadStreamTest, AdviceIsRepeatedWhenNotFollowed) {
  const uint64_t to = Read(0, 8 * kMiB);
  EXPECT_EQ(Read(8 * kMiB, kMiB), 0u);
  stream_.RetryPrefetchFrom(20 * kMiB);
  EXPECT_EQ(Read(9 * kMiB, kMiB), to);
}

TEST_F(ReadStreamTest, RandomReadsDoNotDisturbARun) {
  const uint64_t to = Read(0, 8 * kMiB);
  for (uint64_t i = 1; i < 200; ++i) Read(i * i * kGiB, 4096);
  EXPECT_GT(Read(8 * kMiB, 4 * kMiB), to);
}

TEST(AccessPattern, DecidesWhatTheFirstReadsOfAFileFetch) {
  AccessPattern pattern;
  const auto last_of_ten_files = [&](uint64_t n) {
    std::vector<ReadStream::Advice> advice;
    for (int i = 0; i < 10; ++i) {
      ReadStream stream;
      advice.clear();
      for (const Range read : {Range{0, n / 2}, Range{n / 2, n}})
        advice.push_back(stream.RecordRead(read, 0, pattern.RecordRead(read, kLimits.block_bytes), kLimits));
    }
    return advice;
  };
  const auto head = last_of_ten_files(kMiB).back();
  EXPECT_TRUE(!head.whole_objects && head.fetch.empty());
  EXPECT_TRUE(last_of_ten_files(kLimits.block_bytes).front().whole_objects);
}

TEST_F(ReadStreamTest, SmallReadsAfterASeekSoonFetchTheirObject) {
  for (uint64_t i = 0; i < 10; ++i) Read(kGiB + i * 4096, 4096);
  EXPECT_TRUE(whole_);
}

}  // namespace
}  // namespace curvefs::data
