// Access: decides which requests a metaserver accepts for file systems that require a token (AccessRules in
// meta/proto/copyset.proto). The rules are stored in DIR/access, which contains only hashes of tokens.
//
// Rules only accumulate, so an MDS that runs on a restored etcd cannot lift a restriction. A file system
// without rules requires no token. Thread-safe.
#pragma once

#include <atomic>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <string_view>

#include "common/base/clock.h"
#include "common/base/disk.h"
#include "common/base/mutex.h"
#include "common/base/status.h"
#include "meta/model/squash.h"
#include "meta/proto/heartbeat.pb.h"

namespace curvefs::metaserver {

class Access {
 public:
  // Loads the rules from DIR/access. A missing file means no rules; a malformed one gives kCorrupt.
  static Result<std::unique_ptr<Access>> Open(Disk& disk, const std::string& dir);

  // Merges `rules` into the current ones; a revocation always wins. The result is durable if the call
  // succeeds, and in force even if it fails. Blocks for the write.
  Status AddRules(const proto::AccessRules& rules);
  // Drops the rules of a deleted file system. Durability as for AddRules.
  Status RemoveFileSystem(const std::string& fs_uuid);
  // Returns the file systems, tokens and revocations that are in force here but missing from `base`.
  proto::AccessRules RulesMissingFrom(const proto::AccessRules& base) const;

  struct Request {
    uint32_t fs = 0;           // Used only in error messages.
    std::string_view fs_uuid;  // The file system of the copyset that the request addresses.
    std::string_view token;    // Empty if the request has none.
    bool mutates = false;      // The request modifies more than its own session.
    bool needs_rules = false;  // The file system is known to require a token.
  };
  struct Right {
    bool read_only = false;
    int64_t until = 0;  // The expiry time in Unix seconds; 0 means never.
    // Confines requests to a directory, such as "/a/b". May be null.
    std::shared_ptr<const std::string> subdir;
    meta::Squash squash;
    bool volume = false;          // See AccessRules.
    bool covers_tenants = false;  // Another token is for a directory below that of this one.
  };
  // Returns what the request's token grants, or kNotPermitted if it does not allow the request. Fails with
  // kUnavailable if the request needs rules that have not arrived yet.
  Result<Right> Check(const Request& request, Timestamp now) const;
  // Returns true if the token with this MetaTarget::principal has been revoked, and is valid nowhere.
  bool IsRevoked(uint64_t principal) const;

 private:
  using Rights = std::map<std::string, Right, std::less<>>;  // By the hash of the token.
  using Table = std::map<std::string, Rights, std::less<>>;  // By the UUID of the file system.
  struct FsRules {
    uint32_t fs_id = 0;
    bool is_fork = false;
    std::map<std::string, proto::AccessRules::Token> tokens;  // by hash, including revoked ones
  };
  using Rules = std::map<std::string, FsRules>;  // by UUID of the file system

  Access(Disk& disk, std::string path) : disk_(disk), path_(std::move(path)) {}
  static bool Merge(const proto::AccessRules& from, Rules* into);  // returns whether `into` changed
  void Enforce() CURVEFS_REQUIRES(rules_mu_);
  Status Store() CURVEFS_REQUIRES(rules_mu_);

  Disk& disk_;
  const std::string path_;
  mutable Mutex rules_mu_;  // held while the file is written; acquired before mu_
  Rules rules_ CURVEFS_GUARDED_BY(rules_mu_);
  bool dirty_ CURVEFS_GUARDED_BY(rules_mu_) = false;  // rules_ differs from the file
  std::atomic<bool> any_{false};
  mutable Mutex mu_;
  std::set<uint64_t> revoked_ CURVEFS_GUARDED_BY(mu_);
  std::shared_ptr<const Table> table_ CURVEFS_GUARDED_BY(mu_) = std::make_shared<const Table>();
};

}  // namespace curvefs::metaserver
