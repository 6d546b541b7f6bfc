// The checks before an S3 store is used: that it supports the required requests, and which file system it
// belongs to.
#include <random>

#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/json.h"
#include "common/base/log.h"
#include "common/base/printable.h"
#include "store/cloud/encoding.h"
#include "store/cloud/store.h"

namespace curvefs::store::cloud {
namespace {

using Json = nlohmann::ordered_json;

constexpr std::string_view kMarker = "curvefs.json";
// All clients that cannot delete probe with this one object, and write the same data to it.
constexpr std::string_view kSharedProbe = "probe";
constexpr int kMarkerVersion = 1;
constexpr int kMarkerAttempts = 10;
constexpr size_t kProbeBytes = 20'000;

Status ProbeError(const char* step, const Location& location, const Status& s) {
  return {s.code(),
          fmt::format("the data store {} cannot be used ({}): {}", location.ToString(), step, s.message())};
}
Status ProbeMismatch(const char* step, const Location& location, const std::string& what) {
  return ProbeError(step, location,
                    {Code::kIo, what + "; check for a faulty proxy or cache in front of the store"});
}

Result<Owner> ReadMarker(Client& client, const Location& location, std::string* version = nullptr) {
  ASSIGN_OR_RETURN(const std::string text, client.Get(location.Key(kMarker), version));
  return ParseMarker(text, location);
}

Status OtherOwner(const Location& location, const Owner& owner) {
  return {Code::kExists, fmt::format("{0} holds the data of another file system ('{1}', {2}). If you have "
                                     "lost its metadata, recover it with 'curvefs restore --from {0}'. For a "
                                     "new file system, choose another bucket or prefix with --data",
                                     location.ToString(), owner.name, owner.uuid)};
}

BufferList MarkerText(const Owner& owner) {
  Json j = {{"curvefs", kMarkerVersion}, {"uuid", owner.uuid}, {"name", owner.name}};
  if (owner.generation != 0) j["generation"] = owner.generation;
  if (!owner.directories.empty()) j["directories"] = owner.directories;
  if (owner.is_replica) j["replica"] = true;
  return {BufferSlice::CopyOf(j.dump(2, ' ', false, Json::error_handler_t::replace) + "\n")};
}

Status ProbeWrites(Client& client, const Location& location, const std::string& key) {
  std::mt19937_64 random(Xxh3(key));
  BufferList body{{Buffer::Make(kProbeBytes), 0, kProbeBytes}};
  for (size_t i = 0; i < kProbeBytes; ++i) body[0].buffer->data()[i] = static_cast<char>(random());
  const std::string_view sent = body[0].view();
  if (Status s = client.Put(key, body); !s.ok()) return ProbeError("writing", location, s);
  // The same request without the condition has just succeeded, so any rejection is that of the condition.
  const Status again = client.Put(key, body, /*if_absent=*/true);
  if (again.code() == Code::kUnavailable) return ProbeError("conditional writing", location, again);
  client.set_conditional_writes(again.code() == Code::kExists);
  if (!client.conditional_writes()) {
    LogInfo("the store does not support If-None-Match; a HEAD request precedes each upload",
            {{"store", location.ToString()}});
  }
  auto whole = client.Get(key);
  if (!whole) return ProbeError("reading", location, whole.error());
  if (*whole != sent)
    return ProbeMismatch("reading", location, "it returned different data than was written");

  std::string middle(5000, '\0'), tail(3000, '\0');
  std::array<RangeRead, 2> reads;
  reads[0] = {.key = key, .offset = 1000, .bytes = middle.size(), .into = {middle}};
  reads[1] = {.key = key, .from_end = true, .bytes = tail.size(), .into = {tail}};
  if (Status s = client.Read(reads); !s.ok()) return ProbeError("reading ranges", location, s);
  if (middle != sent.substr(1000, middle.size()) || tail != sent.substr(kProbeBytes - tail.size()) ||
      reads[1].total != kProbeBytes) {
    return ProbeMismatch("reading ranges", location, "it returned different data than was requested");
  }
  bool listed = false;
  // Some Azure endpoints reply with an empty listing if it has a starting point, which would hide the
  // backups.
  const std::string start = location.provider == Provider::kAzure ? key.substr(0, key.size() - 1) : "";
  Status s = client.List(start.empty() ? key : start, start, [&](const ListedObject& object) {
    listed |= object.key == key;
    return true;
  });
  if (!s.ok()) return ProbeError("listing", location, s);
  if (!listed) return ProbeMismatch("listing", location, "a new object is missing from the listing");
  return {};
}

}  // namespace

Result<Owner> ParseMarker(std::string_view text, const Location& location) {
  const Json j = ParseJson<Json>(text);
  auto field = [&j](const char* name) {
    return j.is_object() && j.contains(name) && j[name].is_string() ? j[name].get<std::string>()
                                                                    : std::string();
  };
  Owner owner{field("uuid"), field("name")};
  if (owner.uuid.empty() || (j.contains("curvefs") && !j["curvefs"].is_number_unsigned())) {
    return Fail(Code::kCorrupt,
                fmt::format("{}/{} is not a valid CurveFS marker; restore it, or choose another prefix",
                            location.ToString(), kMarker));
  }
  if (j.value("curvefs", uint64_t{0}) > kMarkerVersion)
    return Fail(Code::kUnsupportedVersion,
                fmt::format("{} was created by a newer version of CurveFS; upgrade", location.ToString()));
  if (j.contains("generation") && j["generation"].is_number_unsigned())
    owner.generation = j["generation"].get<uint64_t>();
  owner.is_replica = j.contains("replica") && j["replica"] == true;
  for (const Json& id : j.value("directories", Json::array())) {
    if (id.is_string()) owner.directories.push_back(id.get<std::string>());
  }
  return owner;
}

Status Probe(Client& client, const Location& location, bool read_only, bool* may_delete) {
  if (read_only) {
    Status s = client.List(location.Key("objects/"), "", [](const ListedObject&) { return false; });
    return s.ok() ? s : ProbeError("listing", location, s);
  }
  std::random_device device;
  std::string name;
  for (int i = 0; i < 4; ++i) name += std::to_string(device());
  if (may_delete != nullptr) {
    // A store checks the permission even if the object does not exist.
    const Status permitted = client.Delete(location.Key("objects/probe"));
    if (permitted.code() == Code::kUnavailable) return ProbeError("deleting", location, permitted);
    *may_delete = permitted.code() != Code::kAccessDenied;
    if (!*may_delete) return ProbeWrites(client, location, location.Key(kSharedProbe));
  }
  const std::string key = location.Key("probe-" + name);
  Status s = ProbeWrites(client, location, key);
  if (s.code() == Code::kUnavailable) return s;  // The deletion would only wait for another timeout.
  Status deleted = client.Delete(key);
  RETURN_IF_ERROR(s);
  if (!deleted.ok()) return ProbeError("deleting", location, deleted);
  auto after = client.Get(key);
  if (after) return ProbeMismatch("deleting", location, "a deleted object can still be read");
  return after.error().code() == Code::kNotFound ? Status() : ProbeError("deleting", location, after.error());
}

Status CheckClaim(Client& client, const Location& location, const std::string& uuid, Owner* found) {
  auto owner = ReadMarker(client, location);
  if (owner && owner->uuid != uuid) return OtherOwner(location, *owner);
  if (owner) {
    if (found != nullptr) *found = *std::move(owner);
    return {};
  }
  if (owner.error().code() != Code::kNotFound) return owner.error();
  return {Code::kNotFound,
          fmt::format("the marker {0}/{1} is missing, so the data was moved or deleted, or this is the wrong "
                      "store; check --s3-endpoint, or restore everything under {0}",
                      location.ToString(), kMarker)};
}

Status CheckNoOtherData(Client& client, const Location& location) {
  const std::string prefix = location.Key("");
  std::string other;
  const Status listed = client.List(prefix, "", [&](const ListedObject& object) {
    const std::string_view key =
        std::string_view(object.key).substr(std::min(prefix.size(), object.key.size()));
    // Consoles create an empty object for a directory, and an interrupted probe leaves its own.
    const bool is_probe = key.starts_with(kSharedProbe) && object.bytes == kProbeBytes;
    if (!is_probe && !(object.key.ends_with('/') && object.bytes == 0)) other = key;
    return other.empty();
  });
  if (!listed.ok()) return ProbeError("listing", location, listed);
  // Claim explains what is wrong with the location of a file system.
  const bool is_ours = other.starts_with("objects/") && ObjectName::Parse(other.substr(other.rfind('/') + 1));
  if (other.empty() || is_ours) return {};
  if (const Status marked = StatusOnly(client.Get(location.Key(kMarker))); marked.code() != Code::kNotFound)
    return marked.ok() ? marked : ProbeError("reading", location, marked);
  return {Code::kNotEmpty,
          fmt::format("{} already has other objects, such as '{}', so it cannot be a data store",
                      location.ToString(), ToPrintable(other))};
}

Status Claim(Client& client, const Location& location, const std::string& uuid, const std::string& name,
             Owner* found) {
  Status s = CheckClaim(client, location, uuid, found);
  if (s.code() != Code::kNotFound) return s;
  std::string object_there;
  RETURN_IF_ERROR(client.List(location.Key("objects/"), "", [&](const ListedObject& object) {
    object_there = object.key;
    return false;
  }));
  if (!object_there.empty()) {
    return {Code::kExists,
            fmt::format(
                "{0} already holds objects ({1}), but no {2} that identifies their file system. 'curvefs "
                "backup list {0}' shows whether it has backups. For a new file system, choose another prefix",
                location.ToString(), object_there, kMarker)};
  }
  s = client.PutIfAbsent(location.Key(kMarker), MarkerText({uuid, name}));
  // kExists means that another process was faster, or that the reply to an earlier attempt was lost.
  if (!s.ok() && s.code() != Code::kExists) return s;
  return CheckClaim(client, location, uuid, found);
}

Status Unclaim(Client& client, const Location& location, const std::string& uuid) {
  RETURN_IF_ERROR(CheckClaim(client, location, uuid));
  RETURN_IF_ERROR(client.Delete(location.Key(kSharedProbe)));
  return client.Delete(location.Key(kMarker));
}

Status WriteMarker(Client& client, const Location& location, const Owner& owner) {
  std::string refused_version;
  for (int attempt = 1;; ++attempt) {
    std::string version;
    ASSIGN_OR_RETURN(const Owner current, ReadMarker(client, location, &version));
    if (current.generation >= owner.generation) return {};
    // A store that has refused the current version does not implement the condition.
    if (version == refused_version) version.clear();
    const Status s = client.Put(location.Key(kMarker), MarkerText(owner), /*if_absent=*/false, version);
    if (s.ok() || s.code() == Code::kUnavailable || version.empty() || attempt == kMarkerAttempts) return s;
    refused_version = version;
  }
}

}  // namespace curvefs::store::cloud
