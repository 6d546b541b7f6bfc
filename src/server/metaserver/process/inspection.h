// Describes a replica's load, sessions and directories for monitoring. The functions run on the copyset's
// event loop. They read the applied state without recalling delegations, so recent changes may be missing.
#pragma once

#include "common/base/status.h"
#include "meta/proto/copyset.pb.h"
#include "server/metaserver/process/copyset_loop.h"

namespace curvefs::metaserver {

// These two treat a record that cannot be read as missing.
std::vector<PartitionId> PartitionsOf(const HostedCopyset& hosted, FsId fs);
meta::SuperBlock SuperBlockOf(const HostedCopyset& hosted, FsId fs);

void DescribeLoad(const HostedCopyset& hosted, proto::CopysetLoad* out);
// Appends an entry for each file system, without the quotas, which take longer to find.
// Without `for_report`, it describes only the size of the tenants.
void DescribeFileSystems(const HostedCopyset& hosted, bool for_report,
                         google::protobuf::RepeatedPtrField<proto::FsUsage>* out);
// Adds the directory quotas of which the most is used. Does nothing on a follower.
void DescribeQuotas(const HostedCopyset& hosted, proto::FsUsage* out);
// Adds the ages of the oldest transaction, recall and pin. Does nothing on a follower.
void DescribeHoldings(const HostedCopyset& hosted, proto::FsUsage* out);
// Adds the newest snapshot that lacks a change. Does nothing on a follower.
void DescribeChanges(const HostedCopyset& hosted, proto::FsUsage* out);
// Appends nothing on a follower.
void DescribeSessions(const HostedCopyset& hosted,
                      google::protobuf::RepeatedPtrField<proto::SessionInfo>* out);
// See InspectInodesRequest, InspectDirectoryRequest and InspectRetentionRequest.
void InspectInodes(const HostedCopyset& hosted, FsId fs, const proto::InspectInodesRequest& in,
                   proto::InspectInodesResponse* out);
Status InspectDirectory(const HostedCopyset& hosted, FsId fs, const proto::InspectDirectoryRequest& in,
                        proto::InspectDirectoryResponse* out);
Status InspectRetention(const HostedCopyset& hosted, FsId fs, proto::InspectRetentionResponse* out);

}  // namespace curvefs::metaserver
