// The read leases that each kind of response carries.
#pragma once

#include <cstdint>
#include <string_view>
#include <utility>
#include <vector>

#include "meta/proto/metaserver.pb.h"
#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver {

using LeasedParts = std::vector<ReadLeaseManager::Wanted>;

// Return what a client may cache from a response. The results point into `in`.
LeasedParts LeasedPartsOf(const proto::LookupRequest& in, const proto::LookupResponse& out);
LeasedParts LeasedPartsOf(const proto::GetInodeRequest& in, const proto::GetInodeResponse& out);
LeasedParts LeasedPartsOf(const proto::GetInodesRequest& in, const proto::GetInodesResponse& out);
LeasedParts LeasedPartsOf(const proto::ReadDirRequest& in, const proto::ReadDirResponse& out);
LeasedParts LeasedPartsOf(const proto::OpenInodeRequest& in, const proto::OpenInodeResponse& out);
LeasedParts LeasedPartsOf(const proto::ListChunksRequest& in, const proto::ListChunksResponse& out);
// Snapshots never change, so a client asks for a lease only when it reads their catalog.
inline LeasedParts LeasedPartsOf(const proto::ReadSnapshotRequest&, const proto::ReadSnapshotResponse&) {
  return {{kSnapshotsDirectory, LeaseTable::kNames}};
}
// A renewal only extends the leases that the session has.
inline LeasedParts LeasedPartsOf(const proto::RenewSessionRequest&, const proto::RenewSessionResponse&) {
  return {};
}

// Grants the leases and describes the grant in `out`. Must be called while the read is being evaluated.
void GrantLeases(const MetaTarget& target, const proto::RequestHeader& in, const LeasedParts& parts,
                 proto::ResponseHeader* out);

// Returns kLocked if a prepared transaction will change the link count, size or times of a directory whose
// attributes are among `parts`. The transaction may have committed in another copyset already.
Status CheckDirectoriesCurrent(const MetaTarget& target, const LeasedParts& parts);

}  // namespace curvefs::metaserver
