// Serializes the files of a directory as one byte stream, and restores a directory from such a stream. This
// is how a RocksDB checkpoint is sent to a lagging replica.
//
//   stream:     magic "CVFSPACK" | version (4) | list length (4) | list | CRC32C (4) | file data
//   list entry: name length (2) | name | file size (8)
//
// Field sizes are in bytes, and integers are little-endian. The CRC covers everything before it. The file
// data is concatenated in list order. It has no checksum here, because RocksDB files and network frames have
// their own.
#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/disk.h"
#include "common/base/status.h"

namespace curvefs::kv {

inline constexpr std::string_view kArchiveMagic = "CVFSPACK";
inline constexpr uint32_t kArchiveVersion = 1;
inline constexpr size_t kMaxArchiveListBytes = 16 << 20;  // The maximum size of the file list in bytes.

// Provides random access to the stream for a directory. The directory must have no subdirectories and must
// not change while the reader exists. RocksDB's LOG, LOCK and OPTIONS files are omitted. Not thread-safe.
class ArchiveReader {
 public:
  static Result<std::unique_ptr<ArchiveReader>> Open(Disk& disk, const std::string& dir);
  uint64_t size() const { return size_; }  // The length of the stream in bytes.
  // Reads n bytes at `offset`, or fewer at the end of the stream. Returns kCorrupt if a file has shrunk.
  Result<std::string> Read(uint64_t offset, size_t n);

 private:
  struct ArchivedFile {
    std::string path;
    uint64_t begin, size;  // The file's byte range in the stream.
  };
  ArchiveReader(Disk& disk) : disk_(disk) {}
  Disk& disk_;
  std::string header_;
  std::vector<ArchivedFile> files_;
  uint64_t size_ = 0;
  std::unique_ptr<File> open_;  // The open handle of files_[opened_].
  size_t opened_ = 0;
};

// Receives a stream in pieces of any size and writes its files to an existing directory. The input is
// untrusted: Append returns kCorrupt or kUnsupportedVersion if it is invalid, and must not be called again
// after an error. Not thread-safe.
class ArchiveExtractor {
 public:
  ArchiveExtractor(Disk& disk, std::string dir) : disk_(disk), dir_(std::move(dir)) {}
  Status Append(std::string_view bytes);
  Status Finish();  // Makes the files durable. Returns kCorrupt if the stream is incomplete.

 private:
  struct FileEntry {
    std::string name;
    uint64_t size;
  };
  Status ParseHeader();
  Status OpenNext();

  Disk& disk_;
  const std::string dir_;
  std::string header_;
  bool parsed_ = false;
  std::vector<FileEntry> files_;
  size_t current_ = 0;    // Index of the file being written.
  uint64_t written_ = 0;  // Bytes written to that file.
  std::unique_ptr<File> file_;
};

}  // namespace curvefs::kv
