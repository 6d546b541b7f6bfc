// NameHandlers serves the FUSE requests for namespace operations and directories. Thread-safe.
#pragma once

#include "client/fuse/directory_aliases.h"
#include "client/fuse/recovery.h"
#include "client/fuse/replier.h"

namespace curvefs::fuse {

class NameHandlers {
 public:
  // Notifications are sent to `fd`. The references must outlive this object.
  NameHandlers(vfs::Vfs& vfs, int fd, const SessionOptions& options, Replier& replier, Recovery& recovery)
      : vfs_(vfs), options_(options), replier_(replier), recovery_(recovery), aliases_(fd, options) {}

  void On(Exchange& x, const Lookup& op);
  void On(Exchange& x, const Forget& op);
  void On(Exchange& x, const BatchForget& op);
  void On(Exchange& x, const Symlink& op);
  void On(Exchange& x, const MkNod& op);
  void On(Exchange& x, const MkDir& op);
  void On(Exchange& x, const Unlink& op);
  void On(Exchange& x, const RmDir& op);
  void On(Exchange& x, const Rename& op);
  void On(Exchange& x, const Link& op);
  void On(Exchange& x, const ReadLink& op);
  void On(Exchange& x, const Create& op);
  void On(Exchange& x, const OpenDir& op);
  void On(Exchange& x, const ReadDir& op);
  void On(Exchange& x, const ReleaseDir& op);
  void On(Exchange& x, const FsyncDir& op);

  DirectoryAliases& aliases() { return aliases_; }
  void Stop() { aliases_.Stop(); }

 private:
  struct Name {
    InodeId dir;
    std::string_view name;
  };

  void ReplyEntry(const Exchange& x, Result<vfs::Entry> entry, std::string_view name);
  // Returns true only if both names have referred to `file` at the same instant.
  bool AreHardLinks(const Exchange& x, InodeId file, Name leased, Name other);
  // Returns false if the lookup does not need a temporary node; see rename_guard.h.
  bool ReplyTemporaryNode(const Exchange& x, const RenameGuard::History& history, const vfs::Entry& entry,
                          std::string_view name);
  void NoteRemoved(InodeId parent, std::string_view name);
  void ReplyRemoval(const Exchange& x, std::string_view name, const Status& status);
  void ForgetNode(InodeId node, uint64_t count);
  Result<vfs::Vfs::Created> CreateOrOpen(const Request& request, const Create& op);
  void NoteDirectoryDentry(const Exchange& x, const meta::Inode& inode, std::string_view name);

  vfs::Vfs& vfs_;
  const SessionOptions& options_;
  Replier& replier_;
  Recovery& recovery_;
  DirectoryAliases aliases_;  // Empty unless the file system is shared.
};

}  // namespace curvefs::fuse
