#include "meta/kv/dir_archive.h"

#include <algorithm>
#include <set>

#include "common/base/bytes.h"
#include "common/base/crc32c.h"
#include "common/base/format.h"

namespace curvefs::kv {
namespace {

constexpr size_t kFixedHeaderBytes = 16;  // Magic, version and list length.
constexpr size_t kMaxArchivedNameBytes = 255;

bool IsRocksDbAuxiliaryFile(std::string_view name) {
  return name.starts_with("LOG") || name == "LOCK" || name.starts_with("OPTIONS");
}

// Accepts only plain file names, which cannot escape the directory.
bool IsSafeFileName(std::string_view name) {
  return !name.empty() && name.size() <= kMaxArchivedNameBytes && name.front() != '.' &&
         std::ranges::all_of(name, [](unsigned char c) {
           return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '.' ||
                  c == '-' || c == '_';
         });
}

}  // namespace

Result<std::unique_ptr<ArchiveReader>> ArchiveReader::Open(Disk& disk, const std::string& dir) {
  std::unique_ptr<ArchiveReader> archive(new ArchiveReader(disk));
  ASSIGN_OR_RETURN(const auto names, disk.List(dir));
  std::string list;
  uint64_t at = 0;
  for (const std::string& name : names) {
    if (IsRocksDbAuxiliaryFile(name)) continue;
    if (!IsSafeFileName(name))
      return Fail(Code::kInvalid, fmt::format("cannot archive {}/{}: unsupported file name", dir, name));
    ASSIGN_OR_RETURN(const auto file, disk.Open(dir + "/" + name, Disk::Mode::kRead));
    ASSIGN_OR_RETURN(const uint64_t size, file->Size());
    PutLe<uint16_t>(&list, static_cast<uint16_t>(name.size()));
    list += name;
    PutLe<uint64_t>(&list, size);
    archive->files_.push_back({dir + "/" + name, at, size});
    at += size;
  }
  if (list.size() > kMaxArchiveListBytes)
    return Fail(Code::kInvalid, fmt::format("cannot archive {}: it has too many files", dir));
  std::string& header = archive->header_;
  header = kArchiveMagic;
  PutLe<uint32_t>(&header, kArchiveVersion);
  PutLe<uint32_t>(&header, static_cast<uint32_t>(list.size()));
  header += list;
  PutLe<uint32_t>(&header, Crc32c(header));
  for (ArchivedFile& file : archive->files_) file.begin += header.size();
  archive->size_ = header.size() + at;
  archive->opened_ = archive->files_.size();
  return archive;
}

Result<std::string> ArchiveReader::Read(uint64_t offset, size_t n) {
  std::string bytes;
  if (offset >= size_) return bytes;
  n = static_cast<size_t>(std::min<uint64_t>(n, size_ - offset));
  if (offset < header_.size()) bytes = header_.substr(offset, n);
  auto file = std::ranges::upper_bound(files_, offset + bytes.size(), {}, &ArchivedFile::begin);
  if (file != files_.begin()) --file;
  for (; bytes.size() < n; ++file) {
    const uint64_t from = offset + bytes.size() - file->begin;
    const size_t part =
        static_cast<size_t>(std::min<uint64_t>(n - bytes.size(), file->size - std::min(from, file->size)));
    if (part == 0) continue;
    const size_t number = static_cast<size_t>(file - files_.begin());
    if (opened_ != number) {
      ASSIGN_OR_RETURN(open_, disk_.Open(file->path, Disk::Mode::kRead));
      opened_ = number;
    }
    const size_t before = bytes.size();
    bytes.resize(before + part);
    ASSIGN_OR_RETURN(const size_t got, open_->Read(from, bytes.data() + before, part));
    if (got < part)
      return Fail(Code::kCorrupt, fmt::format("{} was truncated while it was being archived", file->path));
  }
  return bytes;
}

// Parses the header and sets parsed_. Returns ok without doing so if the header is still incomplete.
Status ArchiveExtractor::ParseHeader() {
  const size_t compared = std::min(header_.size(), kArchiveMagic.size());
  const auto damaged = [&](const char* what) {
    return Status(Code::kCorrupt,
                  fmt::format("the stream received for {} is not a valid directory archive: {}", dir_, what));
  };
  if (std::string_view(header_).substr(0, compared) != kArchiveMagic.substr(0, compared))
    return damaged("bad magic number");
  if (header_.size() < kFixedHeaderBytes) return {};
  const uint32_t version = GetLe<uint32_t>(header_.data() + 8), list = GetLe<uint32_t>(header_.data() + 12);
  if (version != kArchiveVersion) {
    return {Code::kUnsupportedVersion,
            fmt::format("the directory archive received for {} has format version {}, but this program reads "
                        "version {}; run the same CurveFS version on all metaservers",
                        dir_, version, kArchiveVersion)};
  }
  if (list > kMaxArchiveListBytes) return damaged("the file list is too long");
  const size_t end = kFixedHeaderBytes + list;
  if (header_.size() < end + 4) return {};
  if (Crc32c(std::string_view(header_).substr(0, end)) != GetLe<uint32_t>(header_.data() + end))
    return damaged("checksum mismatch in the file list");
  std::set<std::string> names;
  for (size_t at = kFixedHeaderBytes; at < end;) {
    if (end - at < 2) return damaged("the file list is malformed");
    const size_t length = GetLe<uint16_t>(header_.data() + at);
    if (end - at < 2 + length + 8) return damaged("the file list is malformed");
    std::string name = header_.substr(at + 2, length);
    const uint64_t size = GetLe<uint64_t>(header_.data() + at + 2 + length);
    at += 2 + length + 8;
    if (!IsSafeFileName(name) || !names.insert(name).second || size > INT64_MAX)
      return damaged("the file list has an invalid or duplicate entry");
    files_.push_back({std::move(name), size});
  }
  parsed_ = true;
  header_.erase(0, end + 4);
  return {};
}

// Advances to the next file that still needs data, creating any empty files on the way.
Status ArchiveExtractor::OpenNext() {
  while (current_ < files_.size()) {
    if (!file_) {
      ASSIGN_OR_RETURN(file_, disk_.Open(dir_ + "/" + files_[current_].name, Disk::Mode::kCreateNew));
      written_ = 0;
    }
    if (written_ < files_[current_].size) return {};
    file_.reset();
    ++current_;
  }
  return {};
}

Status ArchiveExtractor::Append(std::string_view bytes) {
  if (!parsed_) {
    header_.append(bytes);
    RETURN_IF_ERROR(ParseHeader());
    if (!parsed_) return {};
    RETURN_IF_ERROR(OpenNext());
    const std::string rest = std::move(header_);
    return rest.empty() ? Status() : Append(rest);
  }
  while (!bytes.empty()) {
    if (current_ == files_.size()) {
      return {Code::kCorrupt,
              fmt::format("the directory archive received for {} has data after its last file", dir_)};
    }
    const std::string_view part = bytes.substr(
        0, static_cast<size_t>(std::min<uint64_t>(bytes.size(), files_[current_].size - written_)));
    RETURN_IF_ERROR(file_->Write(written_, part));
    written_ += part.size();
    bytes.remove_prefix(part.size());
    if (written_ == files_[current_].size) RETURN_IF_ERROR(OpenNext());
  }
  return {};
}

Status ArchiveExtractor::Finish() {
  if (!parsed_ || current_ < files_.size())
    return {Code::kCorrupt, fmt::format("the directory archive received for {} is truncated", dir_)};
  for (const FileEntry& entry : files_) {
    ASSIGN_OR_RETURN(const auto file, disk_.Open(dir_ + "/" + entry.name, Disk::Mode::kReadWrite));
    RETURN_IF_ERROR(file->Sync());
  }
  return disk_.SyncDir(dir_);
}

}  // namespace curvefs::kv
