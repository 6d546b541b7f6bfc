#include "meta/model/file_locks.h"

#include <algorithm>
#include <map>
#include <utility>

namespace curvefs::meta {
namespace {

bool SameOwner(const FileLock& a, const FileLock& b) {
  return a.kind == b.kind && a.session == b.session && a.owner == b.owner;
}

bool Joinable(const FileLock& a, const FileLock& b) {
  const bool touch = a.Overlaps(b) || (a.last < b.begin && a.last + 1 == b.begin) ||
                     (b.last < a.begin && b.last + 1 == a.begin);
  return touch && SameOwner(a, b) && a.type == b.type && a.handle == b.handle && a.pid == b.pid;
}

}  // namespace

const FileLock* FileLocks::Conflict(const FileLock& wanted) const {
  if (wanted.type == LockType::kUnlock) return nullptr;
  const FileLock* lowest = nullptr;  // Programs enumerate locks by repeating F_GETLK after each result.
  for (const FileLock& held : locks_) {
    if (held.kind != wanted.kind || SameOwner(held, wanted) || !held.Overlaps(wanted)) continue;
    if (held.type != LockType::kWrite && wanted.type != LockType::kWrite) continue;
    if (lowest == nullptr || held.begin < lowest->begin) lowest = &held;
  }
  return lowest;
}

void FileLocks::Apply(const FileLock& lock) {
  std::vector<FileLock> pieces;  // The remainders of locks that are partly replaced.
  std::erase_if(locks_, [&](const FileLock& held) {
    if (!SameOwner(held, lock) || !held.Overlaps(lock)) return false;
    if (held.begin < lock.begin) {
      pieces.push_back(held);
      pieces.back().last = lock.begin - 1;
    }
    if (held.last > lock.last) {
      pieces.push_back(held);
      pieces.back().begin = lock.last + 1;
    }
    return true;
  });
  locks_.insert(locks_.end(), pieces.begin(), pieces.end());
  if (lock.type == LockType::kUnlock) return;
  FileLock joined = lock;
  std::erase_if(locks_, [&](const FileLock& held) {
    if (!Joinable(held, joined)) return false;
    joined.begin = std::min(joined.begin, held.begin);
    joined.last = std::max(joined.last, held.last);
    return true;
  });
  locks_.push_back(joined);
}

std::vector<size_t> FileLocks::AddAll(const std::vector<FileLock>& locks) {
  // For each kind and type, maps a start offset to the highest last byte of the locks that start at or before
  // it.
  std::map<std::pair<LockKind, LockType>, std::map<uint64_t, uint64_t>> reach;
  for (const FileLock& held : locks_) {
    uint64_t& last = reach[{held.kind, held.type}][held.begin];
    last = std::max(last, held.last);
  }
  for (auto& [sort, ends] : reach) {
    for (uint64_t furthest = 0; auto& [begin, last] : ends) last = furthest = std::max(furthest, last);
  }
  const auto meets = [&](const FileLock& lock, LockType type) {
    const auto& ends = reach[{lock.kind, type}];
    const auto behind = ends.upper_bound(lock.last);
    return behind != ends.begin() && std::prev(behind)->second >= lock.begin;
  };
  std::vector<size_t> conflicts;
  for (size_t i = 0; i < locks.size(); ++i) {
    const FileLock& lock = locks[i];
    if (lock.type == LockType::kUnlock) continue;
    if (meets(lock, LockType::kWrite) || (lock.type == LockType::kWrite && meets(lock, LockType::kRead)))
      conflicts.push_back(i);
    else
      locks_.push_back(lock);
  }
  return conflicts;
}

bool FileLocks::Drop(const std::function<bool(const FileLock&)>& which) {
  return std::erase_if(locks_, which) > 0;
}

}  // namespace curvefs::meta
