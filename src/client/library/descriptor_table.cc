#include "client/library/descriptor_table.h"

#include <limits.h>

#include "common/base/fork_guard.h"

namespace curvefs::library {

Result<int> DescriptorTable::Add(const std::shared_ptr<OpenFile>& file) {
  const ForkSafeLock lock(mu_);
  if (files_.size() >= kMaxOpenFiles) return Fail(Code::kNoMemory, "the client has too many open files");
  do {
    last_ = last_ % INT_MAX + 1;
  } while (!files_.try_emplace(last_, file).second);
  return last_;
}

Result<std::shared_ptr<OpenFile>> DescriptorTable::Find(int fd) {
  const ForkSafeLock lock(mu_);
  const auto found = files_.find(fd);
  return found != files_.end() ? found->second : Fail(Code::kBadHandle);
}

Status DescriptorTable::Close(int fd) {
  Files::node_type removed;
  {
    const ForkSafeLock lock(mu_);
    removed = files_.extract(fd);
  }
  if (removed.empty()) return Code::kBadHandle;
  return removed.mapped() ? (*removed.mapped())->Flush() : Status();
}

Status DescriptorTable::CloseAll() {
  Files files;
  {
    const ForkSafeLock lock(mu_);
    files.swap(files_);
  }
  // After a failure, each further flush could take a whole timeout. The caller's shutdown tries once more.
  for (const auto& [fd, file] : files) RETURN_IF_ERROR(file ? (*file)->Flush() : Status());
  return {};
}

void DescriptorTable::InheritFrom(DescriptorTable& parent, Context& context) {
  Files files;
  int last;
  {
    const ForkSafeLock lock(parent.mu_);
    files = parent.files_;
    last = parent.last_;
  }
  for (auto& [fd, file] : files) {
    if (file) file = OpenFile::Reopen(context, **file);
  }
  const ForkSafeLock lock(mu_);
  files_ = std::move(files);
  last_ = last;
}

}  // namespace curvefs::library
