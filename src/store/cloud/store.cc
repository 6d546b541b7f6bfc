#include "store/cloud/store.h"

#include <algorithm>
#include <array>
#include <cstring>

#include "common/base/crc32c.h"
#include "common/base/format.h"
#include "common/base/limits.h"
#include "store/object_format.h"
#include "store/object_lru.h"

namespace curvefs::store::cloud {
namespace {

constexpr uint64_t kObjectsPerDir = 4096;
constexpr std::string_view kObjects = "objects/";

// All directory names have the same length, so that they sort in the order of the object ids.
std::string DirOf(ObjectId id) {
  return fmt::format("{:013x}", id.value / kObjectsPerDir);
}

// Converts errors such as kAccessDenied to kIo. An application would otherwise take them to be about its own
// file.
Status ForApplication(Status s) {
  switch (s.code()) {
    case Code::kOk:
    case Code::kNotFound:
    case Code::kCorrupt:
    case Code::kNoSpace:
    case Code::kQuotaExceeded:
    case Code::kUnsupportedVersion:
      return s;
    default:
      return {Code::kIo, s.message()};
  }
}

Status Damaged(const ObjectName& name, const std::string& what) {
  return {Code::kCorrupt,
          fmt::format("object {}: {}; restore it from a backup or from an older version in the bucket, or "
                      "delete the affected files, which 'curvefs fsck --deep' lists",
                      name.ToString(), what)};
}

using Spans = std::vector<std::span<char>>;

// Like ChecksumTable::FindDamage, for the first `n` bytes of `pieces`.
uint64_t FindDamage(const ChecksumTable& table, uint64_t unit, const Spans& pieces, uint64_t n) {
  uint32_t crc = 0;
  size_t in_unit = 0;
  for (const auto& piece : pieces) {
    for (size_t at = 0; at < piece.size() && n > 0;) {
      const size_t step = std::min({piece.size() - at, kChecksumUnit - in_unit, static_cast<size_t>(n)});
      crc = Crc32c(crc, piece.data() + at, step);
      at += step;
      n -= step;
      in_unit += step;
      if (in_unit < kChecksumUnit && n > 0) continue;
      if (unit >= table.units.size() || crc != table.units[unit]) return unit * kChecksumUnit;
      ++unit;
      crc = 0;
      in_unit = 0;
    }
  }
  return ~uint64_t{0};
}

class S3Store final : public ObjectStore {
 public:
  S3Store(std::shared_ptr<Client> client, Location location)
      : client_(std::move(client)), location_(std::move(location)) {}

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override;
  Status Sync(std::span<const ObjectName> names) override;
  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override;
  Status Delete(const ObjectName& name) override { return DeleteMany(std::span(&name, 1)); }
  Status DeleteMany(std::span<const ObjectName> names) override;
  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override;
  Result<ObjectStat> Stat(const ObjectName& name) override;
  Result<Timestamp> WrittenAt(const ObjectName& name) override;
  Status ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) override;
  Result<DiskSpace> Space() override { return DiskSpace{kNominalSpace, kNominalSpace}; }

 private:
  // One read, extended to the boundaries of checksum units.
  struct Plan;
  using Table = std::shared_ptr<const ChecksumTable>;

  std::string Key(const ObjectName& name) const { return ObjectKey(location_, name); }
  Status ReadWith(const ObjectName& name, const Table& table, Plan& plan);
  Status ReadWithTail(const ObjectName& name, uint32_t digest, Plan& plan);
  Status ReadToEnd(const ObjectName& name, uint32_t digest, Plan& plan);
  Status Verify(const ObjectName& name, uint32_t digest, const ChecksumTable& table, const Plan& plan,
                uint64_t received);
  Result<Table> CacheTable(const ObjectName& name, uint64_t total, std::string_view tail);
  Result<Table> FetchTable(const ObjectName& name);
  Status Failed(const ObjectName& name, const Status& s) const;

  const std::shared_ptr<Client> client_;
  const Location location_;
  ObjectLru<ChecksumTable> tables_{kTableCacheBytes};
};

struct S3Store::Plan {
  uint64_t offset, n;       // The requested range.
  uint64_t begin, end;      // The units that cover it. `end` may be beyond the end of the object.
  std::vector<char> slack;  // Receives the bytes before and after the requested range.
  Spans into;               // The destination of [begin, end): slack, the caller's buffer, slack.

  Plan(uint64_t o, char* out, size_t bytes)
      : offset(o),
        n(bytes),
        begin(o / kChecksumUnit * kChecksumUnit),
        end(UnitsOf(o + bytes) * kChecksumUnit),
        slack(end - begin - bytes) {
    const size_t head = offset - begin;
    if (head > 0) into.emplace_back(slack.data(), head);
    into.emplace_back(out, bytes);
    if (slack.size() > head) into.emplace_back(slack.data() + head, slack.size() - head);
  }
};

Status S3Store::Failed(const ObjectName& name, const Status& s) const {
  if (s.code() == Code::kNotFound)
    return {Code::kNotFound, fmt::format("object {} does not exist: {}", name.ToString(), s.message())};
  if (s.code() == Code::kInvalid) return Damaged(name, fmt::format("it is truncated ({})", s.message()));
  return ForApplication(WithObjectName(name, s));
}

Result<uint32_t> S3Store::Put(const ObjectName& name, const BufferList& data) {
  const size_t size = curvefs::TotalSize(data);
  if (size > kMaxObjectData) return Fail(ObjectTooLarge(name));
  const Trailer trailer = MakeTrailer(data);
  BufferList body = data;
  body.push_back(BufferSlice::CopyOf(trailer.bytes));
  tables_.Erase(name);
  const Status s = client_->PutIfAbsent(Key(name), body);
  if (!s.ok() && s.code() != Code::kExists)
    return Fail(ForApplication(
        {s.code(), fmt::format("failed to store object {}: {}", name.ToString(), s.message())}));
  ASSIGN_OR_RETURN(const ChecksumTable table, ParseTrailer(size + trailer.bytes.size(), trailer.bytes));
  if (s.code() == Code::kExists) {
    // It is ours if the reply to an earlier attempt was lost, or if a crash interrupted a write-back upload.
    const auto existing = FetchTable(name);
    if (!existing && existing.error().code() != Code::kCorrupt)
      return Fail(Code::kIo, existing.error().message());
    if (!existing || (*existing)->data_bytes != size || (*existing)->units != table.units)
      return Fail(NameConflict(name));
  }
  tables_.Insert(name, std::make_shared<ChecksumTable>(table), table.memory_bytes());
  return trailer.digest;
}

// Put is durable, so this only checks existence. An object with a cached checksum table is known to exist.
Status S3Store::Sync(std::span<const ObjectName> names) {
  for (const auto& name : names) {
    if (tables_.Find(name) != nullptr) continue;
    auto size = client_->Head(Key(name));
    if (!size) {
      return {Code::kIo,
              fmt::format("failed to sync object {}: {}", name.ToString(), size.error().message())};
    }
  }
  return {};
}

Status S3Store::Verify(const ObjectName& name, uint32_t digest, const ChecksumTable& table, const Plan& plan,
                       uint64_t received) {
  if (table.digest != digest) {
    tables_.Erase(name);
    return Damaged(name, "its digest does not match the metadata");
  }
  if (plan.offset + plan.n > table.data_bytes) {
    return Damaged(name, fmt::format("a read up to offset {} exceeds its size of {}", plan.offset + plan.n,
                                     table.data_bytes));
  }
  const uint64_t wanted = std::min(plan.end, table.data_bytes) - plan.begin;
  const uint64_t at = received < wanted ? plan.begin + received
                                        : FindDamage(table, plan.begin / kChecksumUnit, plan.into, wanted);
  if (at == ~uint64_t{0}) return {};
  tables_.Erase(name);  // A repaired object is then picked up without a restart.
  return Damaged(name,
                 fmt::format("{} at offset {}", received < wanted ? "truncated" : "wrong checksum", at));
}

Result<S3Store::Table> S3Store::CacheTable(const ObjectName& name, uint64_t total, std::string_view tail) {
  auto parsed = ParseTrailer(total, tail);
  if (!parsed) {
    if (parsed.error().code() == Code::kCorrupt) return Fail(Damaged(name, parsed.error().message()));
    return Fail(WithObjectName(name, parsed.error()));
  }
  auto table = std::make_shared<const ChecksumTable>(*std::move(parsed));
  tables_.Insert(name, table, table->memory_bytes());
  return table;
}

Result<S3Store::Table> S3Store::FetchTable(const ObjectName& name) {
  std::array<char, kMaxTrailerBytes> tail;
  RangeRead read{.key = Key(name), .from_end = true, .bytes = tail.size(), .into = {tail}};
  if (Status s = client_->Read(std::span(&read, 1)); !s.ok()) return Fail(Failed(name, s));
  return CacheTable(name, read.total, std::string_view(tail.data(), read.received));
}

// Reads only the data, because the checksum table is known.
Status S3Store::ReadWith(const ObjectName& name, const Table& table, Plan& plan) {
  RangeRead read{.key = Key(name),
                 .offset = plan.begin,
                 .bytes = std::min(plan.end, table->data_bytes) - plan.begin,
                 .into = plan.into};
  if (Status s = client_->Read(std::span(&read, 1)); !s.ok()) return Failed(name, s);
  return Verify(name, table->digest, *table, plan, read.received);
}

// Reads the data and the checksum table with two concurrent requests.
Status S3Store::ReadWithTail(const ObjectName& name, uint32_t digest, Plan& plan) {
  std::array<char, kMaxTrailerBytes> tail;
  std::array<RangeRead, 2> reads;
  reads[0] = {.key = Key(name), .offset = plan.begin, .bytes = plan.end - plan.begin, .into = plan.into};
  reads[1] = {.key = Key(name), .from_end = true, .bytes = tail.size(), .into = {tail}};
  (void)client_->Read(reads);  // Each read has its own status.
  if (!reads[1].status.ok()) return Failed(name, reads[1].status);
  ASSIGN_OR_RETURN(const Table table,
                   CacheTable(name, reads[1].total, std::string_view(tail.data(), reads[1].received)));
  if (!reads[0].status.ok()) return Failed(name, reads[0].status);
  return Verify(name, digest, *table, plan, reads[0].received);
}

// Guesses that the read ends at the end of the data, and fetches the checksum table in the same request. If
// the guess is wrong, the data is still usable, and a second request fetches the table.
Status S3Store::ReadToEnd(const ObjectName& name, uint32_t digest, Plan& plan) {
  const uint64_t size = plan.offset + plan.n;  // The guessed size of the data.
  const uint64_t rest = plan.end - size;       // The rest of the last unit, in case the data is longer.
  std::string tail(std::max(TrailerBytes(size), rest), '\0');
  RangeRead read{.key = Key(name), .offset = plan.begin, .bytes = size - plan.begin + tail.size()};
  read.into = plan.into;
  if (rest > 0) read.into.pop_back();  // `tail` receives either the table or the rest of the unit.
  read.into.emplace_back(tail);
  if (Status s = client_->Read(std::span(&read, 1)); !s.ok()) return Failed(name, s);
  if (read.total == size + TrailerBytes(size) && read.received == read.total - plan.begin) {
    ASSIGN_OR_RETURN(const Table table,
                     CacheTable(name, read.total, std::string_view(tail).substr(0, TrailerBytes(size))));
    return Verify(name, digest, *table, plan, size - plan.begin);
  }
  if (rest > 0) std::memcpy(plan.into.back().data(), tail.data(), rest);
  ASSIGN_OR_RETURN(const Table table, FetchTable(name));
  return Verify(name, digest, *table, plan, read.received);
}

Status S3Store::Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) {
  if (offset > kMaxObjectData || n > kMaxObjectData - offset) {
    return Damaged(name, fmt::format("a read up to offset {} exceeds the maximum object size", offset + n));
  }
  Table table = tables_.Find(name);
  if (table != nullptr && table->digest != digest) {
    tables_.Erase(name);  // Another process may have replaced the object.
    table = nullptr;
  }
  if (n == 0) {
    if (table == nullptr) {
      ASSIGN_OR_RETURN(table, FetchTable(name));
    }
    if (table->digest == digest && offset <= table->data_bytes) return {};
    return Damaged(name, "its digest or size does not match the metadata");
  }
  Plan plan(offset, out, n);
  if (table != nullptr) {
    if (offset + n > table->data_bytes) return Verify(name, digest, *table, plan, 0);
    return ReadWith(name, table, plan);
  }
  const bool perhaps_to_end = offset == 0 || (offset + n) % kChecksumUnit != 0 || offset + n >= kBlockSize;
  return perhaps_to_end && !name.hint.packed ? ReadToEnd(name, digest, plan)
                                             : ReadWithTail(name, digest, plan);
}

Status S3Store::DeleteMany(std::span<const ObjectName> names) {
  std::vector<std::string> keys;
  keys.reserve(names.size());
  for (const auto& name : names) {
    keys.push_back(Key(name));
    tables_.Erase(name);
  }
  return ForApplication(client_->DeleteMany(keys));
}

Result<ObjectStat> S3Store::Stat(const ObjectName& name) {
  Table table = tables_.Find(name);
  if (table == nullptr) {
    ASSIGN_OR_RETURN(table, FetchTable(name));
  }
  return ObjectStat{table->data_bytes, table->digest};
}

// Uses one request, even if the size is unknown.
Result<std::shared_ptr<Buffer>> S3Store::ReadWhole(const ObjectName& name, uint32_t digest) {
  if (Table table = tables_.Find(name); table != nullptr && table->digest == digest) {
    auto data = Buffer::Make(table->data_bytes);
    RETURN_IF_ERROR(Read(name, digest, 0, data->data(), data->size()));
    return data;
  }
  auto all = Buffer::Make(kMaxObjectFile);
  RangeRead read{.key = Key(name), .bytes = all->size(), .into = {{all->data(), all->size()}}};
  if (Status s = client_->Read(std::span(&read, 1)); !s.ok()) return Fail(Failed(name, s));
  const std::string_view got(all->data(), read.received);
  ASSIGN_OR_RETURN(const Table table, CacheTable(name, read.total, got));
  auto data = Buffer::Make(table->data_bytes);
  std::memcpy(data->data(), all->data(), data->size());
  Plan whole(0, data->data(), data->size());
  RETURN_IF_ERROR(Verify(name, digest, *table, whole, table->data_bytes));
  return data;
}

Result<Timestamp> S3Store::WrittenAt(const ObjectName& name) {
  const std::string key = Key(name);
  Result<Timestamp> found = Fail(Code::kNotFound);
  RETURN_IF_ERROR(ForApplication(client_->List(key, "", [&](const ListedObject& object) {
    if (object.key != key) return true;
    found = object.modified.ns != 0 ? Result<Timestamp>(object.modified) : ObjectStore::WrittenAt(name);
    return false;
  })));
  return found;
}

Status S3Store::ListDetails(ObjectId from, const ObjectVisitor& visit, uint64_t* foreign) {
  const std::string all = location_.Key(kObjects);
  uint64_t unknown = 0;
  bool keep_going = true;
  std::string dir;                   // The directory whose objects are in `batch`.
  std::vector<ObjectDetails> batch;  // Sorted before they are visited, because S3 orders the keys as text.
  auto flush = [&] {
    std::ranges::sort(batch, {}, &ObjectDetails::name);
    for (size_t i = 0; i < batch.size() && keep_going; ++i) keep_going = visit(batch[i]);
    batch.clear();
  };
  const std::string after = from.value < kObjectsPerDir ? "" : all + DirOf(from) + "/";
  Status s = client_->List(all, after, [&](const ListedObject& object) {
    const std::string_view rest =
        std::string_view(object.key).substr(std::min(all.size(), object.key.size()));
    const size_t slash = rest.find('/');
    auto name = ObjectName::Parse(slash == rest.npos ? rest : rest.substr(slash + 1));
    if (slash == rest.npos || !name || DirOf(name->object_id) != rest.substr(0, slash)) {
      ++unknown;
      return true;
    }
    if (dir != rest.substr(0, slash)) {
      flush();
      dir = rest.substr(0, slash);
    }
    if (name->object_id >= from) batch.push_back({*name, DataBytesOf(object.bytes), object.modified});
    return keep_going;
  });
  RETURN_IF_ERROR(ForApplication(std::move(s)));
  if (keep_going) flush();
  if (foreign != nullptr) *foreign = unknown;
  return {};
}

}  // namespace

std::string ObjectKey(const Location& location, const ObjectName& name) {
  return location.Key(std::string(kObjects) + DirOf(name.object_id) + "/" + name.ToString());
}

std::unique_ptr<ObjectStore> MakeS3Store(std::shared_ptr<Client> client, Location location) {
  return std::make_unique<S3Store>(std::move(client), std::move(location));
}

}  // namespace curvefs::store::cloud
