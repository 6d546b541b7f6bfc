// GroupReader finds an object in a cache group. It asks the object's owner, then its second owner, and leaves
// everything else to the caller's own access to the store. A failure of the group therefore fails no read.
#pragma once

#include <atomic>
#include <deque>
#include <functional>
#include <memory>

#include "client/features/cache_group/peers.h"
#include "store/cache/disk_cache_store.h"

namespace curvefs::group {

// Thread-safe. As a Warmable, it stands for the caches of all members.
class GroupReader final : public store::Warmable {
 public:
  struct Counters {
    std::atomic<uint64_t> hits{0};       // Reads of data that a member had cached.
    std::atomic<uint64_t> misses{0};     // Reads that needed the store.
    std::atomic<uint64_t> fallbacks{0};  // The misses that no member could serve.
    std::atomic<uint64_t> received_bytes{0}, corrupt_replies{0};
  };

  // `peers` must outlive the reader.
  explicit GroupReader(Peers& peers) : peers_(peers) {}

  // Returns a store that tries the group before `inner`. It must not outlive the reader.
  std::unique_ptr<store::ObjectStore> Wrap(std::unique_ptr<store::ObjectStore> inner);
  // For a member, whose `cache` must be the argument of Wrap. `find_writer` is MemberServer::FindWriter. Call
  // it before the first read.
  void SetOwnCache(store::DiskCacheStore* cache,
                   std::function<uint64_t(const store::ObjectName&)> find_writer);

  bool IsCached(const store::ObjectName& name) override;
  Status Warm(const store::ObjectName& name, uint32_t digest) override;
  bool Evict(const store::ObjectName& name) override;

  // Repeats the notices of recent writes for members that have just started.
  void AnnounceWritesTo(const std::set<uint64_t>& members);

  const Counters& counters() const { return counters_; }

 private:
  class Store;
  using Sink = std::function<void(std::string_view)>;

  // Passes the verified range, or the whole object if `n` is 0, to `sink`. Returns false if the caller must
  // read it through its own cache or from the store.
  bool Read(const store::ObjectName& name, uint32_t digest, uint64_t offset, size_t n, const Sink& sink);
  Result<Reply> ReadFrom(uint64_t member, CacheRequest request, CacheRequest::OnMiss on_miss,
                         const Sink& sink);
  Result<Reply> CallUntilDownloaded(uint64_t member, const CacheRequest& request);
  void AnnounceWrite(const store::ObjectName& name, const std::set<uint64_t>* only_to);
  void RecordWrite(const store::ObjectName& name);
  std::vector<uint64_t> OwnersOf(const store::ObjectName& name) const;
  bool IsSelf(uint64_t member) const { return cache_ != nullptr && member == peers_.view()->own_id; }

  Peers& peers_;
  store::DiskCacheStore* cache_ = nullptr;
  std::function<uint64_t(const store::ObjectName&)> find_writer_;
  Counters counters_;
  Mutex mu_;                                                       // A leaf in the lock order.
  std::deque<store::ObjectName> written_ CURVEFS_GUARDED_BY(mu_);  // The latest writes of a member.
};

}  // namespace curvefs::group
