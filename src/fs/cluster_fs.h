// ClusterFs: a mount of a cluster's file system, whose metadata are in copysets, and whose data are in a
// directory that all its mounts reach, or in S3.
//
// By name (mds://) the MDS says where everything is, and keeps a record of the mount while it lasts. By
// metaservers (meta://) it is a file system of one copyset.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/disk.h"
#include "base/status.h"
#include "client/cluster_meta.h"
#include "client/delegation/content_lease.h"
#include "client/delegation/leased_meta.h"
#include "client/mds/mds_routes.h"
#include "client/mds/mds_session.h"
#include "client/mds/writeback_registry.h"
#include "client/rpc/freed_objects.h"
#include "fs/control_server.h"
#include "fs/data_stack.h"
#include "fs/mount_source.h"
#include "fs/objects.h"
#include "fs/trash_loop.h"
#include "object/object_store.h"
#include "vfs/vfs.h"

namespace curvefs::fs {

struct ClusterFsOptions {
  MountSource place;
  ObjectsOptions objects;  // of meta://: data is dir:PATH. By name: see cluster_data.h
  DataStackOptions stack;  // by name: codes, disk cache
  std::string mount_point;
  std::string cluster;         // its name, if it has one
  net::TlsFiles tls;           // all three, or none
  std::string token;           // of the file system, if it needs one
  std::string owner;           // of the session, for people
  Duration timeout{};          // of a call to the cluster while nobody answers; 0: for ever
  bool early_answers = false;  // CopysetClientOptions::early
  bool write_lease = false;    // client/delegation/leased_meta.h
  bool keep_back = true;       // client/delegation/content_lease.h
  // At the end, while uploads are waited for: called now and then; false leaves the rest for the next mount.
  std::function<bool(uint64_t objects, uint64_t bytes)> draining;
  data::DataOptions cache;
  vfs::VfsOptions vfs;
};

class ClusterFs {
 public:
  // kUnavailable: nobody answers. kInvalid: no such copyset, or no place for data. By name also as
  // MdsSession::Begin and OpenData.
  static Result<std::unique_ptr<ClusterFs>> Open(Disk& disk, ClusterFsOptions options);

  ~ClusterFs();

  // Stores what is dirty, and uploads what waits. On failure it may be called again.
  Status Shutdown();
  // Calls that wait for the cluster fail from now on, and uploads are left for the next mount.
  void GiveUp();

  vfs::Vfs& vfs() { return *vfs_; }
  client::MetaClient& meta() { return leased_ ? static_cast<client::MetaClient&>(*leased_) : *meta_; }
  object::DiskCacheStore* cache() { return cache_; }  // null: none
  InodeId root() const { return meta_->root(); }      // the directory that is mounted
  bool read_only() const { return read_only_; }       // as it was asked for, or all that the token allows
  // kReadOnly, with the remedy: it was opened read-only because another copy of the metadata owns the store.
  const Status& store_writable() const { return opened_.writable; }

 private:
  ClusterFs() = default;
  struct Found {
    FsId fs;
    client::Routes routes;
    std::function<Result<client::Routes>()> find;
    std::string facts;  // lines for .config
    bool far = false;   // it is in S3
    bool encrypted = false;
  };
  Result<Found> FindByCopyset(Disk& disk, const ClusterFsOptions& options);
  Result<Found> FindByName(Disk& disk, const ClusterFsOptions& options);
  Result<vfs::KeptBack*> UseLeases(const ClusterFsOptions& options);
  void StopCalls();
  Status FinishUploads();
  Result<InodeId> FindRootOf(const std::string& subdir);
  void Learn(const proto::FsInfo& fs);
  void FollowEndpoint(const proto::FsInfo& fs, const ObjectsOptions& overrides);

  Mutex news_mu_;  // a leaf
  bool takes_news_ CURVEFS_GUARDED_BY(news_mu_) = false;
  bool read_only_ = false;
  bool endpoint_failed_ = false;  // FollowEndpoint has logged a failure; only the session's thread uses it
  std::atomic<bool> gave_up_{false};
  std::function<bool(uint64_t objects, uint64_t bytes)> draining_;
  std::string place_;
  // In the order of construction; each uses those before it.
  ControlServer control_;
  std::unique_ptr<client::MdsClient> mds_;              // to ask again where copysets are
  std::unique_ptr<client::WritebackRegistry> waiting_;  // by name
  OpenedObjects opened_;                                // `store` has moved to objects_
  std::unique_ptr<object::ObjectStore> objects_;
  object::DiskCacheStore* cache_ = nullptr;  // within objects_
  std::unique_ptr<client::ClusterMeta> meta_;
  std::unique_ptr<client::LeasedMeta> leased_;     // null: no write leases
  std::unique_ptr<client::ContentLease> content_;  // null: what was written is stored when its file is closed
  std::unique_ptr<vfs::Vfs> vfs_;
  std::shared_ptr<client::MdsSession> session_;  // the store, which ends later, asks it for keys
  std::unique_ptr<client::FreedObjects> freed_;
  std::unique_ptr<TrashLoop> trash_;
};

}  // namespace curvefs::fs
