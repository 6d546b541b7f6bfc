// A simple in-memory implementation of POSIX file system semantics, used as the oracle of the model test.
//
// A PosixModel is a value, so the test can save and compare states. It has its own inode numbers. It models
// neither caches nor permission checks, which the kernel performs.
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs::test {

using Ino = uint64_t;
inline constexpr Ino kModelRoot = 1;

// Sparse file data in 4 KiB pages. Copies share their pages until one is modified.
class Content {
 public:
  static constexpr uint64_t kPage = 4096;

  uint64_t length() const { return length_; }
  void Write(uint64_t at, std::string_view data);
  void Zero(uint64_t at, uint64_t n);  // Does not change the length.
  void Resize(uint64_t length);
  void SetLength(uint64_t length) { length_ = length; }  // Retains truncated bytes. Used only by a ModelBug.
  std::string Read(uint64_t at, uint64_t n) const;       // Stops at the end of the file.
  bool IsZero(uint64_t at, uint64_t n) const;

 private:
  using Pages = std::map<uint64_t, std::shared_ptr<std::string>>;
  Pages& Mutable();  // Unshares the map, but not its pages.
  static std::string& Own(std::shared_ptr<std::string>* page);

  uint64_t length_ = 0;
  std::shared_ptr<Pages> pages_ = std::make_shared<Pages>();
};

struct ModelInode {
  uint32_t mode = 0, uid = 0, gid = 0, nlink = 0, rdev = 0;
  Timestamp atime, mtime, ctime;
  std::string symlink;
  Content content;
  std::map<std::string, std::string> xattrs;
  struct Name {
    Ino ino = 0;
    uint64_t birth = 0;  // Distinguishes this entry from later ones with the same name.
  };
  std::map<std::string, Name> names;  // Directories only.
  Ino parent = 0;                     // Directories only.
  uint32_t opens = 0;
};

// A deliberately wrong rule in the model, to show that the test detects mismatches. With kForgottenSync, the
// runner skips fsync but still expects its guarantees.
enum class ModelBug { kNone, kRmdirKeepsParentLinks, kTruncateKeepsBytes, kUnlinkKeepsCtime, kForgottenSync };

class PosixModel {
 public:
  explicit PosixModel(Timestamp now);

  struct NewInode {
    uint32_t mode = 0, uid = 0, gid = 0, umask = 0, rdev = 0;
    std::string symlink;
  };
  enum class RenameHow { kReplace, kNoReplace, kExchange, kWhiteout };
  // Set, to the caller's group, if an unprivileged caller modifies the file, which clears the set-id bits. A
  // setgid bit without group execute permission is cleared only if the file belongs to another group.
  using Kill = std::optional<uint32_t>;
  struct Change {
    std::optional<uint32_t> mode, uid, gid;
    std::optional<uint64_t> size;
    std::optional<Timestamp> atime, mtime;
    Kill kill;
  };

  void SetTime(Timestamp now) { now_ = now; }
  void SetBug(ModelBug bug) { bug_ = bug; }

  const ModelInode* Find(Ino ino) const;
  Result<Ino> Lookup(Ino dir, std::string_view name) const;
  Result<Ino> Create(Ino dir, const std::string& name, const NewInode& what);
  Result<Ino> CreateUnnamed(Ino dir, const NewInode& what);
  Status Link(Ino ino, Ino dir, const std::string& name);
  Status Unlink(Ino dir, const std::string& name);
  Status RmDir(Ino dir, const std::string& name);
  Status Rename(Ino dir, const std::string& name, Ino new_dir, const std::string& new_name, RenameHow how,
                uint32_t uid, uint32_t gid);
  Status SetAttributes(Ino ino, const Change& change);
  void Access(Ino ino);  // Updates atime as with relatime.
  Status SetXattr(Ino ino, const std::string& name, const std::string& value, bool create, bool replace);
  Result<std::string> GetXattr(Ino ino, const std::string& name) const;
  Status RemoveXattr(Ino ino, const std::string& name);
  Status Write(Ino ino, uint64_t at, std::string_view data, Kill kill);
  Status Zero(Ino ino, uint64_t at, uint64_t n, bool keep_size, Kill kill);
  Status Allocate(Ino ino, uint64_t end, bool keep_size, Kill kill);
  Result<uint64_t> Copy(Ino from, uint64_t from_at, Ino to, uint64_t to_at, uint64_t n, Kill kill);
  void Open(Ino ino);
  void Close(Ino ino);

  // Closes all files and removes the orphans, as a crash does.
  void DropOpen();
  // Replaces the state of a file with what a crash left of its unsynced writes.
  void Adopt(Ino ino, Content content, Timestamp mtime, Timestamp ctime, uint32_t mode);

  // Returns each reachable inode with its first path, in breadth-first order.
  std::vector<std::pair<std::string, Ino>> Tree() const;
  // Returns the state as text, without file data. For the inodes in `loose`, also omits the attributes that a
  // write changes.
  std::string Dump(const std::set<Ino>& loose) const;

 private:
  ModelInode* Get(Ino ino);
  Result<ModelInode*> Dir(Ino ino);
  void AddName(Ino dir, const std::string& name, Ino ino);
  void RemoveName(Ino dir, const std::string& name);
  void DropLink(Ino ino);  // Removes one link.
  void Reap(Ino ino);      // Removes the inode if it has no links and is not open.
  void DropPrivileges(ModelInode* inode, Kill caller) const;
  bool IsBelow(Ino dir, Ino ancestor) const;
  Ino MakeInode(const ModelInode& dir, Ino dir_ino, const NewInode& what);

  std::map<Ino, ModelInode> inodes_;
  Ino next_ = kModelRoot + 1;
  uint64_t births_ = 0;
  Timestamp now_;
  ModelBug bug_ = ModelBug::kNone;
};

// Formats an inode of the model or of the real file system, for comparison.
std::string DescribeInode(uint32_t mode, uint32_t uid, uint32_t gid, uint32_t nlink, uint64_t length,
                          uint32_t rdev, Timestamp atime, Timestamp mtime, Timestamp ctime,
                          const std::string& symlink, bool loose);
std::string DescribeInode(const ModelInode& inode, bool loose = false);

}  // namespace curvefs::test
