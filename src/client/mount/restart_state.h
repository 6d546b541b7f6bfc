// The state that outlives a mount process, so that the next one can continue the mount. See
// docs/design/client.md.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <string>
#include <vector>

#include "client/assembly/file_system.h"
#include "client/fuse/session.h"
#include "client/meta/predecessor.h"
#include "client/mount/mount.h"
#include "client/vfs/recovery_table.h"
#include "common/base/mutex.h"
#include "common/base/status.h"

namespace curvefs::mount {

// The version of proto::MountState, the shared memory and the supervisor's messages. A process refuses to
// continue a mount with another version. Raise it for any change that an older process would misread.
inline constexpr uint32_t kRestartFormat = 6;

// The part that is constant for one FUSE connection.
struct MountState {
  MountRequest request;
  Credentials credentials;
  InodeId live_root;
  fuse::Connection connection;  // The encoding omits the descriptors.
  std::string fs_uuid;
};
std::string EncodeMountState(const MountState& state);
// Returns kUnsupportedVersion for another format or for an option that this version does not know.
Result<MountState> DecodeMountState(const std::string& bytes);

// The additional state of a process that exits for an upgrade.
struct Handover {
  std::vector<client::HeldLock> locks;
  std::vector<fuse::LockQueue::Waiter> waiters;
  SteadyTime paused_at{};
};

// The part that changes, in a System V shared memory segment. Unlike a memfd, that is not subject to
// RLIMIT_FSIZE. The segment disappears with the last process that has it attached. Thread-safe.
class SharedState {
 public:
  // Creates a segment. It stays attached across fork(2).
  static Result<std::unique_ptr<SharedState>> Create();
  static Result<std::unique_ptr<SharedState>> Attach(int id);
  ~SharedState();

  int id() const { return id_; }
  vfs::RecoveryTable& table() { return table_; }

  // Forgets everything. Call it before a file system is opened for a new connection.
  void Clear();
  void SetSession(uint64_t copyset, uint64_t session);  // Ignores copysets beyond the first 65,536.
  void AddSnapshotPart(fs::FileSystemOptions::SnapshotPart part);
  std::map<uint64_t, uint64_t> Sessions() const;
  std::vector<fs::FileSystemOptions::SnapshotPart> SnapshotParts() const;

  // `devices` translates the descriptors of the waiters. Returns kTooBig above 32 MiB.
  Status SetHandover(const Handover& handover, const fuse::Devices& devices);
  Result<Handover> GetHandover(const fuse::Devices& devices) const;

 private:
  struct Layout;
  SharedState(int id, Layout* layout);

  const int id_;
  Layout* const layout_;
  Mutex mu_;  // Serializes the writers of the sessions and the snapshot parts.
  vfs::RecoveryTable table_;
};

}  // namespace curvefs::mount
