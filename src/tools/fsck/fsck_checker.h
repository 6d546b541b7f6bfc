// One pass of fsck over the metadata and the objects. A Checker collects findings and the mutations that
// would repair them, but modifies nothing.
//
// A pass does not see the effects of its own repairs, such as a wrong link count after a dentry was dropped.
// Fsck therefore repeats passes until one has nothing to repair. Not thread-safe.
#pragma once

#include <algorithm>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <unordered_set>
#include <utility>
#include <vector>

#include "common/base/fork_objects.h"
#include "common/base/format.h"
#include "common/base/ids.h"
#include "meta/kv/scratch_memory.h"
#include "meta/kv/view.h"
#include "meta/model/keys.h"
#include "meta/model/records.h"
#include "meta/model/txn.h"
#include "meta/model/volume_space.h"
#include "meta/proto/shared_numbers.h"
#include "store/object_store.h"
#include "tools/fsck/fsck.h"

namespace curvefs::fs {
class Buckets;
}

namespace curvefs::tools {

class Checker {
 public:
  // The stored attributes of an inode, and the values that follow from the rest of the metadata.
  struct InodeFacts {
    uint32_t mode = 0, nlink = 0, flags = 0, tombstones = 0;
    uint64_t length = 0, bytes = 0;
    InodeId parent;
    size_t symlink_size = 0;
    // The remaining fields are computed by the pass.
    uint32_t names = 0;          // The dentries that point to the inode.
    uint32_t deleted_names = 0;  // The tombstones that point to it.
    uint32_t subdirs = 0;        // The subdirectories of a directory.
    uint64_t entries = 0;
    uint64_t chunk_bytes = 0;
    uint64_t chunk_end = 0;
    InodeId named_in;  // The directory of the first valid dentry.
    // The dentries of a file that have no link record, and the directory of the first one. There should be
    // exactly one, in the primary parent.
    uint32_t primary_names = 0;
    InodeId primary_parent;
    bool has_links = false;
    bool recreated = false;  // The inode record was missing and has been rebuilt from the extents.
    bool orphan = false, has_xattr = false, access_acl = false, default_acl = false;
    enum class Reach : uint8_t { kUnknown, kVisiting, kReached } reach = Reach::kUnknown;

    bool is_dir() const { return S_ISDIR(mode); }
    bool is_file() const { return S_ISREG(mode); }
  };
  struct ObjectFacts {
    store::ObjectName name;
    uint64_t size = 0;
    uint32_t digest = 0;
    uint64_t uses = 0;                    // The extents that reference the object.
    uint64_t live = 0;                    // Their total length in bytes.
    meta::ObjectRefs refs;                // The stored reference count. Zero if there is no record.
    PartitionId partition;                // The partition that holds the object's records.
    InodeId user;                         // The first file that references the object.
    bool freed = false;                   // The object is queued for deletion.
    bool listed_in_store = false;         // The object appears in the listing of the store.
    std::optional<uint64_t> listed_size;  // The size in that listing, if the store reports sizes.
    bool retained = false;            // The object is freed, but not queued, because a snapshot may have it.
    uint64_t versions = 0, pins = 0;  // The saved extents that reference the object, and the stored count.
    bool shared = false;              // The object is a pack, with a record of the files that share it.
    uint64_t unused_loans = 0;        // Those of `uses` that are loans to which no extent refers.

    bool needed() const { return uses > 0 || versions > 0; }
  };

  struct LoanFacts {
    ObjectFacts counts;                    // The borrower counts references as for an object.
    std::optional<PartitionId> lender;     // The partition that has the record of the loan.
    ObjectId object;                       // The object in that record, or else in an extent.
    std::optional<meta::ChunkRecord> use;  // One of the borrower's records.
  };
  // What is verified for each object: its existence, also its size, or also its checksums.
  enum class Depth { kNames, kSizes, kBytes };
  using Progress = std::function<void(uint64_t done, uint64_t total)>;
  // For a file system that is in use, where the view is out of date. Returns those of the object ids that are
  // referenced now. It is called after the objects were examined; ids are never reused, so a missing object
  // that is still referenced is lost. Unreferenced objects are then not reported, because most belong to
  // writes in progress.
  using ReferencedNow =
      std::function<Result<std::unordered_set<uint64_t>>(const std::unordered_set<uint64_t>&)>;

  Checker(const kv::View& view, store::ObjectStore& objects, Depth depth, Progress progress = nullptr,
          ReferencedNow referenced_now = nullptr)
      : view_(view),
        objects_(objects),
        depth_(depth),
        progress_(std::move(progress)),
        referenced_now_(std::move(referenced_now)) {}

  // Runs the pass. Fails only if something cannot be read; inconsistencies become findings.
  Status Run();
  // Looks for the imported objects that files and snapshots need. Call it after Run.
  Status CheckImports(fs::Buckets& buckets);
  // Returns kUnavailable if a dentry points into a partition that the view lacks entirely. A repair would
  // then drop that partition's files. Call it after Run, for a cluster.
  Status CheckComplete() const;

  // Returns the findings and the totals of this pass.
  FsckReport Report() const;
  // Includes those of CheckImports.
  uint64_t errors_of_deep_reads() const { return deep_errors_; }
  // Without a superblock, the metadata is missing rather than damaged, and must not be used for a repair.
  bool has_super() const { return super_.has_value(); }
  // Maps each key to its new value, or to nullopt if it must be deleted.
  const std::map<std::string, std::optional<std::string>>& repairs() const { return repairs_; }
  const std::vector<store::ObjectDetails>& leaked() const { return leaked_; }
  // The errors other than missing or damaged objects. If there are any, leaked() cannot be trusted.
  uint64_t metadata_errors() const {
    uint64_t n = report_.errors;
    for (const char* kind : {"missing-object", "damaged-object"}) {
      if (auto found = report_.counts.find(kind); found != report_.counts.end()) n -= found->second;
    }
    return n;
  }
  struct ObjectCounts {
    uint64_t in_use = 0;
    uint64_t found = 0;  // In use, and listed by the store.
    uint64_t freed = 0;
  };
  ObjectCounts CountObjects() const;
  FsId fs() const { return fs_; }
  FsId object_fs() const { return object_fs_; }
  void AddFinding(Finding::Level level, std::string_view kind, std::string what);

 private:
  // fsck_scan.cc: parses every record and collects the facts.
  Status ScanAll();
  Status FindVisibleInodes();
  bool IsInherited(InodeId id) const {
    const auto first_own = first_own_inode_.find(PartitionOf(id));
    return first_own != first_own_inode_.end() && (id.value & kInodeCounterMask) < first_own->second;
  }
  // Whether the inode is left over from the base, because it was deleted there or lay outside the source.
  bool IsHidden(InodeId id) const { return IsInherited(id) && !visible_.contains(id.value); }
  // Whether the base of a fork retains this object. The fork's counts for it and for its loans mean nothing.
  // The id of a loan is random, so only its object reveals whether it is inherited.
  bool IsInherited(ObjectId id) const {
    return fork_number_ != 0 && !meta::IsLoan(id) && ForkNumberOf(id) != fork_number_;
  }
  // Whether the file may have names that the fork of a directory does not show.
  bool MayHaveHiddenNames(InodeId id, const InodeFacts& facts) const {
    return root_ != kRootInode && !facts.is_dir() && IsInherited(id);
  }
  void ScanPair(std::string_view key, std::string_view value);
  void CountObjectUse(const meta::ChunkRecord& record, PartitionId partition, InodeId user);
  void CountVersion(const meta::ChunkRecord& record, PartitionId partition);
  void CheckRecord(const meta::ParsedKey& key, const meta::ChunkRecord& record, std::string_view raw_key);

  // fsck_tree.cc: checks dentries, directories, reachability and counters.
  Status ScanEntries();
  void ScanEntry(const meta::ParsedKey& key, std::string_view raw_key, const meta::Dentry& dentry,
                 bool deferred);
  InodeFacts* RecreateInode(InodeId id);
  void CheckSuper();
  void CheckReachability();
  bool Reaches(InodeId dir);
  void CheckLinks(InodeId id, const InodeFacts& facts);
  void CountPrimaryName(const meta::ParsedKey& key, InodeId child_id, InodeFacts* child);
  void CheckPrimaryParent(InodeId id, const InodeFacts& facts);
  void CheckAttributes(InodeId id, const InodeFacts& facts);
  void MoveToLostAndFound(InodeId id, const InodeFacts& facts);
  std::optional<InodeId> LostAndFound();

  // fsck_data.cc: checks reference counts, partitions and objects.
  Status CheckObjects();
  void CheckLoans();
  void CheckRefs(const ObjectFacts& object);
  struct Verdict;
  Status VerifyObjects();
  Verdict VerifyObject(const ObjectFacts& object) const;
  using Users = std::unordered_map<uint64_t, std::vector<InodeId>>;  // Keyed by object id.
  Result<Users> FindAffected(const std::vector<Verdict>& bad) const;
  std::string DescribeInode(const std::vector<InodeId>& ids) const;
  void CheckPartitions();

  // fsck_space.cc: checks that every block of a volume has exactly one owner.
  void CheckSpace();
  ExtentSet CheckObjectSpace(uint64_t volume_size);
  void CheckSpaceAccounts(ExtentSet unowned, meta::VolumeRecord* totals);

  template <typename... Args>
  void AddRepairable(std::string_view kind, fmt::format_string<Args...> what, Args&&... args) {
    AddFinding(Finding::Level::kRepairable, kind, fmt::format(what, std::forward<Args>(args)...));
  }
  void Set(std::string key, std::string value) { repairs_[std::move(key)] = std::move(value); }
  void Drop(std::string_view key) { repairs_[std::string(key)] = std::nullopt; }
  // Returns the inode with the repairs so far. Changes to it become a repair at the end of the pass.
  meta::Inode* EditInode(InodeId id);
  InodeFacts* Find(InodeId id);
  ObjectFacts& FactsOf(ObjectId id) {
    return meta::IsLoan(id) ? loans_[id.value].counts : object_facts_[id.value];
  }
  // Returns text such as "inode 12 (/a/b)".
  std::string DescribeInode(InodeId id) const;
  std::string PathOf(InodeId id) const;

  const kv::View& view_;
  store::ObjectStore& objects_;
  const Depth depth_;
  const Progress progress_;
  const ReferencedNow referenced_now_;
  FsId fs_{1}, object_fs_{1};
  InodeId root_ = kRootInode;
  uint32_t fork_number_ = 0;
  std::map<PartitionId, uint64_t>
      first_own_inode_;  // In a fork: the lowest inode counter that it has not inherited.
  uint64_t hash_seed_ = 0;
  uint64_t chunk_size_ = 0;  // 0 if unknown.
  bool has_sources_ = false;
  bool encrypted_ = false;  // According to the superblock.
  std::optional<meta::SuperBlock> super_;
  kv::ScratchMemory scratch_;  // For the tables that grow with the file system.
  std::pmr::unordered_map<uint64_t, InodeFacts> inodes_{&scratch_};
  std::pmr::unordered_set<uint64_t> visible_{&scratch_};                    // Only in a fork.
  std::pmr::unordered_map<uint64_t, ObjectFacts> object_facts_{&scratch_};  // Keyed by object id.
  std::pmr::unordered_map<uint64_t, LoanFacts> loans_{&scratch_};           // Keyed by loan id.
  struct PartitionFacts {
    std::optional<meta::PartitionRecord> stored;
    uint64_t inodes = 0, bytes = 0, volume_bytes = 0, highest_inode = 0;
  };
  void NoteObjectId(ObjectId id) {
    if (id.value < proto::kFirstMdsObjectId && ForkNumberOf(id) == fork_number_)
      highest_object_id_ = std::max(highest_object_id_, id.value);
  }
  uint64_t highest_object_id_ = 0;  // Among the ids that partition 0 allocates.
  std::map<uint32_t, PartitionFacts> partitions_;
  std::optional<meta::VolumeRecord> volume_;
  struct SpaceRecord {
    meta::SpaceAccount account;
    uint64_t group = 0;
    VolumeExtents extents;
  };
  std::vector<SpaceRecord> space_records_;
  std::string incomplete_;  // Describes a dentry that points into a missing partition.
  std::map<InodeId, meta::Inode> edited_inodes_;
  // Dentries that point to a directory whose parent field names a different directory.
  std::vector<std::pair<std::string, meta::Dentry>> deferred_;
  std::optional<InodeId> lost_and_found_;
  FsckReport report_;  // Without the totals that Report computes.
  std::map<std::string, std::optional<std::string>> repairs_;
  std::vector<store::ObjectDetails> leaked_;
  uint64_t deep_errors_ = 0;
};

}  // namespace curvefs::tools
