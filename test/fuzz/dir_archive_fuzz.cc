// Fuzzes the ArchiveExtractor, which receives a directory archive from a peer. It must never write outside
// the target directory. The first byte is the length of the file list, whose checksum is made valid. The
// second byte determines the size of the pieces in which the stream arrives.
#include <cstdint>
#include <string>

#include "common/base/bytes.h"
#include "common/base/crc32c.h"
#include "meta/kv/dir_archive.h"
#include "test/support/sim_disk.h"

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  using namespace curvefs;
  if (size < 2 || data[0] > size - 2) return 0;
  const std::string_view rest(reinterpret_cast<const char*>(data) + 2, size - 2);
  std::string stream(kv::kArchiveMagic);
  PutLe<uint32_t>(&stream, kv::kArchiveVersion);
  PutLe<uint32_t>(&stream, data[0]);
  stream += rest.substr(0, data[0]);
  PutLe<uint32_t>(&stream, Crc32c(stream));
  stream += rest.substr(data[0]);
  for (const std::string_view bytes : {std::string_view(stream), rest}) {
    test::SimDisk disk;
    CURVEFS_CHECK(disk.MakeDir("/to").ok());
    kv::ArchiveExtractor extractor(disk, "/to");
    Status s;
    const size_t piece = data[1] + size_t{1};
    for (size_t at = 0; s.ok() && at < bytes.size(); at += piece)
      s = extractor.Append(bytes.substr(at, piece));
    if (s.ok()) s = extractor.Finish();
    CURVEFS_CHECK(s.ok() || s.code() == Code::kCorrupt || s.code() == Code::kUnsupportedVersion);
    for (const auto& [path, content] : disk.Files())
      CURVEFS_CHECK(path.starts_with("/to/") && path.rfind('/') == 3);
  }
  return 0;
}
