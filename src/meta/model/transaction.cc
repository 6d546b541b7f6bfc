#include "meta/model/transaction.h"

#include <algorithm>
#include <map>
#include <set>

#include "common/base/bytes.h"
#include "common/base/protowire.h"
#include "meta/model/lock_guard.h"
#include "meta/model/well_formed.h"

namespace curvefs::meta {
namespace {

Status Invalid(const char* what) {
  return {Code::kInvalid, std::string("invalid cross-partition transaction: ") + what};
}

Status TransactionTooBig() {
  return {Code::kTooBig, "the cross-partition transaction has too many keys or bytes"};
}

Result<std::optional<Intent>> FindIntent(const Txn& txn, PartitionId partition, const TransactionId& id) {
  ASSIGN_OR_RETURN(const auto value, txn.view().FindValue(IntentKey(txn.fs().fs, partition, id)));
  if (!value) return std::nullopt;
  return DecodeIntent(*value);
}

Result<std::optional<Decision>> FindDecision(const Txn& txn, PartitionId partition, const TransactionId& id) {
  ASSIGN_OR_RETURN(const auto value, txn.view().FindValue(DecisionKey(txn.fs().fs, partition, id)));
  if (!value) return std::nullopt;
  return DecodeDecision(*value);
}

// ---- Validation of client input

bool IsTransactionalKind(KeyKind kind) {
  switch (kind) {
    case KeyKind::kInode:
    case KeyKind::kDentry:
    case KeyKind::kXattr:
    case KeyKind::kOrphan:
    case KeyKind::kTombstone:
    case KeyKind::kLink:
    case KeyKind::kQuota:
    case KeyKind::kSpace:
      return true;
    default:
      return false;
  }
}

struct KeyChecker {
  FsId fs;
  PartitionId partition;
  size_t keys = 0, bytes = 0;

  Status Key(std::string_view key, size_t value_bytes, ParsedKey* parsed) {
    ++keys;
    bytes += key.size() + value_bytes;
    if (!ParseKey(key, parsed)) return Invalid("a malformed key");
    if (parsed->fs != fs || parsed->partition != partition) return Invalid("a key of another partition");
    if (IsTransactionalKind(parsed->kind)) return {};
    if (parsed->kind != KeyKind::kMutex) return Invalid("a key that is not part of the namespace");
    return partition == PartitionId(0) ? Status() : Invalid("a mutex outside partition 0");
  }
};

bool IsDirectoryPrefix(std::string_view prefix, FsId fs, PartitionId partition) {
  return prefix.size() == kInodePrefix && prefix.starts_with(KindPrefix(fs, partition, KeyKind::kDentry));
}

Status CheckPart(FsId fs, PartitionId partition, const TransactionPart& part) {
  KeyChecker check{.fs = fs, .partition = partition};
  ParsedKey parsed;
  for (const Expectation& e : part.expected)
    RETURN_IF_ERROR(check.Key(e.key, e.value ? e.value->size() : 0, &parsed));
  for (const std::string& key : part.locked) RETURN_IF_ERROR(check.Key(key, 0, &parsed));
  for (const std::string& prefix : part.empty) {
    if (!IsDirectoryPrefix(prefix, fs, partition)) return Invalid("a malformed directory prefix");
  }
  Status failure;
  RETURN_IF_ERROR(kv::WriteBatch::ForEach(
      part.writes.encoded(), [&](kv::RecordType type, std::string_view key, std::string_view value) {
        if (!failure.ok()) return;
        failure = check.Key(key, value.size(), &parsed);
        if (!failure.ok()) return;
        if (parsed.kind == KeyKind::kMutex) failure = Invalid("a write of the mutex");
        if (type == kv::RecordType::kSet && failure.ok() && !IsWellFormed(parsed, value))
          failure = Invalid("a malformed record");
      }));
  RETURN_IF_ERROR(failure);
  if (check.keys + part.empty.size() > kMaxTransactionKeys || check.bytes > kMaxTransactionBytes)
    return TransactionTooBig();
  return {};
}

// ---- Steps

// Returns the attributes of a directory that do not change with its entries.
std::string StableAttributes(Inode dir) {
  dir.length = dir.version = 0;
  dir.nlink = dir.nlink > 0;
  dir.atime = dir.mtime = dir.ctime = {};
  return EncodeInode(dir);
}

std::optional<Inode> DecodeDirectory(std::string_view key, std::string_view value) {
  ParsedKey parsed;
  if (!ParseKey(key, &parsed) || parsed.kind != KeyKind::kInode) return std::nullopt;
  auto inode = DecodeInode(parsed.inode, value);
  return inode && inode->is_dir() ? std::optional(*std::move(inode)) : std::nullopt;
}

// Applies the difference between `base` and `written` to `current`.
Inode MergeDirectory(const Inode& base, const Inode& written, const Inode& current) {
  Inode merged = StableAttributes(base) == StableAttributes(written) ? current : written;
  merged.length = current.length + written.length - base.length;
  merged.nlink = current.nlink + written.nlink - base.nlink;
  merged.version = current.version + written.version - base.version;
  if (merged.nlink > 0) {  // A client of version 0.1.0 drops these fields, and no transaction changes them.
    merged.snapshots_digest = current.snapshots_digest;
    merged.snapshot_bytes = current.snapshot_bytes;
  }
  for (const auto time : {&Inode::atime, &Inode::mtime, &Inode::ctime}) {
    merged.*time = written.*time == base.*time   ? current.*time
                   : current.*time == base.*time ? written.*time
                                                 : std::max(current.*time, written.*time);
  }
  return merged;
}

struct PartKeys {
  std::set<std::string> locked, written;
  std::set<std::string> parents;   // Directory inodes that change only because their entries do. Not locked.
  kv::WriteBatch bases;            // See Intent.
  bool removes_snapshots = false;  // A client of version 0.1.0 does not check that.
};

// Returns whether the counters of `dir` include the entries that the part has read. If they do not, the reads
// are from different times, and the operation has stopped a counter at its minimum instead of decrementing
// it.
bool CountsExpectedEntries(const Inode& dir, const TransactionPart& part) {
  uint64_t entries = 0, subdirectories = 0;
  for (const Expectation& e : part.expected) {
    ParsedKey parsed;
    if (!e.value || !ParseKey(e.key, &parsed) || parsed.kind != KeyKind::kDentry || parsed.inode != dir.id)
      continue;
    ++entries;
    subdirectories += DecodeDentry(*e.value).value_or(Dentry()).type == S_IFDIR >> 12;
  }
  return dir.length >= entries && dir.nlink >= 2 + subdirectories;
}

PartKeys KeysOf(const TransactionPart& part) {
  PartKeys keys;
  std::set<InodeId> with_new_entries;
  std::map<std::string_view, Inode> directories;
  kv::WriteBatch::ForEachTrusted(
      part.writes.encoded(), [&](kv::RecordType, std::string_view key, std::string_view value) {
        keys.written.emplace(key);
        if (ParsedKey parsed; ParseKey(key, &parsed) && parsed.kind == KeyKind::kDentry)
          with_new_entries.insert(parsed.inode);
        if (const auto dir = DecodeDirectory(key, value)) directories[key] = *dir;
      });
  keys.locked = keys.written;
  for (const Expectation& e : part.expected) {
    keys.locked.insert(e.key);
    const auto base =
        e.value && directories.contains(e.key) ? DecodeDirectory(e.key, *e.value) : std::nullopt;
    if (!base) continue;
    keys.bases.Set(e.key, *e.value);
    keys.removes_snapshots |= base->snapshots_digest != 0 && directories[e.key].nlink == 0;
    if (!with_new_entries.contains(base->id) || !CountsExpectedEntries(*base, part) ||
        StableAttributes(*base) != StableAttributes(directories[e.key]))
      continue;
    keys.parents.insert(e.key);
    keys.locked.erase(e.key);
  }
  keys.locked.insert(part.empty.begin(), part.empty.end());
  keys.locked.insert(part.locked.begin(), part.locked.end());
  return keys;
}

// Checks that the transaction's reads are still valid and that no other transaction has locked its keys.
Status CheckState(const Txn& txn, PartitionId partition, const TransactionId& id, const TransactionPart& part,
                  const PartKeys& keys, LockedBy* by) {
  const LockGuard guard(txn.view(), txn.fs(), txn.now(), id);
  auto refused = [&](Status s) {
    if (s.code() == Code::kLocked) {
      *by = guard.by();
      by->partition = partition;
    }
    return s;
  };
  for (const auto* set : {&keys.locked, &keys.parents}) {
    for (const std::string& key : *set) {
      if (Status s = guard.CheckKey(key, true); !s.ok()) return refused(std::move(s));
    }
  }
  for (const Expectation& e : part.expected) {
    ASSIGN_OR_RETURN(const auto value, txn.view().FindValue(e.key));
    if (value == e.value) continue;
    const auto current =
        value && keys.parents.contains(e.key) ? DecodeDirectory(e.key, *value) : std::nullopt;
    const auto expected = DecodeDirectory(e.key, e.value.value_or(""));
    if (!current || !expected || StableAttributes(*current) != StableAttributes(*expected))
      return Code::kStale;
  }
  for (const std::string& prefix : part.empty) {
    // Scan through the guard, so that an entry that another transaction is about to add is a conflict.
    const auto first = guard.FirstKey(prefix);
    if (!first) return refused(first.error());
    if (!first->empty()) return Code::kStale;
  }
  if (keys.removes_snapshots) return {Code::kNotEmpty, "the directory has snapshots"};
  return {};
}

// Writes inodes and orphan marks through Txn, so that usage and new orphans are tracked. Returns false if the
// caller must write the record itself.
bool ApplyTracked(Txn& txn, std::string_view key, std::string_view value) {
  ParsedKey parsed;
  if (!ParseKey(key, &parsed)) return false;
  if (parsed.kind == KeyKind::kOrphan) {
    txn.PutOrphan(parsed.inode);
    return true;
  }
  if (!txn.fs().track_usage || parsed.kind != KeyKind::kInode) return false;
  auto inode = DecodeInode(parsed.inode, value);
  if (!inode) return false;
  (void)txn.GetInode(parsed.inode);
  txn.PutInode(*inode);
  return true;
}

// A new hard link needs the same space as in Link. Call this before the writes are applied.
void RequireSpaceForLink(Txn& txn, std::string_view writes) {
  std::optional<ParsedKey> added;
  bool moves = false;
  kv::WriteBatch::ForEachTrusted(writes, [&](kv::RecordType type, std::string_view key, std::string_view) {
    ParsedKey parsed;
    if (!ParseKey(key, &parsed) || parsed.kind != KeyKind::kLink) return;
    moves |= type == kv::RecordType::kDel;
    added = parsed;
  });
  if (!added || moves) return;
  if (const auto file = txn.GetInode(added->inode))
    txn.RequireSpaceFor({file->id, ShareOf(*file), ShareIn(added->parent, *file)});
}

void Apply(Txn& txn, std::string_view writes, std::string_view encoded_bases) {
  RequireSpaceForLink(txn, writes);
  std::map<std::string_view, std::optional<Inode>> bases;
  kv::WriteBatch::ForEachTrusted(encoded_bases,
                                 [&](kv::RecordType, std::string_view key, std::string_view value) {
                                   bases[key] = DecodeDirectory(key, value);
                                 });
  kv::WriteBatch::ForEachTrusted(
      writes, [&](kv::RecordType type, std::string_view key, std::string_view value) {
        if (type == kv::RecordType::kDel) return txn.Del(key);
        if (const auto written = bases[key] ? DecodeDirectory(key, value) : std::nullopt) {
          if (const auto current = txn.GetDirectory(written->id))
            return txn.PutInode(MergeDirectory(*bases[key], *written, *current));
        }
        if (!ApplyTracked(txn, key, value)) txn.Set(key, std::string(value));
      });
}

// Deletes the intent and its locks, except for locks that another transaction has taken since.
Status Release(Txn& txn, PartitionId partition, const TransactionId& id, const Intent& intent) {
  for (const std::string& key : intent.locked) {
    ASSIGN_OR_RETURN(const auto value, txn.view().FindValue(LockKey(key)));
    if (!value) continue;
    ASSIGN_OR_RETURN(const Lock lock, DecodeLock(*value));
    if (lock.txn == id) txn.Del(LockKey(key));
  }
  txn.Del(IntentKey(txn.fs().fs, partition, id));
  return {};
}

}  // namespace

Result<PartitionId> CheckReadable(FsId fs, std::string_view key) {
  ParsedKey parsed;
  if (!ParseKey(key, &parsed) || parsed.fs != fs || !IsTransactionalKind(parsed.kind))
    return Fail(Invalid("a read of a key that is not part of the namespace"));
  return parsed.partition;
}

Result<PartitionId> CheckReadable(FsId fs, std::string_view begin, std::string_view end) {
  const std::string_view prefix = begin.substr(0, std::min(begin.size(), kInodePrefix));
  if (prefix.size() < kInodePrefix || GetBe(begin.data(), 4) != fs.value || begin.size() > kMaxKey ||
      !IsTransactionalKind(static_cast<KeyKind>(begin[kKeyHeader - 1])) || end <= begin ||
      end > kv::PrefixEnd(prefix))
    return Fail(Invalid("a read of a range that does not belong to one inode"));
  return PartitionOfKey(begin);
}

Status Prepare(Txn& txn, PartitionId partition, const TransactionId& id, PartitionId coordinator,
               const TransactionPart& part, LockedBy* by) {
  RETURN_IF_ERROR(CheckPart(txn.fs().fs, partition, part));
  PartKeys keys = KeysOf(part);
  RETURN_IF_ERROR(CheckState(txn, partition, id, part, keys, by));
  ASSIGN_OR_RETURN(auto before, FindIntent(txn, partition, id));
  Intent intent = before ? *std::move(before) : Intent{.coordinator = coordinator, .since = txn.now()};
  if (intent.coordinator != coordinator) return Invalid("two coordinators");
  if (!part.writes.empty()) {
    intent.writes = part.writes.encoded();
    intent.bases = keys.bases.encoded();
  }
  kv::WriteBatch::ForEachTrusted(intent.writes, [&](kv::RecordType, std::string_view key, std::string_view) {
    keys.written.emplace(key);
  });
  keys.locked.insert(intent.locked.begin(), intent.locked.end());
  if (keys.locked.size() > 2 * kMaxTransactionKeys) return TransactionTooBig();
  intent.locked.assign(keys.locked.begin(), keys.locked.end());
  for (const std::string& key : intent.locked) {
    txn.Set(LockKey(key), EncodeLock({id, coordinator, intent.since, keys.written.contains(key)}));
  }
  txn.Set(IntentKey(txn.fs().fs, partition, id), EncodeIntent(intent));
  return {};
}

Status Commit(Txn& txn, PartitionId coordinator, const TransactionId& id, const TransactionPart& part,
              std::vector<PartitionId> participants, LockedBy* by) {
  RETURN_IF_ERROR(CheckPart(txn.fs().fs, coordinator, part));
  if (participants.size() > kMaxParticipants) return Invalid("too many participants");
  ASSIGN_OR_RETURN(const auto decision, FindDecision(txn, coordinator, id));
  if (decision && decision->committed) return {};
  if (decision) return {Code::kStale, "the transaction was aborted"};
  const PartKeys keys = KeysOf(part);
  RETURN_IF_ERROR(CheckState(txn, coordinator, id, part, keys, by));
  ASSIGN_OR_RETURN(const auto intent, FindIntent(txn, coordinator, id));
  if (intent) {
    Apply(txn, intent->writes, intent->bases);
    RETURN_IF_ERROR(Release(txn, coordinator, id, *intent));
  }
  Apply(txn, part.writes.encoded(), keys.bases.encoded());
  txn.Set(DecisionKey(txn.fs().fs, coordinator, id),
          EncodeDecision({true, txn.now(), std::move(participants)}));
  return {};
}

Status Finish(Txn& txn, PartitionId partition, const TransactionId& id, bool committed) {
  ASSIGN_OR_RETURN(const auto intent, FindIntent(txn, partition, id));
  if (!intent) return {};
  if (committed) Apply(txn, intent->writes, intent->bases);
  return Release(txn, partition, id, *intent);
}

Result<Decision> Resolve(Txn& txn, PartitionId coordinator, const TransactionId& id) {
  ASSIGN_OR_RETURN(auto decision, FindDecision(txn, coordinator, id));
  if (decision) return *std::move(decision);
  const Decision aborted{.committed = false, .made = txn.now(), .participants = {}};
  txn.Set(DecisionKey(txn.fs().fs, coordinator, id), EncodeDecision(aborted));
  // The outcome is known here, so release the coordinator's own intent at once.
  RETURN_IF_ERROR(Finish(txn, coordinator, id, false));
  return aborted;
}

Status Forget(Txn& txn, PartitionId coordinator, const TransactionId& id) {
  ASSIGN_OR_RETURN(const auto decision, FindDecision(txn, coordinator, id));
  if (!decision) return {};
  if (decision->committed || txn.now().ns - decision->made.ns >= kAbortRetention.count())
    txn.Del(DecisionKey(txn.fs().fs, coordinator, id));
  return {};
}

// ---- Cleanup

namespace {

template <typename Record>
Status ForEachOf(const Reader& reader, PartitionId partition, KeyKind kind,
                 Result<Record> (*decode)(std::string_view),
                 const std::function<bool(const TransactionId&, const Record&)>& visit) {
  const std::string begin = KindPrefix(reader.fs().fs, partition, kind);
  Status failure;
  RETURN_IF_ERROR(reader.view().ScanPrefix(begin, [&](std::string_view key, std::string_view value) {
    ParsedKey parsed;
    auto record = decode(value);
    if (!record || !ParseKey(key, &parsed)) {
      failure = record ? Status(Code::kCorrupt, "malformed key of a transaction record") : record.error();
      return false;
    }
    return visit(parsed.transaction, *record);
  }));
  return failure;
}

}  // namespace

std::vector<InodeId> DirectoriesOf(const Intent& intent) {
  std::vector<InodeId> directories;
  kv::WriteBatch::ForEachTrusted(intent.bases, [&](kv::RecordType, std::string_view key, std::string_view) {
    if (ParsedKey parsed; ParseKey(key, &parsed)) directories.push_back(parsed.inode);
  });
  return directories;
}

Result<std::map<InodeId, LockedBy>> PreparedDirectories(const Reader& reader, PartitionId partition,
                                                        Timestamp now) {
  std::map<InodeId, LockedBy> directories;
  RETURN_IF_ERROR(ForEachIntent(reader, partition, [&](const TransactionId& id, const Intent& intent) {
    const LockedBy by{id, intent.coordinator, partition, AgeOf(intent.since, now)};
    for (const InodeId dir : DirectoriesOf(intent)) {
      if (LockedBy& oldest = directories[dir]; oldest.age <= by.age) oldest = by;
    }
    return true;
  }));
  return directories;
}

Status ForEachIntent(const Reader& reader, PartitionId partition,
                     const std::function<bool(const TransactionId&, const Intent&)>& visit) {
  return ForEachOf<Intent>(reader, partition, KeyKind::kIntent, &DecodeIntent, visit);
}

Status ForEachDecision(const Reader& reader, PartitionId coordinator,
                       const std::function<bool(const TransactionId&, const Decision&)>& visit) {
  return ForEachOf<Decision>(reader, coordinator, KeyKind::kDecision, &DecodeDecision, visit);
}

}  // namespace curvefs::meta
