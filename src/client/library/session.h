// A Session is an open file system with its descriptors. It belongs to the process that opened it.
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "client/library/client_settings.h"
#include "client/library/context.h"
#include "client/library/descriptor_table.h"

namespace curvefs::library {

// Thread-safe, except that Close must not run concurrently with anything else.
class Session {
 public:
  // Fails like fs::FileSystem::Open. `parent` is null, or the session that this process has inherited through
  // fork(2), whose descriptors the new one takes over.
  static Result<std::unique_ptr<Session>> Open(const ClientSettings& settings, Session* parent);
  // For tests. The caller retains `file_system`, and shuts it down.
  static std::unique_ptr<Session> Wrap(fs::FileSystem& file_system, const ContextOptions& options);

  // Closes all descriptors and makes everything durable. Afterwards the object may only be destroyed.
  Status Close();

  Context& context() { return *context_; }
  DescriptorTable& descriptors() { return descriptors_; }

 private:
  Session() = default;

  // The ids of the inodes in snapshots depend on this list. Modified only under a ForkGuard.
  std::vector<fs::FileSystemOptions::SnapshotPart> snapshot_parts_;
  // A child process must open the same directory, even if its path has changed.
  std::optional<fs::FileSystemOptions::Restart> identity_;
  std::unique_ptr<fs::FileSystem> file_system_;  // Null after Wrap.
  std::optional<Context> context_;
  DescriptorTable descriptors_;
};

}  // namespace curvefs::library
