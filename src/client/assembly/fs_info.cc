#include "client/assembly/fs_info.h"

#include "common/base/format.h"
#include "common/base/printable.h"

namespace curvefs::fs {

Result<proto::FsInfo> FindFs(client::MdsClient& mds, const std::string& name) {
  proto::GetFsInfoRequest request;
  request.set_fs_name(name);
  auto reply = mds.Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", request);
  if (reply) return reply->fs();
  if (reply.error().code() != Code::kNotFound) return Fail(reply.error());
  return Fail(Code::kNotFound,
              fmt::format("there is no file system '{}'; 'curvefs fs list' shows the existing ones", name));
}

std::string DescribeMount(const proto::Mountpoint& mount) {
  return ToPrintable(mount.host()) + ":" + ToPrintable(mount.mount_dir());
}

std::string DescribeMounts(const proto::FsInfo& fs) {
  std::string text;
  for (const auto& mount : fs.mountpoints()) {
    text += (text.empty() ? "" : ", ") + DescribeMount(mount);
    // A mount without a session never expires.
    if (mount.client_uuid().empty()) {
      text += fmt::format(
          " by another program, whose record never expires; if that has exited, run "
          "'curvefs fs update {} --lost-mount HOST:DIR'",
          fs.fs_name());
    }
  }
  return text;
}

}  // namespace curvefs::fs
