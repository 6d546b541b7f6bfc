// The replicated records of delegations (docs/design/coherence.md), and the rule that decides what a
// delegation covers.
//
// A delegation gives one session exclusive use of a directory or a file. It covers:
//  - all records of that inode, including the entries of a directory;
//  - for a directory, all records of each non-directory whose CoveringDirectory() it is.
//
// The records belong to the copyset and not to a file system, like sessions, and they end with the session.
// The functions are pure. Those that decode return kCorrupt for malformed bytes.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/ids.h"
#include "common/base/status.h"
#include "meta/model/keys.h"
#include "meta/model/records.h"

namespace curvefs::meta {

// Returns the directory whose delegation covers `inode`: its primary parent. Returns 0 for a directory, an
// orphan, a file in another partition than that parent, and a file with an anchor.
inline InodeId CoveringDirectory(const Inode& inode) {
  if (inode.is_dir() || inode.nlink == 0 || inode.anchor ||
      PartitionOf(inode.parent) != PartitionOf(inode.id))
    return {};
  return inode.parent;
}

// Returns the inode that owns a key or key prefix of file system `fs`, if a delegation can cover records of
// that kind: inodes, dentries, chunk records, extended attributes and links. Otherwise returns 0.
InodeId OwnerOfKey(FsId fs, std::string_view key);
// Returns 0 as the kind of a key that is too short.
inline KeyKind KindOfKey(std::string_view key) {
  return key.size() < kKeyHeader ? KeyKind() : static_cast<KeyKind>(key[kKeyHeader - 1]);
}
// The inverse of LockKey.
inline std::string LockedKeyOf(std::string_view lock_key) {
  return std::string(lock_key.substr(0, kKeyHeader - 1)).append(lock_key.substr(kKeyHeader));
}

struct Delegation {
  InodeId parent;            // For a file, its CoveringDirectory() at the time of the grant.
  bool under_quota = false;  // Growth must be charged to the session's allowance.
};
std::string EncodeDelegation(const Delegation& delegation);
Result<Delegation> DecodeDelegation(std::string_view value);

// An amount of space, in the units of quotas.
struct Allowance {
  uint64_t bytes = 0;
  uint64_t inodes = 0;

  bool Contains(const Allowance& other) const { return other.bytes <= bytes && other.inodes <= inodes; }
  Allowance& operator+=(const Allowance& other) {
    bytes += other.bytes;
    inodes += other.inodes;
    return *this;
  }
  friend Allowance operator+(Allowance a, const Allowance& b) { return a += b; }
  // Subtracts each field, and stops at zero.
  friend Allowance operator-(const Allowance& a, const Allowance& b) {
    return {a.bytes - std::min(a.bytes, b.bytes), a.inodes - std::min(a.inodes, b.inodes)};
  }
  friend bool operator==(const Allowance&, const Allowance&) = default;
};

// The inode counters [begin, end) of one partition.
struct InodeRange {
  uint64_t begin = 0, end = 0;
};

// What a session may consume in one partition without asking the leader. Invariant: used <= granted.
struct DelegationAccount {
  uint64_t version = 0;               // Incremented by every update, so that a client can order replies.
  std::vector<InodeRange> inode_ids;  // Reserved and unused, in ascending order. They are never reissued.
  Allowance granted, used;            // Totals since the session began.
  std::vector<InodeId> quotas;        // The subjects against whose quotas granted - used is reserved.
  InodeId subtree;                    // The directory to which the session's token is confined, or 0.
  // If not empty, the allowance may be spent only on inodes whose user and group are both listed.
  std::vector<InodeId> owners;

  Allowance reserved() const { return granted - used; }
  // Consumes `counter` and all lower ones. Returns false, and changes nothing, if it is not reserved.
  bool ConsumeInodeId(uint64_t counter);
};
std::string EncodeAccount(const DelegationAccount& account);
Result<DelegationAccount> DecodeAccount(std::string_view value);

}  // namespace curvefs::meta
