// File operations that work alike on local paths and, through libcurvefs, on paths in a file system.
#pragma once

#include <functional>
#include <map>
#include <string>
#include <string_view>

#include "common/base/status.h"
#include "curvefs/curvefs.h"

namespace curvefs::cli {

// The methods block. Their errors name the file.
struct FilePath {
  using Sink = std::function<Status(std::string_view)>;
  using Entries = std::map<std::string, struct stat>;

  FilePath Child(const std::string& entry) const;
  // Returns the last component, or "." if that is ".." or there is none.
  std::string BaseName() const;

  Result<struct stat> Stat(bool follow_link) const;
  Result<Entries> ListDirectory() const;
  Result<std::string> ReadLink() const;
  // Passes the file data to `sink` in pieces.
  Status ReadFile(const Sink& sink) const;

  // Creates a durable copy of the data of `source`. Returns kExists if this path exists.
  Status CreateFile(const FilePath& source, mode_t mode) const;
  Status CreateLink(const std::string& target) const;
  Status CreatePrivateDirectory() const;
  Status SetMode(mode_t mode) const;
  // `target` must have the same client.
  Status RenameTo(const FilePath& target) const;
  Status Remove(bool is_directory) const;

  curvefs_t* client = nullptr;  // Null for a local path. Not owned.
  std::string path;
  std::string name;  // The path or URL for messages.
};

}  // namespace curvefs::cli
