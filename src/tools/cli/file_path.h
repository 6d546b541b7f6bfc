// File operations and control commands that work alike on local paths and, through libcurvefs, on paths in a
// file system.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "client/control/control_server.h"
#include "common/base/status.h"
#include "curvefs/curvefs.h"

namespace curvefs::cli {

using fs::FlagIn, fs::NumberIn, fs::TextIn;

// The methods block. Their errors name the file.
struct FilePath {
  using Sink = std::function<Status(std::string_view)>;
  using Entries = std::map<std::string, struct stat>;

  static FilePath Local(const std::string& path) { return {nullptr, path, path}; }
  FilePath Child(const std::string& entry) const;
  // Returns the last component, or "." if that is ".." or there is none.
  std::string BaseName() const;

  Result<struct stat> Stat(bool follow_link) const;
  Result<Entries> ListDirectory() const;
  Result<std::string> ReadLink() const;
  Result<std::string> ReadAttribute(const std::string& attribute) const;
  // Passes the file data to `sink` in pieces.
  Status ReadFile(const Sink& sink) const;

  // These two create or atomically replace this path. A failure leaves it unchanged.
  // The data of the copy is durable. If `mode` is unset, the copy gets the owner, group, mode and ACL of the
  // file that it replaces, without the set-id bits.
  Status ReplaceWithCopy(const FilePath& source, std::optional<mode_t> mode) const;
  Status ReplaceWithLink(const std::string& target) const;
  Status CreateDirectory(mode_t mode) const;
  Status SetMode(mode_t mode) const;
  // `target` must have the same client. `flags` are those of renameat2(2).
  Status RenameTo(const FilePath& target, unsigned flags = 0) const;
  // Removes a directory with all that it contains.
  Status Remove(bool is_directory) const;
  Status Sync() const;

  // The following methods concern the mount or client that serves this path. They return kNotSupported for a
  // local path outside CurveFS.
  Result<FilePath> Root() const;
  Result<std::string> ReadConfig() const;
  // Runs a control command. The operands that name inodes are the st_ino of Stat.
  Result<fs::ControlFields> Call(const fs::ControlRequest& request,
                                 const fs::ProgressHandler& on_progress = nullptr) const;

  friend auto operator<=>(const FilePath&, const FilePath&) = default;

  curvefs_t* client = nullptr;  // Null for a local path. Not owned.
  std::string path;
  std::string name;  // The path or URL for messages.
};

}  // namespace curvefs::cli
