#include "meta/kv/checkpoint.h"

#include <algorithm>
#include <cstring>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/limits.h"

namespace curvefs::kv {
namespace {

constexpr size_t kWindow = 1 << 20;  // Bytes per read or write.
constexpr uint64_t kWindowsPerSync = 4;
constexpr char kEndMark = '\xff';

class FileCheckpointWriter final : public CheckpointWriter {
 public:
  FileCheckpointWriter(Disk& disk, std::string path, std::unique_ptr<File> file, uint64_t pairs)
      : disk_(disk), path_(std::move(path)), file_(std::move(file)), left_(pairs) {
    buffer_.append(kCheckpointMagic);
    PutLe<uint32_t>(&buffer_, kCheckpointVersion);
    PutLe<uint64_t>(&buffer_, pairs);
  }

  ~FileCheckpointWriter() override {
    if (finished_) return;
    file_.reset();
    (void)disk_.Remove(path_ + ".tmp");
  }

  Status Start() { return file_->Truncate(0); }  // A crash may have left a temporary file.

  Status Add(std::string_view key, std::string_view value) override {
    CURVEFS_CHECK(left_ > 0);
    CURVEFS_CHECK(!key.empty() && key.size() <= kMaxKey && value.size() <= kMaxValue);
    --left_;
    PutLe<uint32_t>(&buffer_, static_cast<uint32_t>(key.size()));
    buffer_.append(key);
    PutLe<uint32_t>(&buffer_, static_cast<uint32_t>(value.size()));
    buffer_.append(value);
    if (buffer_.size() < kWindow) return {};
    RETURN_IF_ERROR(WriteOut());
    // Sync in small steps, because a concurrent commit has to wait for all earlier writes to the disk.
    return ++windows_ % kWindowsPerSync == 0 ? file_->Sync() : Status();
  }

  Status Finish() override {
    CURVEFS_CHECK(left_ == 0);
    buffer_.push_back(kEndMark);
    RETURN_IF_ERROR(WriteOut());
    uint64_t checksum = hash_.Digest();
    buffer_.assign(reinterpret_cast<const char*>(&checksum), sizeof checksum);
    RETURN_IF_ERROR(WriteOut());
    RETURN_IF_ERROR(file_->Sync());
    file_.reset();
    RETURN_IF_ERROR(disk_.Rename(path_ + ".tmp", path_));
    finished_ = true;
    return disk_.SyncDir(ParentDirectory(path_));
  }

 private:
  Status WriteOut() {
    hash_.Update(buffer_);
    RETURN_IF_ERROR(file_->Write(offset_, buffer_));
    offset_ += buffer_.size();
    buffer_.clear();
    return {};
  }

  Disk& disk_;
  const std::string path_;
  std::unique_ptr<File> file_;
  uint64_t left_;
  std::string buffer_;
  uint64_t offset_ = 0, windows_ = 0;
  Xxh3Stream hash_;
  bool finished_ = false;
};

// A buffered sequential reader that hashes the bytes it returns.
class HashingReader {
 public:
  HashingReader(File& file, uint64_t file_size) : file_(file), file_size_(file_size) {}

  // Returns the next n bytes, or fewer at the end of the file. The view is valid until the next call.
  Result<std::string_view> Consume(size_t n) {
    if (window_.size() - begin_ < n) {
      hash_.Update(std::string_view(window_).substr(hashed_, begin_ - hashed_));
      window_.erase(0, begin_);
      begin_ = hashed_ = 0;
      size_t have = window_.size();
      size_t want = std::max(n, kWindow) - have;
      if (want > file_size_ - read_) want = file_size_ - read_;
      window_.resize(have + want);
      ASSIGN_OR_RETURN(size_t got, file_.Read(read_, window_.data() + have, want));
      read_ += got;
      window_.resize(have + got);
    }
    n = std::min(n, window_.size() - begin_);
    std::string_view bytes(window_.data() + begin_, n);
    begin_ += n;
    return bytes;
  }

  uint64_t position() const { return read_ - (window_.size() - begin_); }
  uint64_t ConsumedHash() {
    hash_.Update(std::string_view(window_).substr(hashed_, begin_ - hashed_));
    hashed_ = begin_;
    return hash_.Digest();
  }

 private:
  File& file_;
  const uint64_t file_size_;
  std::string window_;
  size_t begin_ = 0;   // Offset in window_ of the first unconsumed byte.
  size_t hashed_ = 0;  // Bytes of window_ that have been hashed.
  uint64_t read_ = 0;  // The file offset of the end of window_.
  Xxh3Stream hash_;
};

using PairVisitor = std::function<void(std::string_view key, std::string_view value)>;

// Validates a checkpoint file in one pass, calling *visit for each pair unless `visit` is null.
class CheckpointParser {
 public:
  CheckpointParser(File& file, uint64_t file_size, const std::string& path, const PairVisitor* visit)
      : in_(file, file_size), path_(path), visit_(visit) {}

  Status Run() {
    ASSIGN_OR_RETURN(std::string_view magic, in_.Consume(kCheckpointMagic.size()));
    if (magic != kCheckpointMagic)
      return Corrupt(fmt::format("not a checkpoint file: it does not start with {}", kCheckpointMagic));
    ASSIGN_OR_RETURN(auto version, ReadNumber<uint32_t>());
    if (version > kCheckpointVersion) {
      return {
          Code::kUnsupportedVersion,
          fmt::format("{} has format version {}, but this program reads up to version {}; upgrade CurveFS",
                      path_, version, kCheckpointVersion)};
    }
    if (version == 0) return Corrupt("invalid format version 0");
    ASSIGN_OR_RETURN(auto pairs, ReadNumber<uint64_t>());
    for (uint64_t i = 0; i < pairs; ++i) RETURN_IF_ERROR(ReadPair());
    ASSIGN_OR_RETURN(auto mark, ReadNumber<char>());
    if (mark != kEndMark) return Corrupt(fmt::format("missing end marker after {} pairs", pairs));
    uint64_t expected = in_.ConsumedHash();
    ASSIGN_OR_RETURN(auto checksum, ReadNumber<uint64_t>());
    if (checksum != expected) return Corrupt("checksum mismatch");
    ASSIGN_OR_RETURN(auto rest, in_.Consume(1));
    if (!rest.empty()) return Corrupt("unexpected data after the checksum");
    return {};
  }

 private:
  Status Corrupt(const std::string& what) const {
    return {Code::kCorrupt,
            fmt::format("{} at byte {}: {}; restore the file from a backup or another replica", path_,
                        in_.position(), what)};
  }

  template <typename T>
  Result<T> ReadNumber() {
    ASSIGN_OR_RETURN(std::string_view bytes, in_.Consume(sizeof(T)));
    if (bytes.size() < sizeof(T)) return Fail(Corrupt("unexpected end of file"));
    return GetLe<T>(bytes.data());
  }

  Status ReadPair() {
    ASSIGN_OR_RETURN(auto key_length, ReadNumber<uint32_t>());
    if (key_length == 0 || key_length > kMaxKey)
      return Corrupt(fmt::format("invalid key length {}", key_length));
    // Read the key and the value length together. The key is copied, because the next read invalidates it.
    ASSIGN_OR_RETURN(std::string_view bytes, in_.Consume(key_length + 4));
    if (bytes.size() < key_length + 4) return Corrupt("unexpected end of file");
    std::string_view key = bytes.substr(0, key_length);
    auto value_length = GetLe<uint32_t>(bytes.data() + key_length);
    if (value_length > kMaxValue) return Corrupt(fmt::format("invalid value length {}", value_length));
    if (key <= std::string_view(key_)) return Corrupt("keys are out of order");
    key_.assign(key);
    ASSIGN_OR_RETURN(std::string_view value, in_.Consume(value_length));
    if (value.size() < value_length) return Corrupt("unexpected end of file");
    if (visit_ != nullptr) (*visit_)(key_, value);
    return {};
  }

  HashingReader in_;
  const std::string& path_;
  const PairVisitor* visit_;
  std::string key_;  // The most recently read key.
};

}  // namespace

Result<std::unique_ptr<CheckpointWriter>> CheckpointWriter::Create(Disk& disk, const std::string& path,
                                                                   uint64_t pairs) {
  ASSIGN_OR_RETURN(auto file, disk.Open(path + ".tmp", Disk::Mode::kCreate));
  auto writer = std::make_unique<FileCheckpointWriter>(disk, path, std::move(file), pairs);
  RETURN_IF_ERROR(writer->Start());
  return writer;
}

Status ReadCheckpoint(Disk& disk, const std::string& path, const PairVisitor& visit) {
  auto file = disk.Open(path, Disk::Mode::kRead);
  if (!file) return file.error();
  ASSIGN_OR_RETURN(uint64_t size, (*file)->Size());
  RETURN_IF_ERROR(CheckpointParser(**file, size, path, nullptr).Run());
  // The second pass reads the file again, so it validates again.
  return CheckpointParser(**file, size, path, &visit).Run();
}

}  // namespace curvefs::kv
