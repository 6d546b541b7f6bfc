#include "common/base/directory_id.h"

#include <fcntl.h>
#include <sys/stat.h>

#include "common/base/hash.h"

namespace curvefs {

// The device number is left out because it can change at a reboot. The inode number is only a fallback
// because overlayfs and some network file systems do not preserve it across mounts.
std::string DirectoryId(const Disk& disk, const std::string& path) {
  struct statx st{};
  if (&disk != &Disk::Posix() || ::statx(AT_FDCWD, path.c_str(), 0, STATX_BTIME | STATX_INO, &st) != 0)
    return "path-" + std::to_string(Xxh3(path));
  if ((st.stx_mask & STATX_BTIME) == 0 || st.stx_btime.tv_sec == 0)
    return "inode-" + std::to_string(st.stx_ino);
  return "born-" + std::to_string(st.stx_btime.tv_sec) + "-" + std::to_string(st.stx_btime.tv_nsec);
}

}  // namespace curvefs
