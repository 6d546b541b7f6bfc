#include "client/list_page.h"

namespace curvefs::client {

Result<std::vector<MetaClient::Listed>> ListPage(const meta::Reader& reader, InodeId dir, uint64_t cookie,
                                                 uint32_t max, bool with_inodes) {
  std::vector<MetaClient::Listed> page;
  if (max == 0) return page;
  RETURN_IF_ERROR(meta::ListDirectory(reader, dir, cookie, [&](const meta::ListedEntry& entry) {
    page.push_back({std::string(entry.name), entry.dentry, entry.cookie, {}});
    return page.size() < max;
  }));
  if (!with_inodes) return page;
  for (MetaClient::Listed& entry : page) {
    ASSIGN_OR_RETURN(entry.inode, reader.GetInode(entry.dentry.inode));
  }
  return page;
}

}  // namespace curvefs::client
