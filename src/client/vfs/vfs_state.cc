#include "client/vfs/vfs_state.h"

namespace curvefs::vfs {

Result<meta::Inode> VirtualFiles::Get(InodeId id) const {
  const bool config = id == IdOf(VirtualFile::kConfig);
  if (!config && !IsControl(id) && id != IdOf(VirtualFile::kStats)) return Fail(Code::kStale);
  meta::Inode inode;
  inode.id = id;
  inode.mode = S_IFREG | (id == IdOf(VirtualFile::kUserControl) ? 0666 : IsControl(id) ? 0600 : 0444);
  inode.uid = IsControl(id) ? control_uid_ : 0;
  inode.nlink = 1;
  inode.length = config ? config_bytes_ : 0;
  inode.atime = inode.mtime = inode.ctime = created_;
  return inode;
}

VfsState::VfsState(client::MetaClient& m, store::ObjectStore& o, data::DataOptions d, VfsOptions v,
                   const Clock& c, VfsImpl& vfs, Appender::Target& appends,
                   std::function<void(Node&)> store_attributes)
    : meta(m),
      objects(o),
      options(std::move(v)),
      layout(d.layout),
      high_latency_store(d.high_latency_store),
      inline_max(d.inline_max),
      clock(c),
      data(index, o,
           [&] {
             d.scans_directory = [this] { return scans.IsScanning(); };
             return d;
           }()),
      nodes(data, options.recovery, m.root(), [this] { syncer.Schedule(); }),
      syncer(nodes, m, options, std::move(store_attributes)),
      deletions(m.SharedClock(c), options.read_only ? Duration() : options.trash),
      appender(appends, nodes, /*window=*/std::chrono::milliseconds(5)),
      admin(vfs),
      control(options.control) {}

Status VfsState::CheckNotReadOnly(InodeId inode) const {
  if (options.read_only || IsSnapshotInode(inode)) return Code::kReadOnly;
  return options.check_change ? options.check_change() : Status();
}

Status VfsState::CheckWritable(InodeId inode) const {
  RETURN_IF_ERROR(CheckNotReadOnly(inode));
  return VirtualFiles::IsVirtual(inode) ? Status(Code::kNotPermitted) : Status();
}

}  // namespace curvefs::vfs
