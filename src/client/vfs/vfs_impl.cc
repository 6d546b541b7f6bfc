#include "client/vfs/vfs_impl.h"

namespace curvefs::vfs {

VfsImpl::VfsImpl(client::MetaClient& meta, store::ObjectStore& objects, data::DataOptions data_options,
                 VfsOptions options, const Clock& clock)
    : state_(meta, objects, std::move(data_options), std::move(options), clock, *this, writer_,
             [this](Node& node) {
               attributes_.CommitDeferredAttributes(node);
               if (!node.HasWriters()) (void)durability_.CommitDeferredLength(node);
             }) {
  meta.WatchLosses([this](const client::SessionLoss& loss) { durability_.RecordSessionLoss(loss); });
  meta.HandleDeferredData(
      [this](std::span<const InodeId> ids, bool urgent) { return state_.data.FlushFiles(ids, urgent); });
}

// The background work of the state uses the parts, which are destroyed first.
VfsImpl::~VfsImpl() {
  state_.syncer.Stop();
  state_.meta.HandleDeferredData(nullptr);
  state_.meta.WatchLosses(nullptr);
  state_.control.Stop();
  state_.appender.Stop();
}

std::unique_ptr<Vfs> MakeVfs(client::MetaClient& meta, store::ObjectStore& objects,
                             data::DataOptions data_options, VfsOptions options, const Clock& clock) {
  return std::make_unique<VfsImpl>(meta, objects, std::move(data_options), std::move(options), clock);
}

}  // namespace curvefs::vfs
