// Resolves the arguments of a command to FilePaths. A path in a mount is reached through that mount. Any
// other file system is opened in this process, with the identity and the credentials of the caller.
#pragma once

#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "tools/cli/commands.h"
#include "tools/cli/file_path.h"

namespace curvefs::cli {

// The help for an argument of Connections::Open.
inline constexpr char kAnyPathHelp[] =
    "A path in a mount, a URL, or the name or the standalone directory of a file system.";

inline constexpr Duration kDefaultMountTimeout = std::chrono::minutes(1);

// Like ResolveMountPoint, for a command that must keep working while the metaservers are down. Ends the
// process once the mount's own process has not replied for `limit`, unless that is zero.
Result<std::string> ResolveAndWatchMount(const std::string& text, const std::string& mds, Duration limit);

// The library clients of one command, one for each file system. Not thread-safe.
class Connections {
 public:
  // The first argument that names a file system determines the access of its client.
  enum Access { kRead, kWrite, kCreate };  // kCreate also creates a missing standalone file system.

  // Adds --mds, --standalone and -o, and an action that calls `run` and then disconnects.
  static void SetAction(Command& command, std::function<Status(Connections&)> run);
  static void SetActionWithExitCode(Command& command, std::function<Result<int>(Connections&)> run);
  // Lets all such commands below `root` accept the mount options that the errors of a connection suggest,
  // such as
  // --token-file. Call it after their own options have been added, which take precedence.
  static void AcceptConnectionOptions(Command& root);

  // Adds a mount option as -o does, unless `value` is empty.
  void AddOption(const std::string& name, const std::string& value);

  // Accepts a URL or a local path. The file need not exist.
  Result<FilePath> OpenFile(const std::string& text, Access access);
  // Also accepts a name or a standalone directory, which stand for the root of that file system.
  Result<FilePath> Open(const std::string& text, Access access);

  // If the local `path` is in a mount, ends the process once that mount has not replied for --timeout. A
  // mount itself waits for its metaservers without a limit. The two methods above call this.
  Status WatchMountOf(const std::string& path);

  // The values of --mds and --standalone.
  const std::string& mds() const { return mds_; }
  const std::string& standalone() const { return standalone_; }
  // Returns whether --standalone or -o was given.
  bool has_options() const { return !standalone_.empty() || !options_.empty(); }

 private:
  Result<FilePath> Connect(const std::string& source, Access access, FilePath file);

  std::string mds_, standalone_;
  std::vector<std::string> options_;
  std::map<std::string, curvefs_t*> clients_;  // By source.
  std::set<std::string> watched_mounts_;
};

}  // namespace curvefs::cli
