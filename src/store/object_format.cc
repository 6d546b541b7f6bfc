#include "store/object_format.h"

#include <algorithm>

#include "common/base/bytes.h"
#include "common/base/crc32c.h"
#include "common/base/format.h"

namespace curvefs::store {
namespace {

// The digest covers the length as well as the table, so that it changes if the object is truncated or
// extended.
uint32_t DigestOf(std::string_view table, uint64_t data_bytes) {
  uint32_t crc = Crc32c(table);
  return Crc32c(crc, reinterpret_cast<const char*>(&data_bytes), sizeof data_bytes);
}

std::string_view UnitBytes(const ChecksumTable& table) {
  return {reinterpret_cast<const char*>(table.units.data()), table.units.size() * sizeof(uint32_t)};
}

// The input for the checksums of zero slices.
constexpr char kZeroUnit[kChecksumUnit] = {};

}  // namespace

std::optional<uint64_t> DataBytesOf(uint64_t file_bytes) {
  if (file_bytes < kFooterBytes || file_bytes > kMaxObjectFile) return std::nullopt;
  const uint64_t units =
      UnitsOf((file_bytes - kFooterBytes) * kChecksumUnit / (kChecksumUnit + sizeof(uint32_t)));
  for (uint64_t n : {units, units + 1}) {
    const uint64_t table = n * sizeof(uint32_t) + kFooterBytes;
    if (file_bytes >= table && UnitsOf(file_bytes - table) == n) return file_bytes - table;
  }
  return std::nullopt;
}

ChecksumTable ComputeChecksums(const BufferList& data) {
  ChecksumTable table{.data_bytes = TotalSize(data)};
  table.units.reserve(UnitsOf(table.data_bytes));
  uint32_t crc = 0;
  size_t in_unit = 0;
  for (const auto& slice : data) {
    for (size_t at = 0; at < slice.size;) {
      const size_t n = std::min(slice.size - at, kChecksumUnit - in_unit);
      crc = Crc32c(crc, slice.is_zero() ? kZeroUnit : slice.data() + at, n);
      at += n;
      in_unit += n;
      if (in_unit == kChecksumUnit) {
        table.units.push_back(crc);
        crc = 0;
        in_unit = 0;
      }
    }
  }
  if (in_unit > 0) table.units.push_back(crc);
  table.digest = DigestOf(UnitBytes(table), table.data_bytes);
  return table;
}

std::string ChecksumTable::Encode() const {
  std::string bytes(UnitBytes(*this));
  bytes += kObjectMagic;
  PutLe<uint32_t>(&bytes, kObjectVersion);
  PutLe<uint32_t>(&bytes, static_cast<uint32_t>(kChecksumUnit));
  PutLe<uint64_t>(&bytes, data_bytes);
  PutLe<uint32_t>(&bytes, Crc32c(bytes));
  return bytes;
}

Trailer MakeTrailer(const BufferList& data) {
  const ChecksumTable table = ComputeChecksums(data);
  return {table.Encode(), table.digest};
}

uint64_t ChecksumTable::FindDamage(uint64_t first, const char* bytes, size_t n) const {
  for (uint64_t unit = first; n > 0; ++unit) {
    const size_t len = std::min(n, kChecksumUnit);
    if (unit >= units.size() || Crc32c(0, bytes, len) != units[unit]) return unit * kChecksumUnit;
    bytes += len;
    n -= len;
  }
  return ~uint64_t{0};
}

Result<ChecksumTable> ParseTrailer(uint64_t file_bytes, std::string_view tail) {
  if (file_bytes < kFooterBytes || tail.size() < kFooterBytes || tail.size() > file_bytes) {
    return Fail(Code::kCorrupt, fmt::format("the file is truncated to {} bytes", file_bytes));
  }
  ByteReader footer(tail.substr(tail.size() - kFooterBytes));
  const auto magic = footer.Bytes(kObjectMagic.size());
  const auto version = footer.Le<uint32_t>();
  const auto unit = footer.Le<uint32_t>();
  const auto data_bytes = footer.Le<uint64_t>();
  const auto crc = footer.Le<uint32_t>();
  if (magic != kObjectMagic)
    return Fail(Code::kCorrupt, "the footer is missing, so the file is truncated or is not a CurveFS object");
  if (version > kObjectVersion) {
    return Fail(Code::kUnsupportedVersion,
                fmt::format("it has format version {}, but this program supports up to {}; upgrade CurveFS",
                            version, kObjectVersion));
  }
  if (unit != kChecksumUnit || data_bytes > kMaxObjectData ||
      file_bytes != data_bytes + TrailerBytes(data_bytes)) {
    return Fail(Code::kCorrupt, fmt::format("its footer does not match its size of {} bytes", file_bytes));
  }
  const uint64_t trailer_bytes = TrailerBytes(data_bytes);
  if (tail.size() < trailer_bytes) return Fail(Code::kCorrupt, "its checksum table is truncated");
  const auto trailer = tail.substr(tail.size() - trailer_bytes);
  if (Crc32c(trailer.substr(0, trailer.size() - sizeof crc)) != crc) {
    return Fail(Code::kCorrupt, "its checksum table is damaged");
  }
  ChecksumTable table;
  table.data_bytes = data_bytes;
  table.units.resize(UnitsOf(data_bytes));
  const auto raw = trailer.substr(0, table.units.size() * sizeof(uint32_t));
  std::copy(raw.begin(), raw.end(), reinterpret_cast<char*>(table.units.data()));
  table.digest = DigestOf(raw, data_bytes);
  return table;
}

}  // namespace curvefs::store
