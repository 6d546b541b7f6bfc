#include "common/base/timed_disk.h"

#include <algorithm>
#include <atomic>
#include <utility>

#include "common/base/buffer.h"

namespace curvefs {

// An abandoned call must not touch the caller's memory, so it owns the data that it writes.
class TimedDisk::TimedFile final : public File {
  template <typename Call>
  auto Run(Call call) {
    return HideTimeout(calls_->Run([file = file_, call = std::move(call)] { return call(*file); }));
  }

 public:
  static constexpr uint64_t kUnknownSize = ~uint64_t{0};

  // The first call of Size returns `size`, if that is known.
  TimedFile(std::shared_ptr<TimedCalls> calls, std::unique_ptr<File> file, uint64_t size = kUnknownSize)
      : calls_(std::move(calls)), file_(std::move(file)), size_at_open_(size) {}
  ~TimedFile() override { calls_->Release(std::move(file_)); }

  Result<size_t> Read(uint64_t offset, char* out, size_t n) override {
    return file_->ReadFromPageCache(offset, out, n) ? n : ReadWith(&File::Read, offset, out, n);
  }
  Result<size_t> ReadDirect(uint64_t offset, char* out, size_t n) override {
    if (reinterpret_cast<uintptr_t>(out) % kDirectUnit != 0) return Read(offset, out, n);
    return ReadWith(&File::ReadDirect, offset, out, n);
  }

  Status Write(uint64_t offset, std::span<const iovec> pieces) override {
    return Run([offset, bytes = Gather(pieces)](File& file) {
      return file.Write(offset, std::string_view(bytes->data(), bytes->size()));
    });
  }
  Status WriteOwned(uint64_t offset, iovec piece, std::shared_ptr<const void> owner) override {
    return Run([=](File& file) { return file.WriteOwned(offset, piece, owner); });
  }
  Status Sync() override {
    return Run([](File& file) { return file.Sync(); });
  }
  Status SyncFileSystem() override {
    return Run([](File& file) { return file.SyncFileSystem(); });
  }
  Status Allocate(uint64_t size) override {
    return Run([size](File& file) { return file.Allocate(size); });
  }
  Status Truncate(uint64_t size) override {
    return Run([size](File& file) { return file.Truncate(size); });
  }
  Result<uint64_t> Size() override {
    if (const uint64_t size = size_at_open_.exchange(kUnknownSize); size != kUnknownSize) return size;
    return Run([](File& file) { return file.Size(); });
  }

 private:
  static std::shared_ptr<Buffer> Gather(std::span<const iovec> pieces) {
    size_t size = 0;
    for (const iovec& piece : pieces) size += piece.iov_len;
    auto bytes = Buffer::Make(size);
    char* out = bytes->data();
    for (const iovec& piece : pieces)
      out = std::copy_n(static_cast<char*>(piece.iov_base), piece.iov_len, out);
    return bytes;
  }

  Result<size_t> ReadWith(decltype(&File::Read) read, uint64_t offset, char* out, size_t n) {
    return HideTimeout(calls_->RunRead(
        out, n, [file = file_, read, offset, n](char* to) { return (*file.*read)(offset, to, n); }));
  }

  const std::shared_ptr<TimedCalls> calls_;
  std::shared_ptr<File> file_;
  std::atomic<uint64_t> size_at_open_;
};

// Readers ask for the size next, so the same call fetches it.
Result<std::unique_ptr<File>> TimedDisk::Open(const std::string& path, Mode mode) {
  using Opened = std::pair<std::unique_ptr<File>, uint64_t>;
  const bool reads = mode == Mode::kRead;
  const auto open = [path, mode, reads, check = check_](Disk& disk) -> Result<Opened> {
    if (reads && check != nullptr) RETURN_IF_ERROR((*check)(disk, path));
    ASSIGN_OR_RETURN(auto file, disk.Open(path, mode));
    const uint64_t size = reads ? file->Size().value_or(TimedFile::kUnknownSize) : TimedFile::kUnknownSize;
    return Opened(std::move(file), size);
  };
  ASSIGN_OR_RETURN(Opened opened, Run(open, reads));
  return std::make_unique<TimedFile>(calls_, std::move(opened.first), opened.second);
}

Status TimedDisk::MakeDir(const std::string& path) {
  return Run([path](Disk& disk) { return disk.MakeDir(path); });
}

Status TimedDisk::Remove(const std::string& path) {
  return Run([path](Disk& disk) { return disk.Remove(path); });
}

Status TimedDisk::RemoveDir(const std::string& path) {
  return Run([path](Disk& disk) { return disk.RemoveDir(path); });
}

Status TimedDisk::SyncDir(const std::string& path) {
  return Run([path](Disk& disk) { return disk.SyncDir(path); });
}

Status TimedDisk::Rename(const std::string& from, const std::string& to) {
  return Run([from, to](Disk& disk) { return disk.Rename(from, to); });
}

Status TimedDisk::Link(const std::string& from, const std::string& to) {
  return Run([from, to](Disk& disk) { return disk.Link(from, to); });
}

Result<std::vector<std::string>> TimedDisk::List(const std::string& path) {
  return Run([path](Disk& disk) { return disk.List(path); });
}

Result<bool> TimedDisk::Exists(const std::string& path) {
  return Run([path](Disk& disk) { return disk.Exists(path); });
}

Result<DiskSpace> TimedDisk::Space(const std::string& path) {
  return Run([path](Disk& disk) { return disk.Space(path); });
}

Result<Timestamp> TimedDisk::ModifiedAt(const std::string& path) {
  return Run([path](Disk& disk) { return disk.ModifiedAt(path); });
}

Result<std::unique_ptr<File>> TimedDisk::Lock(const std::string& path) {
  ASSIGN_OR_RETURN(auto file, Run([path](Disk& disk) { return disk.Lock(path); }));
  return std::make_unique<TimedFile>(calls_, std::move(file));
}

Result<std::unique_ptr<File>> TimedDisk::LockShared(const std::string& path) {
  ASSIGN_OR_RETURN(auto file, Run([path](Disk& disk) { return disk.LockShared(path); }));
  return std::make_unique<TimedFile>(calls_, std::move(file));
}

}  // namespace curvefs
