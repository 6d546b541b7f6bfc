// Usage: create_files MDS CLUSTER FS_ID TOP_INODE DIRECTORIES FILES_PER_DIRECTORY
//
// Creates directories of empty files with the metadata client of a mount, but without FUSE. That leaves most
// of a small machine's CPU to the metaservers. Prints one line per directory. bench/scale_up.py runs it.
#include <sys/stat.h>

#include <cstdio>
#include <string>

#include "client/meta/cluster_meta.h"
#include "client/meta/mds/mds_client.h"
#include "common/base/format.h"

namespace curvefs {
namespace {

Status CreateFiles(char** argv) {
  ASSIGN_OR_RETURN(const auto servers, client::ParseMdsList(argv[1]));
  ASSIGN_OR_RETURN(const auto mds, client::MdsClient::Create({.servers = servers}));
  const FsId fs(static_cast<uint32_t>(std::stoul(argv[3])));
  client::ClusterMetaOptions options;
  options.client.cluster = argv[2];
  options.client.fs = fs;
  options.client.owner = "create_files";
  options.delegations.enabled = true;
  options.find = [&] { return client::FindRoutes(*mds, fs.value); };
  ASSIGN_OR_RETURN(options.routes, options.find());
  ASSIGN_OR_RETURN(const auto meta, client::ClusterMeta::Open(std::move(options)));
  ASSIGN_OR_RETURN(const Layout layout, meta->FetchLayout());
  (void)layout;

  const InodeId top(std::stoull(argv[4]));
  const uint64_t directories = std::stoull(argv[5]), files = std::stoull(argv[6]);
  for (uint64_t d = 0; d < directories; ++d) {
    meta->RunMaintenance();
    ASSIGN_OR_RETURN(
        const meta::Inode dir,
        meta->Execute(meta::CreateOp{.parent = top, .name = fmt::format("d{}", d), .mode = S_IFDIR | 0755}));
    for (uint64_t i = 0; i < files; ++i) {
      const auto file = meta->Execute(
          meta::CreateOp{.parent = dir.id, .name = fmt::format("file{:06}", i), .mode = S_IFREG | 0644});
      if (!file) return file.error();
    }
    std::puts("created");
    std::fflush(stdout);
  }
  return meta->Sync();
}

}  // namespace
}  // namespace curvefs

int main(int argc, char** argv) {
  if (argc != 7) {
    std::fputs("usage: create_files MDS CLUSTER FS_ID TOP_INODE DIRECTORIES FILES_PER_DIRECTORY\n", stderr);
    return 2;
  }
  const curvefs::Status s = curvefs::CreateFiles(argv);
  if (!s.ok()) std::fprintf(stderr, "create_files: %s\n", s.ToString().c_str());
  return s.ok() ? 0 : 1;
}
