// LeaseCache caches one copyset's metadata under a read lease from its leader: attributes, positive and
// negative dentries, directory listings and extent records. See ADR 0013, and
// server/metaserver/lease/lease_table.h for the server side.
//
// A reply is cached only if nothing that could invalidate it has happened since its request began: a lease
// recall, a lost connection or a leader change. While this mount is mutating an inode, the cache does not
// serve it. The leader sends the new state before it acknowledges the mutation.
//
// Thread-safe. Does no I/O.
#pragma once

#include <cstdint>
#include <initializer_list>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

#include "client/cluster/cache/metadata_budget.h"
#include "client/cluster/meta_client.h"
#include "common/base/clock.h"
#include "common/base/ids.h"
#include "common/base/mutex.h"
#include "meta/model/records.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::client {

class LeaseCache {
 public:
  // The memory that one inode, dentry or extent record takes, approximately.
  static constexpr size_t kBytesPerEntry = 256;
  // How late the size and times of a LeaseRecall.shared_directory may be.
  static constexpr Duration kMaxSharedDirectoryLag = std::chrono::milliseconds(100);

  explicit LeaseCache(const Clock& clock = Clock::System(),
                      std::shared_ptr<MetadataBudget> budget = std::make_shared<MetadataBudget>())
      : clock_(clock), account_(std::move(budget), mu_, [this]() CURVEFS_REQUIRES(mu_) { DropEntries(); }) {}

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

  // Consecutive entries of a directory.
  struct Page {
    uint64_t after = 0;  // The entries follow this cookie.
    std::vector<meta::DirEntry> entries;
    bool last = false;  // The page reaches the end of the directory.
  };
  // The extent records for the byte range [begin, end) of a file.
  struct Extents {
    uint64_t begin = 0, end = 0;
    std::vector<meta::ChunkRecord> records;
  };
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
  // Returns the last known attributes, even if they may be stale. Use them only as a hint.
  std::optional<meta::Inode> Peek(InodeId inode) const;
  struct Found {
    InodeId inode;        // Zero means that the name does not exist.
    bool remote = false;  // The inode is in another copyset.
  };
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
  // Returns how long the lease as a whole lasts, or zero if it has expired.
  Duration Remaining() const;
  // Returns true, at a limited rate, when the lease should be renewed.
  bool NeedsRenewal();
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
  // Notifies the watcher that the attributes of `inodes`, which may be empty, are about to change.
  void NotifyChanged(const std::vector<InodeId>& inodes);
  // Drops the attributes, extents and names of `inodes`, without notifying the watcher.
  void Invalidate(const std::vector<InodeId>& inodes);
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

 private:
  struct Hash {
    using is_transparent = void;
    size_t operator()(std::string_view s) const { return std::hash<std::string_view>()(s); }
  };
  struct Directory {
    bool complete = false;  // `names` lists every entry of the directory.
    std::unordered_map<std::string, Found, Hash, std::equal_to<>> names;
    std::vector<std::shared_ptr<const Page>> pages;
  };
  using Slots = std::vector<uint64_t>;  // One value for each hash of an inode id.
  static uint64_t& SlotOf(Slots& slots, InodeId inode) {
    if (slots.empty()) slots.resize(2048);
    return slots[inode.value * 0x9E3779B97F4A7C15U >> 53];
  }
  void NotifyWatcher(const std::vector<InodeId>& changed) CURVEFS_REQUIRES(mu_);
  bool Usable(InodeId inode, SteadyTime until = SteadyTime::max()) const CURVEFS_REQUIRES(mu_);
  bool ShouldRenew() CURVEFS_REQUIRES(mu_);
  void Drop(InodeId inode) CURVEFS_REQUIRES(mu_);
  void DropNames(InodeId dir) CURVEFS_REQUIRES(mu_);
  void DropPages(Directory* directory) CURVEFS_REQUIRES(mu_);
  void DropExtents(InodeId inode) CURVEFS_REQUIRES(mu_);
  void DropEntries() CURVEFS_REQUIRES(mu_);
  void DropLease() CURVEFS_REQUIRES(mu_);
  void PutName(Directory* directory, std::string_view name, const Found& cached) CURVEFS_REQUIRES(mu_);
  void PutPage(Directory* directory, const std::shared_ptr<const Page>& page) CURVEFS_REQUIRES(mu_);
  void PutExtents(InodeId inode, const std::shared_ptr<const Extents>& extents) CURVEFS_REQUIRES(mu_);
  void DropName(InodeId dir, const std::string& name) CURVEFS_REQUIRES(mu_);
  void ChargeBudget() CURVEFS_REQUIRES(mu_);

  const Clock& clock_;
  // The watcher runs under this mutex, so that no thread sees new state before the kernel's copy is
  // invalidated. Only the watcher's own mutexes are acquired under it.
  mutable Mutex mu_;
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
  struct Mutations {
    int count = 0;
    SteadyTime since;  // None of them was sent earlier.
  };
  std::unordered_map<InodeId, Mutations> mutating_ CURVEFS_GUARDED_BY(mu_);
  struct CachedInode : meta::Inode {
    SteadyTime until = SteadyTime::max();  // An expiry in addition to that of the lease.
  };
  std::unordered_map<InodeId, CachedInode> inodes_ CURVEFS_GUARDED_BY(mu_);
  std::unordered_map<InodeId, Directory> directories_ CURVEFS_GUARDED_BY(mu_);
  size_t names_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::unordered_map<InodeId, std::vector<std::shared_ptr<const Extents>>> extents_ CURVEFS_GUARDED_BY(mu_);
  // The total weight of the cached records; inline data weighs more.
  size_t records_ CURVEFS_GUARDED_BY(mu_) = 0;
  struct {
    uint64_t hits = 0, misses = 0, recalls = 0;  // `recalls` includes the updates from the leader.
  } counters_ CURVEFS_GUARDED_BY(mu_);
  MetadataBudget::Account account_;
};

}  // namespace curvefs::client
