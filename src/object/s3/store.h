// The ObjectStore in an S3 bucket (docs/FORMATS.md "Objects in S3").
//
//   PREFIX/curvefs.json                  which file system this is, and which copy of it owns the store
//   PREFIX/objects/<chunk / 4096 in 13 hex digits>/<name>   an object file, as in a directory store
//
// Put is durable; Sync only looks. A read fetches the checksum units that it needs, together with the
// object's checksum table unless that is known from before; a whole object is one request.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "base/status.h"
#include "object/object_store.h"
#include "object/s3/client.h"
#include "object/s3/location.h"

namespace curvefs::object::s3 {

// What Space says: S3 has no end. 1 PiB.
inline constexpr uint64_t kNominalSpace = uint64_t{1} << 50;
inline constexpr size_t kTableCacheBytes = 16 << 20;  // of checksum tables, in memory

// The store in `location`. Makes no request.
std::unique_ptr<ObjectStore> MakeS3Store(std::shared_ptr<Client> client, Location location);

std::string ObjectKey(const Location& location, const ObjectName& name);

// Whether the store does what a file system needs: for a change also write, conditional write and delete,
// each read back below PREFIX/probe-…. The first thing that does not work is returned, with what to do about
// it. A store need not support conditional writes; `client` remembers whether it does.
Status Probe(Client& client, const Location& location, bool read_only);

// The content of PREFIX/curvefs.json. docs/adr/0038-store-ownership.md explains the last two fields.
struct Owner {
  std::string uuid, name;
  uint64_t generation = 0;
  std::vector<std::string> directories;
};

// Makes the location this file system's: writes PREFIX/curvefs.json. ok if it is already. kExists: another
// one's, or objects lie there that are nobody's. When ok, `found` is filled, if not null.
Status Claim(Client& client, const Location& location, const std::string& uuid, const std::string& name,
             Owner* found = nullptr);
// Whether it is this file system's. kNotFound: nobody's; kExists: another one's. `found` as above.
Status CheckClaim(Client& client, const Location& location, const std::string& uuid, Owner* found = nullptr);
// Makes it nobody's, if it is this file system's; else as CheckClaim.
Status Unclaim(Client& client, const Location& location, const std::string& uuid);
// Replaces PREFIX/curvefs.json unconditionally.
Status WriteMarker(Client& client, const Location& location, const Owner& owner);

}  // namespace curvefs::object::s3
