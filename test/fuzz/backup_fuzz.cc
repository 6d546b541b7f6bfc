// Fuzzes backups and dumps, through to the import.
#include <zstd.h>

#include <algorithm>
#include <sstream>

#include "common/base/bytes.h"
#include "common/base/format.h"
#include "test/fuzz/fuzzer.h"
#include "test/support/memory_object_store.h"
#include "test/support/sim_disk.h"
#include "tools/backup/dump.h"
#include "tools/fsck/fsck.h"

namespace curvefs::tools {
namespace {

// If the import succeeds, the result must open, give a readable dump, and not crash fsck.
void CheckImport(Original original) {
  original.description.engine = metaserver::MetaEngine::kMemory;  // RocksDB would use the real disk.
  if (original.description.url.data.starts_with("dir:")) original.description.url = {};  // So would this.
  test::SimDisk disk;
  if (!ImportStandalone(disk, "/fs", original).ok()) return;
  fuzz::NoteAccepted();
  const auto stored = fs::ParseDescription(disk.ReadWholeFile("/fs/curvefs.toml").value(), "").value();
  CURVEFS_CHECK(original.image.chunk_size() == 0 || stored.chunk_size == original.image.chunk_size());
  std::stringstream dump;
  CURVEFS_CHECK(Dump(disk, "/fs", dump).ok());
  CURVEFS_CHECK(OpenDump(dump).value().records([](auto, auto) { return Status(); }).ok());
  (void)Fsck(disk, "/fs", {}, store::MakeMemoryObjectStore().get());
}

std::string CompressPart(std::string_view part, proto::BackupManifest* manifest) {
  for (ByteReader in(part); in.ok() && in.remaining() > 0; manifest->set_records(manifest->records() + 1)) {
    const size_t key_size = in.Le<uint16_t>();
    in.Bytes(key_size + in.Le<uint32_t>());
  }
  std::string bytes(ZSTD_compressBound(part.size()), '\0');
  bytes.resize(ZSTD_compress(bytes.data(), bytes.size(), part.data(), part.size(), /*level=*/1));
  return bytes;
}

// Restores a backup. The first piece is the manifest, which gets the digests of the others, the parts. If it
// has no record count, the records are counted and the parts compressed first.
void FuzzBackup(std::string_view input) {
  proto::BackupManifest manifest;
  proto::FsImage image;
  if (!manifest.ParseFromString(fuzz::TakePiece(&input))) return;
  (void)image.ParseFromString(manifest.image());
  test::SimDisk disk;
  CURVEFS_CHECK(disk.MakeDir("/store").ok() && disk.MakeDir("/store/objects").ok());
  OpenBackupOptions options{.store = {.data = "dir:/store"},
                            .allow_missing_objects = true,
                            .progress = [](uint64_t) { return Status(); }};
  const auto store = fs::OpenStoreOfUnknownFs(disk, options.store).value();
  const auto put = [&](uint32_t index, std::string_view bytes) {
    const store::ObjectName name{.object_id = ObjectId(store::kFirstBackupObjectId + 1),
                                 .block = index,
                                 .fs = FsId(image.object_fs_id())};
    const uint32_t digest = store->Put(name, {BufferSlice::CopyOf(bytes)}).value_or(0);
    (void)store->Sync({&name, 1});
    return digest;
  };
  const bool compress = manifest.records() == 0;
  for (uint32_t index = 1; !input.empty(); ++index) {
    const std::string part = fuzz::TakePiece(&input);
    manifest.add_part_digest(put(index, compress ? CompressPart(part, &manifest) : part));
  }
  put(0, manifest.SerializeAsString());
  CURVEFS_CHECK(!fs::AuthenticateBackup(manifest, {.recovery = "a recovery key"}).ok());
  const auto before = disk.Files();
  if (const auto backup = OpenBackup(disk, options))
    CheckImport({.image = backup->verified.reader->image(),
                 .backup = backup->verified.reader.get(),
                 .settings = backup->settings});
  CURVEFS_CHECK(disk.Files() == before);
}
const fuzz::Target kFuzzBackup("backup", 0, FuzzBackup);

// Loads a dump. A correct end line is appended first.
void FuzzDump(std::string_view input) {
  std::istringstream in(
      fmt::format(R"({}{{"kind":"end","pairs":{}}})", input, std::ranges::count(input, '\n') - 1));
  if (const auto original = OpenDump(in)) CheckImport(*original);
}
const fuzz::Target kFuzzDump("backup", 1, FuzzDump);

}  // namespace
}  // namespace curvefs::tools
