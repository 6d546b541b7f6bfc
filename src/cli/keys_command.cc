// `curvefs fs keys`: the keys to S3 that the MDS hands to the mounts of a file system.
#include <CLI/CLI.hpp>
#include <cstdio>
#include <memory>

#include "cli/commands.h"
#include "cli/mds_args.h"
#include "fs/cluster_data.h"

namespace curvefs::cli {
namespace {

struct KeysArgs {
  MdsArgs mds;
  std::string fs, s3_ca;
  bool read_only = false;
};

// Those of this process, once they have opened the data: wrong ones would stop every mount.
Status FindKeys(const KeysArgs& args, const proto::FsInfo& fs, proto::S3Keys* out) {
  ASSIGN_OR_RETURN(const auto keys, fs::OwnS3Keys(Disk::Posix()));
  fs::ObjectsOptions way;
  if (!args.s3_ca.empty()) way.s3_ca = args.s3_ca;
  if (fs.unclaimed() && !args.read_only) RETURN_IF_ERROR(fs::ClaimData(Disk::Posix(), fs, way));
  if (const auto opened = fs::OpenData(Disk::Posix(), fs, way, args.read_only); !opened)
    return opened.error();
  out->set_access_key(keys.access_key);
  out->set_secret_key(keys.secret_key);
  out->set_session_token(keys.session_token);
  return {};
}

Status Change(const KeysArgs& args, bool set) {
  ASSIGN_OR_RETURN(auto mds, ConnectMds(args.mds));
  ASSIGN_OR_RETURN(const proto::FsInfo fs, FindFs(*mds, args.fs));
  proto::SetS3KeysRequest request;
  request.set_fs_name(args.fs);
  request.set_read_only(args.read_only);
  if (set && fs.has_s3()) RETURN_IF_ERROR(FindKeys(args, fs, request.mutable_keys()));
  if (const auto done = mds->Call<proto::SetS3KeysResponse>("MdsService/SetS3Keys", request); !done)
    return done.error();
  if (set && !args.mds.tls.given())
    std::fprintf(stderr, "warning: the cluster has no TLS, so whoever reaches an MDS can have these keys\n");
  if (set && !fs.require_token())
    std::fprintf(stderr,
                 "warning: the file system has no tokens, so every client of the cluster gets them\n");
  if (args.mds.json) {
    PrintJson({{"fs", args.fs}, {"read_only", args.read_only}, {"keys", set}});
  } else {
    std::printf(
        "mounts of '%s' %s %s\n", args.fs.c_str(),
        args.read_only ? "with a read-only token" : "that may write",
        set ? "get their keys from the MDS" : "need keys of their own; those that run keep what they have");
  }
  return {};
}

}  // namespace

void AddFsKeys(CLI::App& fs, int* exit_code) {
  auto args = std::make_shared<KeysArgs>();
  CLI::App* command = fs.add_subcommand("keys", "Have the MDS hand the keys to S3 to those who mount");
  command->require_subcommand(1);
  CLI::App* set =
      command->add_subcommand("set", "Give it the keys of this environment, or of ~/.aws/credentials");
  CLI::App* remove = command->add_subcommand("remove", "Have it forget them");
  for (CLI::App* sub : {set, remove}) {
    sub->add_option("NAME", args->fs, "The file system's name")->type_name("")->required();
    sub->add_flag("--read-only", args->read_only,
                  "Those for mounts with a read-only token, which never get the others");
    AddMdsOptions(*sub, &args->mds);
    sub->callback([=] { *exit_code = ExitCodeOf("fs keys " + sub->get_name(), Change(*args, sub == set)); });
  }
  set->add_option("--s3-ca", args->s3_ca, "Authorities that may vouch for the S3 server")->type_name("FILE");
  set->footer(
      "They are tried first, and kept encrypted by the --master-key-file of the MDS. A mount that finds "
      "keys\n"
      "of its own uses those. Mounts that run take new ones when S3 refuses the old.\n\nExamples:\n"
      "  curvefs fs keys set home --mds 10.0.0.1:8300\n"
      "  AWS_PROFILE=reader curvefs fs keys set home --read-only");
  remove->footer("Example:\n  curvefs fs keys remove home --mds 10.0.0.1:8300");
  command->footer("Example:\n  curvefs fs keys set home --mds 10.0.0.1:8300");
}

}  // namespace curvefs::cli
