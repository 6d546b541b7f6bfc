// ImportedLinks restores the hard links that a manifest records. See docs/design/data.md.
//
// One name of such a file, its *anchor*, is imported like any other. Each further name is a link, which a
// hidden attribute of the inode distinguishes from the links of users. The leader replaces only files with
// one name, so an import first removes the links that the manifest has outdated, and finally creates the
// missing ones.
#pragma once

#include <functional>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "client/commands/buckets/importer.h"
#include "client/commands/buckets/source_tree.h"

namespace curvefs::fs {

// The constructor's arguments must outlive it. The methods block. Those for the walk are thread-safe.
class ImportedLinks {
 public:
  // One name of a file that has several in the manifest.
  struct Name {
    InodeId dir;
    std::string dir_path;
    proto::ImportEntriesRequest::Entry entry;  // It would create a separate file.
    std::string key;
    bool exists = false;
  };

  ImportedLinks(FileSystem& fs, const ImportOptions& options, const SourceTree& tree, Transfer& transfer)
      : fs_(fs), options_(options), tree_(tree), transfer_(transfer) {}

  // Call it before the walk. `tag_of` returns the Inode::import_name of a path. A link whose object is gone
  // stays if `is_last_copy` returns true for its file.
  Status RemoveOutdated(const meta::Inode& top, const std::function<uint32_t(const std::string&)>& tag_of,
                        const std::function<Result<bool>(InodeId)>& is_last_copy);

  // For the walk.
  static bool HasSeveralNames(const SourceEntry& source);
  // Returns whether the name with this tag is a link that an import has created, and the file is unwritten.
  Result<bool> IsLink(const meta::Inode& file, uint32_t tag);
  // Returns whether RemoveOutdated would have removed a link of the file, but this is a dry run.
  bool IsOutdated(InodeId file) const { return outdated_.contains(file); }
  void Add(Name name);

  // Call it after the walk. Passes the anchors, and the names that cannot be linked, to `create`.
  Status CreateMissing(const std::function<Status(const Name&)>& create);

 private:
  std::string StampOf(const std::string& key) const;
  Result<std::string> ReadMarker(const meta::Inode& file, uint32_t tag);
  Status RemoveLink(const std::string& path, InodeId file, uint32_t tag);
  Result<InodeId> FindUnwritten(const Name& name);
  Status Link(InodeId file, const Name& anchor, const Name& name);

  FileSystem& fs_;
  const ImportOptions& options_;
  const SourceTree& tree_;
  Transfer& transfer_;
  std::set<InodeId> outdated_;
  Mutex mu_;
  std::map<std::string, std::vector<Name>> groups_ CURVEFS_GUARDED_BY(mu_);  // By the stamp.
};

}  // namespace curvefs::fs
