// LeaseCache caches one copyset's metadata under a read lease from its leader: attributes, positive and
// negative dentries, directory listings and extent records. See docs/design/coherence.md, and
// server/metaserver/lease/lease_table.h for the server side.
//
// A reply is cached only if nothing that could invalidate it has happened since its request began: a lease
// recall, a lost connection or a leader change. While this mount is mutating an inode, the cache does not
// serve it. The leader sends the new state before it acknowledges the mutation.
//
// It owns the InodeTable of the copyset. Thread-safe. Does no I/O.
#pragma once

#include <absl/container/flat_hash_set.h>

#include <cstdint>
#include <initializer_list>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "client/meta/cache/inode_table.h"
#include "client/meta/cache/metadata_budget.h"
#include "client/meta/meta_client.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"
#include "meta/model/records.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::client {

class LeaseCache {
 public:
  // The memory that one dentry or extent record takes, approximately. An inode takes half as much again.
  static constexpr size_t kBytesPerEntry = 256;
  // How late the size and times of a LeaseRecall.shared_directory may be.
  static constexpr Duration kMaxSharedDirectoryLag = std::chrono::milliseconds(100);

  explicit LeaseCache(const Clock& clock = Clock::System(),
                      std::shared_ptr<MetadataBudget> budget = std::make_shared<MetadataBudget>())
      : clock_(clock), account_(std::move(budget), mu_, [this]() CURVEFS_REQUIRES(mu_) { DropEntries(); }) {}

  InodeTable& table() { return table_; }

  // Orders a request relative to invalidations. Obtain it with Begin() before the first attempt.
  struct Ticket {
    uint64_t sequence = 0;
  };
  // Identifies one attempt of a request. Obtain it with BeginAttempt() before the attempt is sent.
  struct Attempt {
    size_t server = 0;
    uint64_t connection = 0;  // How many connections to that server had been lost.
    SteadyTime sent{};
  };
  Ticket Begin() const;
  Attempt BeginAttempt(size_t server) const;

  using Page = LeasedRecords::Page;
  using Extents = LeasedRecords::Extents;
  using Found = LeasedRecords::Found;
  // A positive or negative dentry.
  struct Name {
    InodeId dir;
    std::string name;
    InodeId inode;        // Zero means that the name does not exist.
    bool remote = false;  // The inode is in another copyset.
  };
  // The cacheable contents of a reply.
  struct Facts {
    std::vector<meta::Inode> inodes;
    std::vector<Name> names;
    // With the directory of each. A page's dentries and attributes are cached too. An entry without
    // attributes is in another copyset.
    std::vector<std::pair<InodeId, std::shared_ptr<const Page>>> pages;
    std::vector<std::pair<InodeId, std::shared_ptr<const Extents>>> extents;  // With the file of each.
  };
  // Caches `facts` and extends the lease, unless the reply may be stale.
  void Insert(const Ticket& ticket, const Attempt& attempt, const proto::ResponseHeader& header,
              const Facts& facts);

  // Returns nullopt on a miss. Near the end of the lease it occasionally reports a miss on purpose, so that
  // the resulting request renews the lease.
  std::optional<meta::Inode> Inode(InodeId inode);
  std::optional<Found> Lookup(InodeId dir, std::string_view name);

  // Returns a page with the entries that follow `cookie`, or null. The attributes in it may be stale.
  std::shared_ptr<const Page> PageAfter(InodeId dir, uint64_t cookie);

  // Returns records that cover all of [begin, end), or null.
  std::shared_ptr<const Extents> FindExtents(InodeId inode, uint64_t begin, uint64_t end);

  // Returns whether many of the file's records were invalidated recently, in which case the caller should
  // fetch only a few. The more records were dropped, the more calls return true.
  bool ExtentsChurn(InodeId inode);

  // Returns how long these attributes remain valid, or zero if they differ from the cached ones or are not
  // cached. The watcher is called if they are invalidated earlier.
  Duration RemainingTtl(const meta::Inode& inode) const;
  // Like RemainingTtl, for the name of `inode` in `dir`.
  Duration RemainingNameTtl(InodeId dir, std::string_view name, InodeId inode) const;
  // Replaces the watcher. An empty one disables notifications.
  void Watch(AttributeWatcher watcher);

  // Applies a recall or an update from the leader. Call in order of arrival. The watcher has run when it
  // returns.
  void ApplyRecall(const proto::LeaseRecall& recall);
  // Passes the names of a recall to the watcher; see AttributeWatcher::names_recalled. Call after
  // ApplyRecall.
  bool RecallNames(const proto::LeaseRecall& recall, std::function<void()> done) const;
  // Calls AttributeWatcher::data_changed.
  bool NotifyDataChanged(const proto::FileVersion& file, std::function<void()> done) const;
  // Call when the connection to the server was lost, or could not be established.
  void OnDisconnect(size_t server);
  // Returns whether the cache has a lease epoch from a leader.
  bool active() const;
  // Drops everything, and rejects the replies to all requests in flight.
  void Clear();

  // While it exists, the cache does not serve `inodes`, or the inodes that the cached `names` refer to. Hold
  // one during each mutation.
  class MutationGuard {
   public:
    struct Entry {
      InodeId dir;
      std::string_view name;
    };
    MutationGuard(LeaseCache& cache, std::initializer_list<InodeId> inodes,
                  std::initializer_list<Entry> names = {});
    MutationGuard(LeaseCache& cache, std::vector<InodeId> inodes);
    ~MutationGuard();
    MutationGuard(const MutationGuard&) = delete;
    MutationGuard& operator=(const MutationGuard&) = delete;

   private:
    void Mark() CURVEFS_REQUIRES(cache_.mu_);

    LeaseCache& cache_;
    std::vector<InodeId> inodes_;
  };
  // The cache serves nothing between Pause() and Resume(), and is emptied by Resume(). Calls may nest.
  void Pause();
  void Resume();

  size_t entries() const;  // The number of inodes, dentries and extent records.
  void AddCounters(CounterSums& sums) const;

  // ---- The caller of these must hold the mutex of the table.

  std::optional<meta::Inode> InodeLocked(const CachedInode& entry);
  void ClearLocked();
  // Returns how long the lease as a whole lasts, or that on the attributes of one inode. Zero means that
  // there is none.
  Duration Remaining() const;
  Duration Remaining(const CachedInode& entry) const;
  // Returns true, at a limited rate, when the lease should be renewed.
  bool NeedsRenewal();
  // Notifies the watcher that the attributes of `inodes`, which may be empty, are about to change.
  void NotifyChanged(const std::vector<InodeId>& inodes);
  // Drops the attributes, extents and names of `inodes`, without notifying the watcher.
  void Invalidate(const std::vector<InodeId>& inodes);

 private:
  using Directory = LeasedRecords::Directory;
  using Slots = std::vector<uint64_t>;  // One value for each hash of an inode id.
  static uint64_t& SlotOf(Slots& slots, InodeId inode) {
    if (slots.empty()) slots.resize(2048);
    return slots[inode.value * 0x9E3779B97F4A7C15U >> 53];
  }
  void NotifyWatcher(const std::vector<InodeId>& changed) CURVEFS_REQUIRES(mu_);
  bool Usable(const CachedInode& entry) const CURVEFS_REQUIRES(mu_);
  const Directory* UsableDirectory(InodeId dir) const CURVEFS_REQUIRES(mu_);
  Directory* AddDirectory(InodeId dir) CURVEFS_REQUIRES(mu_);
  void PutInode(LeasedAttributes attributes) CURVEFS_REQUIRES(mu_);
  void Drop(InodeId inode) CURVEFS_REQUIRES(mu_);
  void DropNames(InodeId dir) CURVEFS_REQUIRES(mu_);
  void DropPages(Directory* directory) CURVEFS_REQUIRES(mu_);
  void DropEntries() CURVEFS_REQUIRES(mu_);
  void PutName(Directory* directory, std::string_view name, const Found& cached) CURVEFS_REQUIRES(mu_);
  void PutPage(Directory* directory, const std::shared_ptr<const Page>& page) CURVEFS_REQUIRES(mu_);
  void PutExtents(InodeId inode, const std::shared_ptr<const Extents>& extents) CURVEFS_REQUIRES(mu_);
  void DropName(InodeId dir, const std::string& name) CURVEFS_REQUIRES(mu_);
  void ChargeBudget() CURVEFS_REQUIRES(mu_);

  const Clock& clock_;
  InodeTable table_;
  // The watcher runs under this mutex, so that no thread sees new state before the kernel's copy is
  // invalidated.
  Mutex& mu_ = table_.mu;
  AttributeWatcher watcher_ CURVEFS_GUARDED_BY(mu_);
  uint64_t sequence_ CURVEFS_GUARDED_BY(mu_) = 1;
  uint64_t floor_ CURVEFS_GUARDED_BY(mu_) = 0;  // Replies to requests with an older ticket are not cached.
  // The value of `sequence_` at the last invalidation of an inode's attributes, and of its dentries.
  Slots inode_slots_ CURVEFS_GUARDED_BY(mu_){}, name_slots_ CURVEFS_GUARDED_BY(mu_){};
  Slots churn_ CURVEFS_GUARDED_BY(mu_){};      // How many more times ExtentsChurn() returns true.
  size_t server_ CURVEFS_GUARDED_BY(mu_) = 0;  // The server that granted the lease.
  uint64_t epoch_ CURVEFS_GUARDED_BY(mu_) = 0;
  SteadyTime until_ CURVEFS_GUARDED_BY(mu_){};     // When the lease expires.
  SteadyTime renew_at_ CURVEFS_GUARDED_BY(mu_){};  // The earliest time for the next renewal.
  Duration renew_pause_ CURVEFS_GUARDED_BY(mu_){};
  // The number of lost connections, by server.
  std::map<size_t, uint64_t> disconnects_ CURVEFS_GUARDED_BY(mu_);
  int paused_ CURVEFS_GUARDED_BY(mu_) = 0;
  // Includes all inodes with CachedInode::HasLeasedState, so that dropping those does not scan the open
  // files.
  absl::flat_hash_set<InodeId> leased_ CURVEFS_GUARDED_BY(mu_);
  size_t names_ CURVEFS_GUARDED_BY(mu_) = 0;
  // The total weight of the cached records; inline data weighs more.
  size_t records_ CURVEFS_GUARDED_BY(mu_) = 0;
  struct {
    uint64_t hits = 0, misses = 0, recalls = 0;  // `recalls` includes the updates from the leader.
  } counters_ CURVEFS_GUARDED_BY(mu_);
  MetadataBudget::Account account_;
};

}  // namespace curvefs::client
