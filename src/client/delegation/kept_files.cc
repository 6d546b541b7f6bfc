#include "client/delegation/kept_files.h"

#include <utility>

#include "base/log.h"

namespace curvefs::client {
namespace {

constexpr uint64_t kNoVersion = uint64_t{1} << 63;  // Matches the version of no file.

}  // namespace

void DeferredFiles::AddFile(InodeId inode, uint64_t version) {
  MutexLock lock(files_mu_);
  kept_[inode] = version;
  any_ = true;
  ++files_kept_;
}

bool DeferredFiles::IsKept(InodeId inode) {
  MutexLock lock(files_mu_);
  return kept_.contains(inode);
}

bool DeferredFiles::StoreKept(const StoreFiles& store) {
  std::vector<InodeId> inodes;
  {
    MutexLock lock(files_mu_);
    for (const auto& [inode, version] : kept_) inodes.push_back(inode);
  }
  if (!store(inodes)) return false;
  MutexLock lock(files_mu_);
  for (const InodeId inode : inodes) kept_.erase(inode);  // Including those that had no dirty data.
  return true;
}

void DeferredFiles::ExposeKept() {
  MutexLock lock(files_mu_);
  exposed_.merge(kept_);
  kept_.clear();
  any_ = !exposed_.empty();
}

void DeferredFiles::VoidKept() {
  MutexLock lock(files_mu_);
  for (const auto& [inode, version] : std::exchange(kept_, {})) exposed_[inode] = kNoVersion;
}

bool DeferredFiles::IsVoid(InodeId inode) {
  MutexLock lock(files_mu_);
  const auto it = exposed_.find(inode);
  return it != exposed_.end() && it->second == kNoVersion;
}

Result<std::optional<uint64_t>> DeferredFiles::MayStore(InodeId inode, const VersionReader& version) {
  if (!any_) return std::nullopt;
  if (IsKept(inode)) {
    // Read the version first, so that the lease is known to have been valid when it was read.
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
  LogError(
      "discarded the data of a closed file because the lease expired and another mount may have modified it",
      {{"inode", inode}});
  return Fail(Code::kStale);
}

void DeferredFiles::Stored(InodeId inode) {
  if (!any_) return;
  MutexLock lock(files_mu_);
  kept_.erase(inode);
  exposed_.erase(inode);
  any_ = !kept_.empty() || !exposed_.empty();
}

// Advances the recorded version, unless another mount has modified the file too.
void DeferredFiles::Changed(InodeId inode, uint64_t length, uint64_t changes, uint64_t version) {
  if (!any_) return;
  MutexLock lock(files_mu_);
  for (auto* files : {&kept_, &exposed_}) {
    const auto it = files->find(inode);
    if (it == files->end()) continue;
    if (length == 0) {
      files->erase(it);  // Truncation has discarded the deferred data.
    } else if (it->second + changes == version) {
      it->second = version;
    }
  }
}

}  // namespace curvefs::client
