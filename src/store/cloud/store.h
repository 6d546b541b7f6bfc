// An ObjectStore in an S3 bucket. See docs/reference/formats.md.
//
//   PREFIX/curvefs.json        the marker: the file system's identity, and the copy that owns the store
//   PREFIX/objects/DIR/NAME    an object file; DIR is the object id / 4096, in 13 hex digits
//
// Put is durable when it returns, so Sync only checks that the objects exist. A read fetches the checksum
// units that it needs, and the object's checksum table unless that is cached. Reading a whole object takes
// one request.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "common/base/status.h"
#include "store/cloud/client.h"
#include "store/cloud/location.h"
#include "store/object_store.h"

namespace curvefs::store::cloud {

// The capacity that Space reports, 1 PiB, because S3 has no limit.
inline constexpr uint64_t kNominalSpace = uint64_t{1} << 50;
inline constexpr size_t kTableCacheBytes = 16 << 20;  // The memory for cached checksum tables.

// Returns the store at `location`. Sends no request.
std::unique_ptr<ObjectStore> MakeS3Store(std::shared_ptr<Client> client, Location location);

std::string ObjectKey(const Location& location, const ObjectName& name);

// Checks that the store supports what a file system needs, and returns the first failure with its remedy. If
// `read_only`, it only lists. Otherwise it writes, reads, lists and deletes a temporary object, and records
// in `client` whether the store supports conditional writes, which are optional. If `may_delete` is not null,
// the permission to delete is optional too, and a probe that writes stores there whether it is granted.
Status Probe(Client& client, const Location& location, bool read_only, bool* may_delete = nullptr);

// The contents of the marker. docs/design/data.md explains the last two fields.
struct Owner {
  std::string uuid, name;
  uint64_t generation = 0;
  std::vector<std::string> directories;
  bool is_replica = false;
};
// Parses the marker of the store at `location`. Returns kCorrupt or kUnsupportedVersion.
Result<Owner> ParseMarker(std::string_view text, const Location& location);

// Assigns the location to the file system `uuid` by writing the marker. Succeeds if it is already assigned to
// it. Returns kExists if it belongs to another file system, or has objects but no marker. On success, stores
// the marker in *found if that is not null.
Status Claim(Client& client, const Location& location, const std::string& uuid, const std::string& name,
             Owner* found = nullptr);
// Returns kNotEmpty if the location has no marker, but has objects of other programs. Writes nothing.
Status CheckNoOtherData(Client& client, const Location& location);
// Like Claim, but writes nothing, and returns kNotFound if there is no marker.
Status CheckClaim(Client& client, const Location& location, const std::string& uuid, Owner* found = nullptr);
// Deletes the marker if it belongs to `uuid`. Otherwise fails like CheckClaim.
Status Unclaim(Client& client, const Location& location, const std::string& uuid);
// Replaces PREFIX/curvefs.json unless its generation is at least that of `owner`. Where the store has
// conditional writes, this is atomic, so a delayed request cannot undo a takeover.
Status WriteMarker(Client& client, const Location& location, const Owner& owner);

}  // namespace curvefs::store::cloud
