// Buckets connects a client to the buckets that it imports from and exports to, and reads foreign objects.
// The metadata has their addresses, and each client uses its own credentials. See docs/design/data.md.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "client/features/snapshots/snapshot_client.h"
#include "client/stores/objects.h"
#include "common/base/foreign_object.h"
#include "common/base/gcm.h"
#include "common/base/mutex.h"
#include "store/cloud/client.h"

namespace curvefs::fs {

struct Bucket {
  std::shared_ptr<store::cloud::Client> client;
  store::cloud::Location location;
  // Set if the file system's data store is in this bucket: the common start of its keys.
  std::optional<std::string> store_prefix;
};

// Thread-safe. The methods block, except for latency, stats and GiveUp.
class Buckets {
 public:
  // `store` and `options` are those of the file system's data store, and provide defaults.
  Buckets(Disk& disk, StoreUrl store, ObjectsOptions options)
      : disk_(disk), store_(std::move(store)), options_(std::move(options)) {}
  // Call it before Read and the methods for sources. `key` is that of an encrypted file system.
  void Attach(client::SnapshotClient& metadata, std::optional<DataKey> key);

  // Fills the empty fields from `earlier`, the profile, the data store and the environment, in that order.
  Result<proto::BucketAddress> Complete(proto::BucketAddress address,
                                        const proto::BucketAddress& earlier = {});
  // Sends no request to the bucket. Returns kAccessDenied if this client has no credentials for it.
  Result<Bucket> Open(const proto::BucketAddress& address);

  // These two need a token for the whole file system.
  Result<std::vector<proto::ImportSource>> ListSources();
  Status StoreSource(proto::ImportSource source);

  // An store::ForeignReader. Logs a failure, and returns kIo for it.
  Status Read(const store::ForeignBlock& block, uint64_t offset, std::span<char> out);
  Duration latency() const { return latency_; }  // Of the bucket that was read last, or 0.
  // The sum over all buckets, or nullopt if none has been opened.
  std::optional<store::cloud::ClientStats> stats();
  // Reads from the version of `object`, which has `size` bytes. Returns kNotFound if the bucket has lost it.
  Status ReadVersion(const Bucket& bucket, const ForeignObject& object, uint64_t size, uint64_t offset,
                     std::span<char> out);

  void GiveUp();  // Fails all current and future requests.

 private:
  Result<std::shared_ptr<store::cloud::Client>> Connect(const proto::BucketAddress& address,
                                                        const store::cloud::Location& location);
  std::string MacOf(const proto::ImportSource& source) const;
  Result<proto::ImportSource> DecodeSource(std::string_view value) const;
  Result<Bucket> OpenSource(uint64_t id, bool reload);

  Disk& disk_;
  const StoreUrl store_;
  const ObjectsOptions options_;
  client::SnapshotClient* metadata_ = nullptr;
  std::optional<DataKey> key_;
  std::atomic<Duration> latency_{};

  Mutex mu_;  // Not held during I/O.
  bool gave_up_ CURVEFS_GUARDED_BY(mu_) = false;
  // By the address without its prefix.
  std::map<std::string, std::shared_ptr<store::cloud::Client>> clients_ CURVEFS_GUARDED_BY(mu_);
  std::map<uint64_t, Bucket> sources_ CURVEFS_GUARDED_BY(mu_);
  // The version ids of some objects that are no longer current, by the encoded ForeignObject.
  std::map<std::string, std::string> version_ids_ CURVEFS_GUARDED_BY(mu_);
};

}  // namespace curvefs::fs
