// Fuzzes the contents of a block volume.

#include "common/base/bytes.h"
#include "common/base/crc32c.h"
#include "meta/model/records.h"
#include "store/volume/volume_store.h"
#include "test/fuzz/fuzzer.h"
#include "test/support/memory_device.h"

namespace curvefs::store {
namespace {

void WriteBlocks(Volume& volume, VolumeExtent range, std::string bytes) {
  bytes.resize(range.length);
  const auto aligned = Buffer::Make(range.length);
  bytes.copy(aligned->data(), range.length);
  CURVEFS_CHECK(volume.device().Write(range, aligned->data(), SteadyTime::max()).ok());
}

// The two pieces are the slots of the superblock. One that starts with "{" gets a valid header first. An
// accepted superblock must survive a round trip, and a damaged or foreign one must prevent a claim.
void FuzzVolumeHeader(std::string_view input) {
  constexpr uint64_t kSlotBytes = 16 << 10;
  test::MemoryDisk disk(kMinVolumeBytes);
  Volume volume(disk.Open(), "volume", "id");
  for (const uint64_t offset : {uint64_t{0}, kSlotBytes}) {
    const std::string piece = fuzz::TakePiece(&input);
    std::string header("CFSVOL1\0", 8);
    for (const uint32_t field : {1u, static_cast<uint32_t>(piece.size()), Crc32c(piece)})
      PutLe(&header, field);
    WriteBlocks(volume, {offset, kSlotBytes}, piece.starts_with('{') ? header + piece : piece);
  }
  const auto read = volume.ReadSuperblock();
  if (!read) {
    CURVEFS_CHECK(read.error().code() == Code::kNotFound ||
                  volume.Claim("name").code() == read.error().code());
    return;
  }
  fuzz::NoteAccepted();
  CURVEFS_CHECK(read->uuid == "id");
  const Status written = volume.WriteSuperblock(*read);
  CURVEFS_CHECK(written.ok() || written.code() == Code::kTooBig);
  const VolumeSuperblock again = volume.ReadSuperblock().value();
  CURVEFS_CHECK(again.name == read->name && again.generation == read->generation &&
                again.directories == read->directories);
}
const fuzz::Target kFuzzVolumeHeader("volume", 0, FuzzVolumeHeader);

// The pieces are a record with the location of an object, and the data that follows the header of the volume.
// The data gets a valid trailer. Reading the object must fail or return that data.
void FuzzVolumeObject(std::string_view input) {
  const auto record = meta::DecodeFreeObject(ObjectId(1), fuzz::TakePiece(&input));
  if (!record) return;
  test::MemoryDisk disk(UINT64_MAX);
  const auto volume = std::make_shared<Volume>(disk.Open(), "volume", "id");
  const Trailer trailer = MakeTrailer({BufferSlice::CopyOf(input)});
  const std::string stored = std::string(input) + trailer.bytes;
  WriteBlocks(*volume, {kVolumeHeaderBytes, RoundUpToVolumeBlocks(stored.size())}, stored);
  const ObjectName name{.object_id = ObjectId(1), .location = record->location};
  std::string half(input.size() / 2, '\0');
  if (VolumeStore(volume).Read(name, trailer.digest, half.size(), half.data(), half.size()).ok())
    CURVEFS_CHECK(half == input.substr(half.size(), half.size()));
  const auto whole = VolumeStore(volume).ReadWhole(name, trailer.digest);
  if (!whole) return;
  fuzz::NoteAccepted();
  CURVEFS_CHECK(std::string_view((*whole)->data(), (*whole)->size()) == input);
}
const fuzz::Target kFuzzVolumeObject("volume", 1, FuzzVolumeObject);

}  // namespace
}  // namespace curvefs::store
