#include "store/volume/volume.h"

#include <blkid/blkid.h>
#include <sys/mman.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "common/base/blocking.h"
#include "common/base/buffer.h"
#include "common/base/bytes.h"
#include "common/base/cancellation.h"
#include "common/base/clock.h"
#include "common/base/crc32c.h"
#include "common/base/format.h"
#include "common/base/json.h"
#include "common/base/log.h"
#include "common/base/shared_library.h"
#include "common/base/wording.h"

namespace curvefs::store {
namespace {

constexpr std::string_view kVolumeMagic{"CFSVOL1\0", 8};
constexpr uint32_t kVolumeVersion = 1;
// The superblock is written to two slots in turn, so one of them survives a torn write.
constexpr uint64_t kSlotBytes = 16 << 10;
constexpr uint64_t kSlotCount = 2;
// Signatures of file systems, partition tables and RAID sets are this close to either end of a device.
constexpr uint64_t kSignatureBytes = 8 << 20;
static_assert(kSlotCount * kSlotBytes <= kVolumeHeaderBytes && 2 * kSignatureBytes <= kMinVolumeBytes);

// The slot holds the magic, the version, the length of the JSON text, its CRC-32C and the text.
std::string EncodeSuperblock(const VolumeSuperblock& superblock) {
  const nlohmann::json json{{"uuid", superblock.uuid},
                            {"name", superblock.name},
                            {"generation", superblock.generation},
                            {"directories", superblock.directories}};
  const std::string text = json.dump(-1, ' ', false, nlohmann::json::error_handler_t::replace);
  std::string slot(kVolumeMagic);
  PutLe<uint32_t>(&slot, kVolumeVersion);
  PutLe<uint32_t>(&slot, static_cast<uint32_t>(text.size()));
  PutLe<uint32_t>(&slot, Crc32c(text));
  return slot + text;
}

Result<VolumeSuperblock> DecodeSuperblock(std::string_view slot) {
  ByteReader reader(slot);
  if (reader.Bytes(kVolumeMagic.size()) != kVolumeMagic) return Fail(Code::kNotFound);
  if (reader.Le<uint32_t>() > kVolumeVersion) return Fail(Code::kUnsupportedVersion);
  const auto length = reader.Le<uint32_t>();
  const auto crc = reader.Le<uint32_t>();
  const std::string_view text = reader.Bytes(length);
  if (!reader.ok() || Crc32c(text) != crc) return Fail(Code::kCorrupt);
  nlohmann::json json = ParseJson(text);
  if (!json.is_object() || !json["uuid"].is_string() || !json["name"].is_string() ||
      !json["generation"].is_number_unsigned())
    return Fail(Code::kCorrupt);
  VolumeSuperblock superblock{json["uuid"].get<std::string>(), json["name"].get<std::string>(),
                              json["generation"].get<uint64_t>()};
  for (const nlohmann::json& id : json["directories"]) {
    if (id.is_string()) superblock.directories.push_back(id.get<std::string>());
  }
  return superblock;
}

struct LibBlkid : SharedLibrary {
  LibBlkid() : SharedLibrary("libblkid.so.1") {}
  CURVEFS_IMPORT(blkid_do_probe);
  CURVEFS_IMPORT(blkid_free_probe);
  CURVEFS_IMPORT(blkid_new_probe);
  CURVEFS_IMPORT(blkid_probe_enable_partitions);
  CURVEFS_IMPORT(blkid_probe_enable_superblocks);
  CURVEFS_IMPORT(blkid_probe_lookup_value);
  CURVEFS_IMPORT(blkid_probe_set_device);
  CURVEFS_IMPORT(blkid_probe_set_superblocks_flags);
};

// Returns the type of the first signature that libblkid finds, such as "ext4" or "gpt", or an empty string.
Result<std::string> FindSignature(int fd) {
  const LibBlkid& lib = LoadOnce<LibBlkid>();
  RETURN_IF_ERROR(lib.status());
  const std::unique_ptr<blkid_struct_probe, void (*)(blkid_probe)> probe(lib.blkid_new_probe(),
                                                                         lib.blkid_free_probe);
  if (probe == nullptr || lib.blkid_probe_set_device(probe.get(), fd, 0, 0) != 0) return Fail(Code::kIo);
  lib.blkid_probe_enable_superblocks(probe.get(), 1);
  lib.blkid_probe_set_superblocks_flags(probe.get(), BLKID_SUBLKS_TYPE | BLKID_SUBLKS_BADCSUM);
  lib.blkid_probe_enable_partitions(probe.get(), 1);
  const int result = lib.blkid_do_probe(probe.get());
  if (result < 0) return Fail(Code::kIo);
  if (result > 0) return "";
  for (const char* key : {"TYPE", "PTTYPE"}) {
    const char* type = nullptr;
    if (lib.blkid_probe_lookup_value(probe.get(), key, &type, nullptr) == 0) return type;
  }
  return "unknown";
}

bool IsTransient(Code code) {
  return code == Code::kIo || code == Code::kUnavailable || code == Code::kTimedOut;
}

}  // namespace

Status CheckVolumeSize(const std::string& url, uint64_t size) {
  if (size >= kMinVolumeBytes && size <= kMaxVolumeBytes) return {};
  return {Code::kInvalid, fmt::format("{} is too {}: it has {} bytes, but a volume needs 64 MiB to 1 PiB",
                                      url, size < kMinVolumeBytes ? "small" : "large", size)};
}

Status Volume::Retry(const std::function<Status()>& attempt) {
  return RetryLoop(attempt, /*verify=*/true);
}

Status Volume::RetryLoop(const std::function<Status()>& attempt, bool verify) {
  constexpr Duration kFirstPause = std::chrono::milliseconds(2), kMaxPause = std::chrono::milliseconds(250);
  Status s = attempt();
  if (!IsTransient(s.code())) return s;
  AboutToBlock();
  const SteadyTime began = Clock::System().Steady();
  SteadyTime last_unreachable = began;
  bool reconnected = false;
  for (Duration pause = kFirstPause; IsTransient(s.code()); pause = std::min(2 * pause, kMaxPause)) {
    const SteadyTime now = Clock::System().Steady();
    if (s.code() != Code::kIo) last_unreachable = now;
    reconnected |= s.code() != Code::kIo;
    if (IsCancelled()) return CancelledError();
    if (gave_up_ || now - began >= timeouts_.unreachable || now - last_unreachable >= timeouts_.failing) {
      LogWarning("a request to the volume failed after retries", {{"volume", url_}, {"error", s.message()}});
      return {Code::kIo, s.message()};
    }
    SleepFor(pause);
    ++retries_;
    if (verify && reconnected) {
      if (const auto superblock = ReadSuperblockOnce(); !superblock) {
        s = superblock.error();
        if (!IsTransient(s.code())) return {Code::kIo, s.message()};
        continue;
      }
      reconnected = false;
    }
    s = attempt();
  }
  return s;
}

Result<VolumeSuperblock> Volume::ReadSuperblockOnce() {
  const auto slots = Buffer::Make(kSlotCount * kSlotBytes);
  RETURN_IF_ERROR(device_->Read({0, slots->size()}, slots->data()));
  Result<VolumeSuperblock> found = Fail(Code::kNotFound);
  for (uint64_t i = 0; i < kSlotCount && !found; ++i) {
    auto slot = DecodeSuperblock({slots->data() + i * kSlotBytes, kSlotBytes});
    if (slot || slot.error().code() != Code::kNotFound) found = std::move(slot);
  }
  if (found && found->uuid == uuid_) return found;
  if (found) {
    return Fail(
        Code::kExists,
        fmt::format("{} belongs to another CurveFS file system ({}, {}); check that it is the right device",
                    url_, found->name, found->uuid));
  }
  const Code code = found.error().code();
  if (code == Code::kNotFound)
    return Fail(code, url_ + " has no CurveFS superblock; check that it is the right device");
  if (code == Code::kCorrupt)
    return Fail(code,
                "both copies of the CurveFS superblock of " + url_ + " are damaged; restore its first MiB");
  return Fail(code, url_ + " was formatted by a newer version of CurveFS; upgrade curvefs");
}

Result<VolumeSuperblock> Volume::ReadSuperblock() {
  Result<VolumeSuperblock> superblock;
  RETURN_IF_ERROR(RetryLoop(
      [&] {
        superblock = ReadSuperblockOnce();
        return StatusOnly(superblock);
      },
      /*verify=*/false));
  return superblock;
}

Status Volume::WriteSlots(const std::string& content) {
  if (content.size() > kSlotBytes) return {Code::kTooBig, "the superblock of " + url_ + " is too large"};
  const auto slot = Buffer::Make(kSlotBytes);
  std::memset(slot->data(), 0, kSlotBytes);
  std::memcpy(slot->data(), content.data(), content.size());
  for (uint64_t i = 0; i < kSlotCount; ++i)
    RETURN_IF_ERROR(device_->Write({i * kSlotBytes, kSlotBytes}, slot->data(), SteadyTime::max()));
  return {};
}

Status Volume::WriteSuperblock(const VolumeSuperblock& superblock) {
  return Retry([&] { return WriteSlots(EncodeSuperblock(superblock)); });
}

// libblkid needs a file descriptor, which an NBD export does not have. It therefore probes a sparse copy of
// both ends of the device.
Status Volume::CheckNoSignature(uint64_t size) {
  const int copy = ::memfd_create("volume-probe", MFD_CLOEXEC);
  if (copy < 0) return FromErrno(errno, "probe " + url_);
  const auto probe = [&]() -> Result<std::string> {
    if (::ftruncate(copy, static_cast<off_t>(size)) != 0) return Fail(FromErrno(errno, "probe " + url_));
    const auto bytes = Buffer::Make(kSignatureBytes);
    for (const uint64_t offset : {uint64_t{0}, size - size % kVolumeBlockBytes - kSignatureBytes}) {
      RETURN_IF_ERROR(RetryLoop([&] { return device_->Read({offset, kSignatureBytes}, bytes->data()); },
                                /*verify=*/false));
      if (::pwrite(copy, bytes->data(), kSignatureBytes, static_cast<off_t>(offset)) < 0)
        return Fail(FromErrno(errno, "probe " + url_));
    }
    auto type = FindSignature(copy);
    if (!type)
      return Fail(Code::kIo, fmt::format("failed to check {} for an existing file system: {}", url_,
                                         ErrorText(type.error())));
    return type;
  };
  const Result<std::string> type = probe();
  ::close(copy);
  if (!type) return type.error();
  if (type->empty()) return {};
  return {Code::kExists, fmt::format("{} already holds data of type {}; choose another device. If that data "
                                     "is no longer needed, erase its signature with 'wipefs --all'",
                                     url_, *type)};
}

Status Volume::Claim(const std::string& name) {
  ASSIGN_OR_RETURN(const uint64_t size, device_->Size());
  RETURN_IF_ERROR(CheckVolumeSize(url_, size));
  const auto existing = ReadSuperblock();
  if (existing) return {};
  if (existing.error().code() == Code::kExists) {
    return {Code::kExists,
            existing.error().message() +
                ". If that file system is no longer needed, erase the first MiB of the device"};
  }
  if (existing.error().code() != Code::kNotFound) return existing.error();
  RETURN_IF_ERROR(CheckNoSignature(size));
  RETURN_IF_ERROR(device_->CheckUnused());
  RETURN_IF_ERROR(RetryLoop([&] { return WriteSlots(EncodeSuperblock({.uuid = uuid_, .name = name})); },
                            /*verify=*/false));
  // A device has no compare-and-swap. The loser of a race notices here, or else at its first mount.
  const auto claimed = ReadSuperblock();
  return StatusOnly(claimed);
}

Status Volume::Unclaim() {
  if (const auto superblock = ReadSuperblock(); !superblock) return superblock.error();
  ASSIGN_OR_RETURN(const uint64_t size, device_->Size());
  const VolumeExtent data{kVolumeHeaderBytes, size - size % kVolumeBlockBytes - kVolumeHeaderBytes};
  RETURN_IF_ERROR(Retry([&] { return device_->Discard(data, SteadyTime::max()); }));
  return RetryLoop([&] { return WriteSlots(""); }, /*verify=*/false);
}

}  // namespace curvefs::store
