// Connects the store of a volume to the space allocator in the metadata.
#pragma once

#include <memory>

#include "client/features/volumes/space_manager.h"
#include "client/meta/cluster_meta.h"
#include "client/stores/objects.h"
#include "common/base/status.h"
#include "meta/copyset/standalone_store.h"
#include "meta/proto/mds.pb.h"

namespace curvefs::fs {

// Both functions create a SpaceManager and make it the allocator of `opened.volume_store`, which must not be
// null. The caller must stop the result before it destroys the metadata. They return kInvalid if the device
// is smaller than the volume.

// For a standalone file system. Unless `read_only` is set, grows the volume to the size of the device,
// releases the reservation of the previous mount, and starts the manager.
Result<std::shared_ptr<client::SpaceManager>> AttachLocalSpace(metaserver::StandaloneStore& copyset,
                                                               const OpenedObjects& opened, bool read_only);
// For a cluster file system. Unless `read_only` is set, grows the volume to the size that `fs` records. Does
// not start the manager. Ignores `options.discard`.
Result<std::shared_ptr<client::SpaceManager>> AttachClusterSpace(client::ClusterMeta& meta,
                                                                 const proto::FsInfo& fs,
                                                                 const OpenedObjects& opened, bool read_only,
                                                                 client::SpaceManagerOptions options = {});

}  // namespace curvefs::fs
