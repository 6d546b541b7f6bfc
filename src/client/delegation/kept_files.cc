#include "client/delegation/kept_files.h"

#include <utility>

#include "base/log.h"

namespace curvefs::client {
namespace {

constexpr uint64_t kNoVersion = uint64_t{1} << 63;  // that any file has

}  // namespace

void KeptFiles::AddFile(InodeId inode, uint64_t version) {
  MutexLock lock(files_mu_);
  kept_[inode] = version;
  any_ = true;
  ++files_kept_;
}

bool KeptFiles::IsKept(InodeId inode) {
  MutexLock lock(files_mu_);
  return kept_.contains(inode);
}

bool KeptFiles::StoreKept(const StoreFiles& store) {
  std::vector<InodeId> inodes;
  {
    MutexLock lock(files_mu_);
    for (const auto& [inode, version] : kept_) inodes.push_back(inode);
  }
  if (!store(inodes)) return false;
  MutexLock lock(files_mu_);
  for (const InodeId inode : inodes) kept_.erase(inode);  // also those that had nothing left
  return true;
}

void KeptFiles::ExposeKept() {
  MutexLock lock(files_mu_);
  exposed_.merge(kept_);
  kept_.clear();
  any_ = !exposed_.empty();
}

void KeptFiles::VoidKept() {
  MutexLock lock(files_mu_);
  for (const auto& [inode, version] : std::exchange(kept_, {})) exposed_[inode] = kNoVersion;
}

bool KeptFiles::IsVoid(InodeId inode) {
  MutexLock lock(files_mu_);
  const auto it = exposed_.find(inode);
  return it != exposed_.end() && it->second == kNoVersion;
}

Result<std::optional<uint64_t>> KeptFiles::MayStore(InodeId inode, const AskVersion& version) {
  if (!any_) return std::nullopt;
  if (IsKept(inode)) {
    // In this order: the lease has held when the version was read.
    ASSIGN_OR_RETURN(const uint64_t own, version(/*exposed=*/false));
    RETURN_IF_ERROR(AwaitLease(inode));
    MutexLock lock(files_mu_);
    if (const auto it = kept_.find(inode); it != kept_.end() && !exposed_.contains(inode))
      return it->second = own;
  }
  uint64_t known = 0;
  {
    MutexLock lock(files_mu_);
    const auto it = exposed_.find(inode);
    if (it == exposed_.end()) return std::nullopt;
    known = it->second;
  }
  ASSIGN_OR_RETURN(const uint64_t now, version(/*exposed=*/true));
  if (now == known) return now;
  ++files_lost_;
  Log(LogLevel::kError,
      "what was written to inode " + std::to_string(inode.value) +
          " is lost: this mount was silent for too long, and others may have changed the file");
  return Fail(Code::kStale);
}

void KeptFiles::Stored(InodeId inode) {
  if (!any_) return;
  MutexLock lock(files_mu_);
  kept_.erase(inode);
  exposed_.erase(inode);
  any_ = !kept_.empty() || !exposed_.empty();
}

// What was kept back was based on the version before, unless others have changed the file too.
void KeptFiles::Changed(InodeId inode, uint64_t length, uint64_t changes, uint64_t version) {
  if (!any_) return;
  MutexLock lock(files_mu_);
  for (auto* files : {&kept_, &exposed_}) {
    const auto it = files->find(inode);
    if (it == files->end()) continue;
    if (length == 0) {
      files->erase(it);  // nothing is left of it
    } else if (it->second + changes == version) {
      it->second = version;
    }
  }
}

}  // namespace curvefs::client
