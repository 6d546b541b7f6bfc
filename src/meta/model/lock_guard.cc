#include "meta/model/lock_guard.h"

#include "common/base/bytes.h"

namespace curvefs::meta {

Status CheckPartitionPresent(const kv::View& view, FsId fs, PartitionId partition) {
  std::string value;
  Status s = view.Get(PartitionKey(fs, partition), &value);
  if (s.code() != Code::kNotFound) return s;
  if (partition != PartitionId(0)) return Code::kWrongPartition;
  s = view.Get(InodeKey(fs, kRootInode), &value);
  if (s.code() != Code::kNotFound) return s;
  s = view.Get(SuperBlockKey(fs), &value);
  if (s.ok()) return Code::kWrongPartition;
  return s.code() == Code::kNotFound ? Status() : s;
}

bool LockGuard::BelongsToFs(std::string_view key) const {
  return key.size() >= kKeyHeader && GetBe(key.data(), 4) == fs_.fs.value;
}

Status LockGuard::CheckPartitionOf(std::string_view key) const {
  if (partitions_ == Partitions::kAll || !BelongsToFs(key) ||
      static_cast<KeyKind>(key[kKeyHeader - 1]) == KeyKind::kSuperBlock)
    return {};
  const PartitionId partition = PartitionOfKey(key);
  for (const PartitionId known : present_) {
    if (known == partition) return {};
  }
  RETURN_IF_ERROR(CheckPartitionPresent(view_, fs_.fs, partition));
  present_.push_back(partition);
  return {};
}

// Sessions, counters and the records of transactions themselves are never locked.
bool LockGuard::IsLockable(std::string_view key) const {
  if (!BelongsToFs(key)) return false;
  switch (static_cast<KeyKind>(key[kKeyHeader - 1])) {
    case KeyKind::kLock:
    case KeyKind::kIntent:
    case KeyKind::kDecision:
    case KeyKind::kPartition:
    case KeyKind::kSuperBlock:
      return false;
    default:
      return true;
  }
}

bool LockGuard::PartitionHasLocks(std::string_view key) const {
  const PartitionId partition = PartitionOfKey(key);
  for (const Known& known : known_) {
    if (known.partition == partition) return known.locks;
  }
  // If the scan fails, assume that there are locks. Reading the specific lock then reports the error.
  const auto first = view_.FirstKey(KindPrefix(fs_.fs, partition, KeyKind::kLock));
  const bool any = !first || !first->empty();
  known_.push_back({partition, any});
  return any;
}

Status LockGuard::CheckLock(std::string_view key, const std::string& value, bool writing) const {
  auto lock = DecodeLock(value);
  if (!lock) return lock.error();
  if (self_ == lock->txn || (!writing && !lock->writes)) return {};
  by_ = {lock->txn, lock->coordinator, PartitionOfKey(key), AgeOf(lock->since, now_)};
  return Code::kLocked;
}

Status LockGuard::CheckKey(std::string_view key, bool writing) const {
  if (!IsLockable(key) || !PartitionHasLocks(key)) return {};
  ASSIGN_OR_RETURN(auto lock, view_.FindValue(LockKey(key)));
  if (lock) RETURN_IF_ERROR(CheckLock(key, *lock, writing));
  // A transaction that needs a directory to stay empty locks the prefix of its dentries.
  if (!writing || static_cast<KeyKind>(key[kKeyHeader - 1]) != KeyKind::kDentry || key.size() <= kInodePrefix)
    return {};
  ASSIGN_OR_RETURN(lock, view_.FindValue(LockKey(key.substr(0, kInodePrefix))));
  return lock ? CheckLock(key, *lock, writing) : Status();
}

Status LockGuard::Get(std::string_view key, std::string* value) const {
  RETURN_IF_ERROR(CheckPartitionOf(key));
  RETURN_IF_ERROR(CheckKey(key, false));
  return view_.Get(key, value);
}

Status LockGuard::Scan(std::string_view begin, std::string_view end, const Visitor& visit) const {
  RETURN_IF_ERROR(CheckPartitionOf(begin));
  if (!IsLockable(begin) || !PartitionHasLocks(begin)) return view_.Scan(begin, end, visit);
  // Check all locks in the range that the caller has seen, because a locked key may not exist yet.
  std::string last;
  bool stopped = false;
  RETURN_IF_ERROR(view_.Scan(begin, end, [&](std::string_view key, std::string_view value) {
    stopped = !visit(key, value);
    if (stopped) last = key;
    return !stopped;
  }));
  if (stopped) last.push_back('\0');
  Status conflict;
  const std::string locks_end =
      stopped ? LockKey(last) : kv::PrefixEnd(KindPrefix(fs_.fs, PartitionOfKey(begin), KeyKind::kLock));
  const std::string bounded = !stopped && !end.empty() && end.size() >= kKeyHeader &&
                                      PartitionOfKey(end) == PartitionOfKey(begin) &&
                                      end.substr(0, 4) == begin.substr(0, 4)
                                  ? LockKey(end)
                                  : locks_end;
  RETURN_IF_ERROR(view_.Scan(LockKey(begin), bounded, [&](std::string_view, std::string_view lock) {
    conflict = CheckLock(begin, std::string(lock), false);
    return conflict.ok();
  }));
  return conflict;
}

Status LockGuard::CheckDirectoryRename() const {
  std::string root;
  Status s = view_.Get(InodeKey(fs_.fs, kRootInode), &root);
  if (s.code() == Code::kNotFound) return Code::kWrongPartition;
  return s.ok() ? CheckKey(DirectoryRenameKey(fs_.fs), true) : s;
}

Status LockGuard::CheckWrites(const kv::WriteBatch& batch) const {
  Status conflict;
  kv::WriteBatch::ForEachTrusted(batch.encoded(),
                                 [&](kv::RecordType, std::string_view key, std::string_view) {
                                   if (conflict.ok()) conflict = CheckPartitionOf(key);
                                   if (conflict.ok()) conflict = CheckKey(key, true);
                                 });
  return conflict;
}

}  // namespace curvefs::meta
