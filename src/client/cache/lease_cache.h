// LeaseCache: what a mount keeps of a copyset's metadata, and answers from without asking, while its leader's
// lease lasts (metaserver/lease/lease_table.h; docs/adr/0013-read-leases.md): attributes, names, that there
// is no such name, and where the content of files lies.
//
// An answer is kept only if nothing has come since its request was begun that it might not know of: news of
// the leader, a lost connection, another leader. What this mount is changing is not answered from here before
// the change is acknowledged: the leader says how it is then, before it says that it is done.
//
// Thread-safe. Does no I/O.
#pragma once

#include <array>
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

#include "base/clock.h"
#include "base/ids.h"
#include "base/mutex.h"
#include "client/meta_client.h"
#include "meta/records.h"
#include "proto/metaserver.pb.h"

namespace curvefs::client {

class LeaseCache {
 public:
  static constexpr size_t kMaxKept = 200'000;  // inodes, names and records; over that everything goes

  explicit LeaseCache(const Clock& clock = Clock::System()) : clock_(clock) {}

  // Of a request that is about to be made; before anything of it is sent.
  struct Ticket {
    uint64_t sequence = 0;
  };
  // Of the attempt that was answered: whom it asked, taken before it was sent.
  struct Attempt {
    size_t server = 0;
    uint64_t connection = 0;  // how often that one's was lost before
    SteadyTime sent{};
  };
  Ticket Begin() const;
  Attempt Sending(size_t server) const;

  // A piece of a directory: all that comes after `after`, up to the last.
  struct Page {
    uint64_t after = 0;  // cookies
    std::vector<MetaClient::Listed> entries;
    bool last = false;  // there is nothing behind
  };
  // The records of a piece of a file, as MetaClient::Records has them.
  struct Content {
    uint64_t begin = 0, end = 0;
    std::vector<meta::ChunkRecord> records;
  };
  // What an answer says.
  struct Name {
    InodeId dir;
    std::string name;
    InodeId inode;           // 0: there is no such name
    bool elsewhere = false;  // another copyset has the inode
  };
  struct Answer {
    std::vector<meta::Inode> inodes;
    std::vector<Name> names;
    std::shared_ptr<const Page> page;  // with the names and attributes in it; without an inode: elsewhere
    InodeId page_of;
    std::shared_ptr<const Content> content;
    InodeId content_of;
  };
  void Keep(const Ticket& ticket, const Attempt& attempt, const proto::ResponseHeader& header,
            const Answer& answer);

  // Empty: ask. Also now and then when little time is left, so that the answer brings more before it is over.
  std::optional<meta::Inode> Inode(InodeId inode);
  struct Found {
    InodeId inode;           // 0: there is no such name
    bool elsewhere = false;  // as of Name
  };
  std::optional<Found> Lookup(InodeId dir, std::string_view name);

  // One that tells what comes after `cookie`; null: ask. The inodes in it are as they were then.
  std::shared_ptr<const Page> PageAfter(InodeId dir, uint64_t cookie);

  // One that has the records of all of [begin, end); null: ask.
  std::shared_ptr<const Content> ContentOf(InodeId inode, uint64_t begin, uint64_t end);

  // Before asking for records: whether many of the file's were dropped lately, so that it is better to ask
  // for few. It says so the more often, the more they were.
  bool ContentChurns(InodeId inode);

  // For how long from now these attributes can be relied on; the watcher is told when they cannot any more
  // before that. 0: others are kept, or none.
  Duration Holds(const meta::Inode& inode) const;
  // As MetaClient::WatchAttributes.
  void Watch(AttributeWatcher watcher);

  // From the leader, in the order in which it came. When it returns the watcher has been told.
  void News(const proto::LeaseRecall& news);
  // For how long directories that the news are of may yet be found where they were.
  Duration PlacesRelied(const proto::LeaseRecall& news) const;
  // The connection to that server is lost, or could not be made.
  void Lost(size_t server);
  bool active() const;  // the leader gives leases
  // Nothing that was kept, or was asked before, holds any more.
  void Clear();

  // These are being changed, and what those names stand for.
  class Changing {
   public:
    struct Entry {
      InodeId dir;
      std::string_view name;
    };
    Changing(LeaseCache& cache, std::initializer_list<InodeId> inodes,
             std::initializer_list<Entry> names = {});
    Changing(LeaseCache& cache, std::vector<InodeId> inodes);
    ~Changing();
    Changing(const Changing&) = delete;
    Changing& operator=(const Changing&) = delete;

   private:
    void Mark() CURVEFS_REQUIRES(cache_.mu_);

    LeaseCache& cache_;
    std::vector<InodeId> inodes_;
  };
  // Nothing is answered from here until as many Resume; which also clears.
  void Pause();
  void Resume();

  struct Counters {
    uint64_t hits = 0, misses = 0, news = 0, kept = 0;
  };
  Counters counters() const;

 private:
  struct Kept {
    InodeId inode;
    bool elsewhere = false;
  };
  struct Hash {
    using is_transparent = void;
    size_t operator()(std::string_view s) const { return std::hash<std::string_view>()(s); }
  };
  struct Directory {
    bool complete = false;  // there are no other names
    std::unordered_map<std::string, Kept, Hash, std::equal_to<>> names;
    std::vector<std::shared_ptr<const Page>> pages;
  };
  using Slots = std::array<uint64_t, 2048>;  // when something of theirs was dropped last, by a hash
  static uint64_t& SlotOf(Slots& slots, InodeId inode) {
    return slots[inode.value * 0x9E3779B97F4A7C15U >> 53];
  }
  void Tell(const std::vector<InodeId>& changed) CURVEFS_REQUIRES(mu_);
  bool Usable(InodeId inode) const CURVEFS_REQUIRES(mu_);
  bool ShouldRenew() CURVEFS_REQUIRES(mu_);
  void Drop(InodeId inode) CURVEFS_REQUIRES(mu_);
  void DropNames(InodeId dir) CURVEFS_REQUIRES(mu_);
  void DropPages(Directory* directory) CURVEFS_REQUIRES(mu_);
  void DropContent(InodeId inode) CURVEFS_REQUIRES(mu_);
  void Forget() CURVEFS_REQUIRES(mu_);
  void ForgetAll() CURVEFS_REQUIRES(mu_);
  void Put(const meta::Inode& inode) CURVEFS_REQUIRES(mu_);
  void PutName(Directory* directory, std::string_view name, const Kept& kept) CURVEFS_REQUIRES(mu_);
  void PutPage(Directory* directory, const std::shared_ptr<const Page>& page) CURVEFS_REQUIRES(mu_);
  void Bound() CURVEFS_REQUIRES(mu_);

  const Clock& clock_;
  // The last but those of the watcher, which is called under it: nobody relies on what is new before it
  // knows.
  mutable Mutex mu_;
  AttributeWatcher watcher_ CURVEFS_GUARDED_BY(mu_);
  uint64_t sequence_ CURVEFS_GUARDED_BY(mu_) = 1;
  uint64_t floor_ CURVEFS_GUARDED_BY(mu_) = 0;  // requests begun before that are not kept
  Slots inode_slots_ CURVEFS_GUARDED_BY(mu_){}, name_slots_ CURVEFS_GUARDED_BY(mu_){};
  Slots churn_ CURVEFS_GUARDED_BY(mu_){};      // how often ContentChurns will say yes
  size_t server_ CURVEFS_GUARDED_BY(mu_) = 0;  // whose lease it is
  uint64_t epoch_ CURVEFS_GUARDED_BY(mu_) = 0;
  SteadyTime until_ CURVEFS_GUARDED_BY(mu_){}, renew_at_ CURVEFS_GUARDED_BY(mu_){};  // at the earliest
  Duration renew_pause_ CURVEFS_GUARDED_BY(mu_){};
  std::map<size_t, uint64_t> lost_ CURVEFS_GUARDED_BY(mu_);  // by server, how often
  int paused_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::unordered_map<InodeId, int> changing_ CURVEFS_GUARDED_BY(mu_);
  std::unordered_map<InodeId, meta::Inode> inodes_ CURVEFS_GUARDED_BY(mu_);
  std::unordered_map<InodeId, Directory> directories_ CURVEFS_GUARDED_BY(mu_);
  size_t names_ CURVEFS_GUARDED_BY(mu_) = 0;
  std::unordered_map<InodeId, std::vector<std::shared_ptr<const Content>>> contents_ CURVEFS_GUARDED_BY(mu_);
  size_t records_ CURVEFS_GUARDED_BY(mu_) = 0;  // in them; one with much inline counts for several
  Counters counters_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::client
