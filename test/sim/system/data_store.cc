#include "test/sim/system/data_store.h"

#include <absl/strings/str_split.h>

#include <algorithm>
#include <cinttypes>
#include <ctime>

#include "common/base/blocking.h"
#include "common/base/cancellation.h"
#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/printable.h"
#include "store/cloud/transport.h"
#include "store/volume/block_device.h"
#include "test/sim/os/internal.h"

namespace curvefs::sim {
namespace {

using namespace std::chrono_literals;
using store::cloud::Exchange;

bool StoreIsReachable() {
  const os::Machine &client = os::CurrentProcess().machine, &store = DataStore::Get().machine;
  return client.Reaches(store) && store.Reaches(client);
}

Duration StoreDelay() {
  return os::Between(DataStore::Get().latency / 8, DataStore::Get().latency);
}

class Bucket {
 public:
  // Sets the status, the headers and the text of the reply.
  void Serve(Exchange& e, const std::string& body) {
    const std::pair<std::string, std::string> url = absl::StrSplit(UriDecode(e.url), '?');
    const std::string key = url.first.substr(std::min(url.first.find("/bucket") + 8, url.first.size()));
    e.status = 200;
    if (e.method == "POST") return DeleteMany(e, body);
    Query query = absl::StrSplit(url.second, absl::ByAnyChar("&="));
    if (key.empty()) return query.contains("versions") ? ListVersions(e, query) : List(e, query);
    const Object* object = query.contains("versionId") ? &versions_[key].at(query["versionId"])
                           : objects_.contains(key)    ? &objects_[key]
                                                       : nullptr;
    const std::string expected = RequestHeader(e, "if-match");
    if (!expected.empty() && object == nullptr) return Refuse(e, 404, "NoSuchKey");
    if (!expected.empty() && expected != '"' + object->etag + '"')
      return Refuse(e, 412, "PreconditionFailed");
    if (e.method == "DELETE") return Delete(key);
    if (e.method == "PUT") return Put(e, key, body);
    if (object != nullptr) e.reply_headers = {{"etag", object->etag}, {kStampHeader, object->stamp}};
    object != nullptr ? Get(e, object->bytes) : Refuse(e, 404, "NoSuchKey");
    if (e.method == "HEAD") e.text.clear();
  }

  void Set(const std::string& key, const std::optional<std::string>& bytes, const std::string& stamp = "") {
    if (!bytes) return Delete(key);
    os::Trace("S3 stores " + key);
    const Object& object = objects_[key] = {*bytes, std::to_string(Xxh3(*bytes)), stamp,
                                            (os::kWallClockAtStart + os::Now()) / 1s};
    if (key.starts_with(kVersionedPrefix)) versions_[key][object.etag] = object;
  }

  std::optional<std::string> Find(const std::string& key) const {
    return objects_.contains(key) ? std::optional(objects_.at(key).bytes) : std::nullopt;
  }

  std::vector<std::string> Keys(const std::string& prefix) const {
    std::vector<std::string> keys;
    for (auto at = objects_.lower_bound(prefix); at != objects_.end() && at->first.starts_with(prefix); ++at)
      keys.push_back(at->first);
    return keys;
  }

  static void Refuse(Exchange& e, int status, std::string_view code) {
    e.status = status;
    e.text = fmt::format("<Error><Code>{}</Code></Error>", code);
  }

 private:
  static constexpr char kStampHeader[] = "x-amz-meta-curvefs";
  using Query = std::map<std::string, std::string>;
  struct Object {
    std::string bytes, etag, stamp;
    time_t written = 0;
  };

  static std::string RequestHeader(const Exchange& e, std::string_view name) {
    for (const std::string& header : e.headers) {
      if (strncasecmp(header.c_str(), name.data(), name.size()) == 0) return header.substr(name.size() + 2);
    }
    return {};
  }

  void Put(Exchange& e, const std::string& key, const std::string& body) {
    DataStore::Get().has_been_full |= DataStore::Get().full;
    if (DataStore::Get().full) return Refuse(e, 403, "QuotaExceeded");
    if (objects_.contains(key) && RequestHeader(e, "if-none-match") == "*")
      return Refuse(e, 412, "PreconditionFailed");
    if (DataStore::Get().drops_objects && os::Chance(0.2)) return;
    Set(key, body, RequestHeader(e, kStampHeader));
    e.reply_headers = {{"etag", objects_[key].etag}};
  }

  static void Get(Exchange& e, const std::string& bytes) {
    const std::string range = RequestHeader(e, "range");
    const int64_t size = std::ssize(bytes);
    int64_t first = 0, last = size - 1;
    if (std::sscanf(range.c_str(), "bytes=%" SCNd64 "-%" SCNd64, &first, &last) > 0) {
      if (first >= size) return Refuse(e, 416, "InvalidRange");
      if (first < 0) first = std::max<int64_t>(size + first, 0);
      last = std::min(last, size - 1);
      e.status = 206;
      e.reply_headers.emplace_back("content-range", fmt::format("bytes {}-{}/{}", first, last, size));
    }
    e.text = bytes.substr(static_cast<size_t>(first), static_cast<size_t>(last + 1 - first));
    e.reply_headers.emplace_back("content-length", std::to_string(e.text.size()));
  }

  void Delete(const std::string& key) {
    if (objects_.erase(key) > 0) os::Trace("S3 deletes " + key);
  }

  void DeleteMany(Exchange& e, const std::string& xml) {
    for (const auto part : absl::StrSplit(xml, "<Key>")) Delete(std::string(part.substr(0, part.find('<'))));
    e.text = "<DeleteResult/>";
  }

  void ListVersions(Exchange& e, Query& query) {
    constexpr int kPageVersions = 5;
    const std::string& key = query["prefix"];
    auto next = versions_[key].upper_bound(query["version-id-marker"]);
    for (int n = 0; n < kPageVersions && next != versions_[key].end(); ++n, ++next)
      e.text += fmt::format("<Version><Key>{0}</Key><ETag>{1}</ETag><VersionId>{1}</VersionId></Version>",
                            key, next->first);
    if (next != versions_[key].end())
      e.text += fmt::format(
          "<IsTruncated>true</IsTruncated><NextKeyMarker>{}</NextKeyMarker>"
          "<NextVersionIdMarker>{}</NextVersionIdMarker>",
          key, std::prev(next)->first);
    e.text = "<ListVersionsResult>" + e.text + "</ListVersionsResult>";
  }

  void List(Exchange& e, Query& query) {
    constexpr int kPageKeys = 50;
    std::string last = std::max(query["start-after"], query["continuation-token"]), contents;
    auto next = last < query["prefix"] ? objects_.lower_bound(query["prefix"]) : objects_.upper_bound(last);
    const auto more = [&] { return next != objects_.end() && next->first.starts_with(query["prefix"]); };
    for (int keys = 0; keys < kPageKeys && more(); ++keys, ++next) {
      char time[32];
      std::strftime(time, sizeof time, "%FT%T.000Z", std::gmtime(&next->second.written));
      last = next->first;
      contents += fmt::format(
          "<Contents><Key>{}</Key><Size>{}</Size><LastModified>{}</LastModified>"
          "<ETag>{}</ETag></Contents>",
          last, next->second.bytes.size(), time, next->second.etag);
    }
    if (more()) contents += "<NextContinuationToken>" + last + "</NextContinuationToken>";
    e.text =
        fmt::format("<ListBucketResult><IsTruncated>{}</IsTruncated>{}</ListBucketResult>", more(), contents);
  }

  std::map<std::string, Object> objects_;
  std::map<std::string, std::map<std::string, Object>> versions_;  // By key and ETag.
};
Bucket bucket;

// Returns kTimedOut at once if there will be no reply.
Exchange::Outcome SendToBucket(Exchange& e) {
  const os::IgnoreRaces ignore;
  enum class Fault { kNone, kError, kStall, kLate, kLostReply, kTruncatedReply };
  using enum Fault;
  const Fault fault = os::Chance(DataStore::Get().failure_rate)
                          ? os::OneOf({kError, kError, kStall, kLate, kLostReply, kTruncatedReply})
                          : kNone;
  if (fault == kStall || !StoreIsReachable()) return Exchange::Outcome::kTimedOut;
  std::string body(e.body != nullptr ? TotalSize(*e.body) : 0, '\0');
  if (e.body != nullptr) CopyOut(*e.body, body.data());
  if (fault == kLate) {
    os::After(os::Between(1ms, 2s), [late = e, body]() mutable { bucket.Serve(late, body); });
    return Exchange::Outcome::kBroken;
  }
  fault == kError ? Bucket::Refuse(e, 503, "SlowDown") : bucket.Serve(e, body);
  if (fault == kLostReply) return Exchange::Outcome::kBroken;
  if (fault == kTruncatedReply) e.text.resize(os::Below(e.text.size()));
  const bool into_buffers = e.status < 300 && !e.into.empty();
  if (into_buffers) {
    for (const std::span<char> piece : e.into)
      e.received += e.text.copy(piece.data(), piece.size(), e.received);
  }
  if (fault == kTruncatedReply) return Exchange::Outcome::kBroken;
  if (!into_buffers) return Exchange::Outcome::kReplied;
  return e.received == std::exchange(e.text, {}).size() ? Exchange::Outcome::kReplied
                                                        : Exchange::Outcome::kTooLong;
}

class SimulatedDevice final : public store::BlockDevice {
 public:
  Result<uint64_t> Size() override { return uint64_t{1} << 30; }

  Status Read(VolumeExtent range, char* out) override {
    return ForEachBlock(range, SteadyTime::max(), [&](uint64_t at) {
      const auto block = blocks_.find(range.offset + at);
      block == blocks_.end() ? std::fill_n(out + at, kVolumeBlockBytes, 0)
                             : std::copy_n(block->second.data(), kVolumeBlockBytes, out + at);
    });
  }
  Status Write(VolumeExtent range, const char* data, SteadyTime start_by) override {
    if (DataStore::Get().full) return Code::kNoSpace;
    return ForEachBlock(range, start_by, [&](uint64_t at) {
      blocks_[range.offset + at].assign(data + at, kVolumeBlockBytes);
    });
  }
  Status Discard(VolumeExtent range, SteadyTime start_by) override {
    return ForEachBlock(range, start_by, [&](uint64_t at) { blocks_.erase(range.offset + at); });
  }

 private:
  static Status ForEachBlock(VolumeExtent range, SteadyTime start_by,
                             const std::function<void(uint64_t)>& apply) {
    const os::IgnoreRaces ignore;
    os::Sleep(StoreDelay());
    if (Clock::System().Steady() > start_by) return store::WriteLeaseExpired();
    if (!StoreIsReachable()) return {Code::kUnavailable, "the volume is unreachable"};
    const bool fails = os::Chance(DataStore::Get().failure_rate);
    for (uint64_t at = 0; at < range.length; at += kVolumeBlockBytes) {
      if (!fails || os::Chance(0.5)) apply(at);
    }
    os::Sleep(StoreDelay());
    return fails ? Status(os::OneOf({Code::kIo, Code::kTimedOut}), "injected failure of the volume")
                 : Status();
  }

  static inline std::map<uint64_t, std::string> blocks_;  // By offset.
};

}  // namespace

DataStore& DataStore::Get() {
  static DataStore store;
  return store;
}

void SetObject(const std::string& key, const std::optional<std::string>& bytes) {
  const os::IgnoreRaces ignore;
  bucket.Set(key, bytes);
}

std::optional<std::string> FindObject(const std::string& key) {
  const os::IgnoreRaces ignore;
  return bucket.Find(key);
}

std::vector<std::string> ListObjects(const std::string& prefix) {
  const os::IgnoreRaces ignore;
  return bucket.Keys(prefix);
}

SIM_REPLACE_SYMBOL(
    "_ZN7curvefs5store15OpenBlockDeviceERKNSt7__cxx1112basic_stringIcSt11char_traitsIcESaIcEEEb",
    Result<std::unique_ptr<store::BlockDevice>>, open_device, const std::string&, bool) {
  return std::make_unique<SimulatedDevice>();
}

}  // namespace curvefs::sim

namespace curvefs::store::cloud {

class Transport::Driver {
 public:
  TransportOptions options;
  std::map<Lane, SteadyTime> fails_fast_until{};
  bool gave_up = false;
};

Transport::Transport(TransportOptions options) : driver_(std::make_unique<Driver>(std::move(options))) {}
Transport::~Transport() = default;

void Transport::Run(std::span<Exchange* const> exchanges) {
  AboutToBlock();
  const sim::os::Time begin = sim::os::Now();
  sim::os::Sleep(sim::StoreDelay());
  for (Exchange* e : exchanges) {
    e->reply_headers.clear();
    e->text.clear();
    e->received = 0;
    e->outcome = driver_->gave_up ? Exchange::Outcome::kTimedOut : sim::SendToBucket(*e);
  }
  sim::os::Sleep(sim::StoreDelay());
  for (Exchange* e : exchanges) {
    while (e->outcome == Exchange::Outcome::kTimedOut && !driver_->gave_up && !IsCancelled() &&
           sim::os::Now() - begin <
               (FailsFast(e->lane) ? kFailFastTimeout : std::min(e->timeout, driver_->options.stall_timeout)))
      sim::os::Sleep(kCancellationInterval);
    e->took = sim::os::Now() - begin;
    if (e->outcome != Exchange::Outcome::kReplied)
      std::tie(e->status, e->error) = std::pair(0, "injected failure");
  }
}

void Transport::FailFastUntil(Lane lane, SteadyTime until) {
  const sim::os::IgnoreRaces ignore;
  driver_->fails_fast_until[lane] = until;
}

bool Transport::FailsFast(Lane lane) const {
  const sim::os::IgnoreRaces ignore;
  return Clock::System().Steady() < driver_->fails_fast_until[lane];
}

void Transport::GiveUp() {
  const sim::os::IgnoreRaces ignore;
  driver_->gave_up = true;
}

TransportStats Transport::stats() const {
  return {};
}

Duration Transport::latency() const {
  return sim::DataStore::Get().latency;
}

std::string Exchange::Header(std::string_view name) const {
  const auto found = std::ranges::find(reply_headers, name,
                                       [](const auto& header) { return std::string_view(header.first); });
  return found == reply_headers.end() ? "" : found->second;
}

}  // namespace curvefs::store::cloud
