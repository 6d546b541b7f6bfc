// `curvefs fs invite`, `token`, `keys` and `passphrase`.
#include <cstdio>
#include <memory>

#include "client/assembly/cluster_data.h"
#include "client/assembly/fs_info.h"
#include "common/config/values.h"
#include "store/codec/data_key.h"
#include "tools/admin/access.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/fs_source.h"
#include "tools/cli/invitations.h"
#include "tools/cli/output.h"
#include "tools/cli/recovery_key_command.h"
#include "tools/cli/table.h"

namespace curvefs::cli {
namespace {

struct TokenArgs : MdsArgs {
  admin::CreateTokenOptions options;
  uint32_t id = 0;
};

struct KeysArgs : MdsArgs {
  std::optional<std::string> s3_ca;
  bool read_only = false, maintenance = false;

  admin::S3KeysUser user() const {
    using enum admin::S3KeysUser;
    return maintenance ? kMaintenance : read_only ? kReadOnlyMounts : kMounts;
  }
};

config::ValueSink IdSink(std::optional<uint32_t>* id) {
  return config::ValueSink([id](const std::string& text) -> Status {
    return text.empty() ? Status() : config::ValueSink(&id->emplace()).Store(text);
  });
}

std::string TokenAccessText(const proto::FsToken& token) {
  std::string text = token.read_only() ? "read-only" : "read-write";
  if (!token.subdir().empty())
    text += fmt::format(", {} only{}", token.subdir(), token.confined() ? "" : " (enforced by the client)");
  if (token.has_squash()) {
    text += fmt::format(", {} squashed to {}:{}", token.squash().all() ? "all users" : "root",
                        token.squash().uid(), token.squash().gid());
  }
  if (token.serves_cache()) text += ", serves cache groups";
  if (token.single_use()) text += ", for one use and still unused";
  if (token.expires_s() == 0) return text + ", never expires";
  return fmt::format("{}, {} {}", text,
                     token.expires_s() <= Clock::System().Wall().sec() ? "expired" : "expires",
                     FormatTime(Timestamp::From(token.expires_s(), 0)));
}

Json TokenToJson(const proto::FsToken& token) {
  Json json = {{"id", token.token_id()},
               {"read_only", token.read_only()},
               {"created", JsonTime(Timestamp::From(token.created_s(), 0))},
               {"expires", nullptr},
               {"subdir", token.subdir()},
               {"confined", token.confined()},
               {"serve_cache", token.serves_cache()},
               {"unused", token.single_use()},
               {"comment", token.comment()}};
  if (token.expires_s() != 0) json["expires"] = JsonTime(Timestamp::From(token.expires_s(), 0));
  json["squash"] = !token.has_squash() ? "none" : token.squash().all() ? "all" : "root";
  if (token.has_squash()) {
    json["anon_uid"] = token.squash().uid();
    json["anon_gid"] = token.squash().gid();
  }
  return json;
}

Status RunTokenCreate(admin::Cluster& cluster, const TokenArgs& args) {
  ASSIGN_OR_RETURN(const proto::FsInfo before, fs::FindFs(cluster.mds(), args.fs));
  ASSIGN_OR_RETURN(const admin::CreatedToken token, admin::CreateToken(cluster, args.fs, args.options));
  Json json = TokenToJson(token.info);
  std::string text = fmt::format("created token {} of '{}': {}\n", token.info.token_id(), args.fs,
                                 TokenAccessText(token.info));
  if (args.options.output_file.empty()) {
    json["token"] = token.secret;
    text += token.secret + "\nThe token cannot be shown again. Store it in a file that only you can read.";
  } else {
    text += fmt::format("mount with: curvefs mount mds://{}/{} MNT --token-file {}", args.cluster.mds,
                        args.fs, args.options.output_file);
  }
  // The token is printed even without a confirmation, because it cannot be shown again.
  PrintResult(args.json, json, text);
  if (!before.require_token() && !before.has_volume() && !AnnounceRecoveryKey(cluster, args.fs).empty())
    std::fputs("Any earlier backups stay readable without it until the next backup replaces them.\n", stderr);
  return token.enforced;
}

Status RunTokenList(admin::Cluster& cluster, const TokenArgs& args) {
  ASSIGN_OR_RETURN(const auto all, admin::ListTokens(cluster, args.fs));
  Json json = Json::array();
  Table table({{"ID", Table::kRight}, {"CREATED"}, {"ACCESS"}, {"COMMENT"}});
  for (const auto& token : all.token()) {
    json.push_back(TokenToJson(token));
    table.AddRow(token.token_id(), FormatTime(Timestamp::From(token.created_s(), 0)), TokenAccessText(token),
                 token.comment());
  }
  if (args.json || !all.token().empty()) {
    args.json ? PrintJson(json) : table.Print();
    return {};
  }
  ASSIGN_OR_RETURN(const proto::FsInfo fs, fs::FindFs(cluster.mds(), args.fs));
  Print(
      "'{}' has no tokens{}\n", args.fs,
      fs.require_token() ? ", but requires one; create one to mount it" : " and can be mounted without one");
  return {};
}

Status RunTokenRevoke(admin::Cluster& cluster, const TokenArgs& args) {
  RETURN_IF_ERROR(admin::RevokeToken(cluster, args.fs, args.id));
  PrintResult(args.json, {{"revoked", args.id}, {"fs", args.fs}},
              fmt::format("token {} of '{}' is revoked; no metaserver accepts it", args.id, args.fs));
  return {};
}

void PrintKeysResult(const KeysArgs& args, bool stored) {
  if (args.maintenance) {
    return PrintResult(
        args.json, {{"fs", args.fs}, {"maintenance", true}, {"keys", stored}},
        fmt::format("the maintenance service of '{}' now gets {}", args.fs,
                    stored ? "separate S3 credentials from the MDS" : "the S3 credentials of the mounts"));
  }
  PrintResult(args.json, {{"fs", args.fs}, {"read_only", args.read_only}, {"keys", stored}},
              fmt::format("{} of '{}' {}", args.read_only ? "read-only mounts" : "read-write mounts", args.fs,
                          stored ? "now get their S3 credentials from the MDS"
                                 : "now need their own S3 credentials; running mounts are not affected"));
}

Status RunKeysSet(admin::Cluster& cluster, const KeysArgs& args) {
  RETURN_IF_ERROR(admin::SetS3Keys(cluster, args.fs, args.user(), args.s3_ca));
  PrintKeysResult(args, /*stored=*/true);
  return {};
}

Status RunKeysRemove(admin::Cluster& cluster, const KeysArgs& args) {
  RETURN_IF_ERROR(admin::RemoveS3Keys(cluster, args.fs, args.user()));
  PrintKeysResult(args, /*stored=*/false);
  return {};
}

Status RunFsInvite(admin::Cluster& cluster, const TokenArgs& args) {
  ASSIGN_OR_RETURN(const auto invited, InviteToFs(cluster, args.fs, args.options));
  const auto& [token, invitation] = invited;
  Json json = TokenToJson(token.info);
  const std::string& file = args.options.output_file;
  if (file.empty()) json["invitation"] = invitation;
  PrintResult(args.json, json,
              file.empty()
                  ? invitation
                  : fmt::format("wrote an invitation with token {} to {}", token.info.token_id(), file));
  if (const auto fs = fs::FindFs(cluster.mds(), args.fs);
      fs && args.options.read_only && fs->has_s3_keys() && !fs->has_s3_read_keys())
    PrintWarning(
        "read-only clients need their own S3 credentials, or those of 'curvefs fs keys set --read-only'");
  return token.enforced;
}

struct PassphraseArgs : MdsArgs {
  std::string old_file, new_file;
};

// Wraps the data key with the new passphrase. Succeeds without a change if it has that one already.
Result<std::string> Rewrap(const fs::FsDescription& description, const PassphraseArgs& args) {
  if (store::WrappedWith(description.wrapped_key) != "passphrase")
    return Fail(Code::kInvalid, args.fs + " is not encrypted with a passphrase");
  ASSIGN_OR_RETURN(const fs::Secret old,
                   fs::ReadSecret(Disk::Posix(), args.old_file, "", std::getenv(fs::kPassphraseVariable)));
  ASSIGN_OR_RETURN(const fs::Secret next, fs::ReadSecret(Disk::Posix(), args.new_file, "", nullptr));
  if (!old.given() || !next.given())
    return Fail(Code::kInvalid, "give both --encrypt-passphrase-file and --new-passphrase-file");
  const auto key = store::Unwrap(description.wrapped_key, description.uuid, old.passphrase);
  if (key) return store::WrapWithPassphrase(*key, description.uuid, next.passphrase);
  if (store::Unwrap(description.wrapped_key, description.uuid, next.passphrase))
    return description.wrapped_key;
  return Fail(key.error());
}

Status RunFsPassphrase(PassphraseArgs args) {
  ASSIGN_OR_RETURN(const std::string source, ResolveSource(args.fs, args.cluster.mds, Prefer::kName));
  if (IsStandaloneDir(source)) {
    ASSIGN_OR_RETURN(const auto dir, fs::FsDir::Open(Disk::Posix(), source, fs::FsDir::Create::kNo, {},
                                                     {.command = "fs passphrase"},
                                                     /*read_only=*/true));
    const auto wrapped = Rewrap(dir->description(), args);
    const Status stored = wrapped ? dir->SetWrappedKey(*wrapped) : wrapped.error();
    RETURN_IF_ERROR(dir->MarkClean());
    RETURN_IF_ERROR(stored);
  } else {
    RETURN_IF_ERROR(ResolveFsName(&args));
    ASSIGN_OR_RETURN(admin::Cluster cluster, admin::Cluster::Connect(args.cluster));
    proto::UpdateFsInfoRequest request;
    request.set_fs_name(args.fs);
    const auto update = [&] {
      return cluster.mds().Call<proto::UpdateFsInfoResponse>("MdsService/UpdateFsInfo", request);
    };
    ASSIGN_OR_RETURN(const auto current, update());
    ASSIGN_OR_RETURN(const fs::FsDescription description, fs::DescriptionOf(current.fs()));
    *request.mutable_codes() = current.fs().codes();
    request.mutable_codes()->set_key_version(current.fs().codes().key_version() + 1);
    ASSIGN_OR_RETURN(*request.mutable_codes()->mutable_wrapped_key(), Rewrap(description, args));
    RETURN_IF_ERROR(StatusOnly(update()));
  }
  PrintResult(args.json, {{"fs", args.fs}},
              "new mounts need the new passphrase; earlier backups and dumps still need the old one");
  return {};
}

void AddTokenOptions(Command& create, TokenArgs* args) {
  admin::CreateTokenOptions* options = &args->options;
  AddFsNameArgument(create, &args->fs);
  create.AddFlag("--read-only", &options->read_only, "Allow only read-only mounts.");
  const config::ValueSink lifetime([options](const std::string& text) -> Status {
    if (text.empty()) return {};
    ASSIGN_OR_RETURN(const Duration time, config::ParseDuration(text));
    options->lifetime = std::chrono::duration_cast<std::chrono::seconds>(time);
    return {};
  });
  create.AddOption("--expires", "TIME", lifetime,
                   "Lifetime of the token, such as 12h or 30d. By default, it never expires.");
  create.AddOption(
      "--subdir", "PATH", &options->subdir,
      "Confine the token to this directory, which becomes the root of its mounts. The metaservers "
      "deny access to everything else.");
  create.AddFlag("--trust-client", &options->trust_client,
                 "Let only the client enforce --subdir. This prevents mistakes, but does not stop a modified "
                 "client. For the fork of a directory, fsck, gc and backups need such a token.");
  create.AddFlag("--serve-cache", &options->serve_cache,
                 "Allow serving a disk cache to cache groups. Their clients trust such a member as they "
                 "trust the data store.");
  create.AddFlag("--root-squash", &options->root_squash,
                 "Treat root as the anonymous user on every mount that uses the token.");
  create.AddFlag("--all-squash", &options->all_squash,
                 "Treat all users as the anonymous user on every mount that uses the token.");
  create.AddOption("--anon-uid", "UID", IdSink(&options->anon_uid),
                   "The anonymous user. The default is 65534.");
  create.AddOption("--anon-gid", "GID", IdSink(&options->anon_gid),
                   "The anonymous group. The default is 65534.");
  create.AddOption("--comment", "TEXT", &options->comment, "A note that 'curvefs fs token list' shows.");
  create.AddOption("--out", "FILE", &options->output_file,
                   "Write the secret to this new file instead of printing it.");
}

}  // namespace

void AddInviteCommand(Command& parent) {
  auto args = std::make_shared<TokenArgs>();
  Command& command = parent.AddCommand("invite", "Create an invitation to mount a file system");
  command.SetDescription(
      "An invitation contains the addresses of the cluster, the fingerprint of its authority, and a new "
      "token. List and "
      "revoke it with 'curvefs fs token'.");
  AddTokenOptions(command, args.get());
  command.AddFlag("--once", &args->options.single_use,
                  "Let only the first user and machine that presents it use it. They can do so repeatedly.");
  SetMdsAction(command, args, &RunFsInvite);
  command.AddExample("curvefs fs invite home --subdir /alice --once --out alice.invitation");
}

void AddPassphraseCommand(Command& parent) {
  auto args = std::make_shared<PassphraseArgs>();
  Command& command = parent.AddCommand("passphrase", "Replace the passphrase of an encrypted file system");
  command.SetDescription(
      "The mounts of a cluster continue. A standalone file system must be unmounted. The key of the data "
      "does not change, "
      "so someone who has the old passphrase and an earlier backup can still decrypt all objects.");
  command.AddPositional("FS", &args->fs, "Name, URL or standalone directory of the file system.").Required();
  command.AddOption("--encrypt-passphrase-file", "FILE", &args->old_file,
                    "File with the current passphrase. Alternatively, set CURVEFS_PASSPHRASE.");
  command.AddOption("--new-passphrase-file", "FILE", &args->new_file, "File with the new passphrase.");
  AddMdsOptions(command, args.get());
  command.SetAction([args] { return RunFsPassphrase(*args); });
  command.AddExample(
      "curvefs fs passphrase home --encrypt-passphrase-file old.pass --new-passphrase-file new.pass");
}

void AddTokenCommand(Command& parent) {
  constexpr char kCreateExample[] =
      "curvefs fs token create home --out /etc/curvefs/home.token --mds 10.0.0.1:8300";
  auto args = std::make_shared<TokenArgs>();
  Command& group = parent.AddCommand("token", "Create, list and revoke the access tokens of a file system");
  group.AddExample(kCreateExample);

  Command& create = group.AddCommand("create", "Create an access token");
  create.SetDescription(
      "Once a file system has had a token, every mount needs one, even after all tokens are revoked. The "
      "cluster stores only a hash of the token, so it cannot show the token again.");
  AddTokenOptions(create, args.get());
  SetMdsAction(create, args, &RunTokenCreate);
  create.AddExample(kCreateExample);
  create.AddExample("curvefs fs token create home --read-only --expires 30d --comment 'web servers'");

  Command& list = group.AddCommand("list", "List the tokens, without their secrets");
  AddFsNameArgument(list, &args->fs);
  SetMdsAction(list, args, &RunTokenList);
  list.AddExample("curvefs fs token list home --mds 10.0.0.1:8300");

  Command& revoke = group.AddCommand("revoke", "Revoke a token, which cuts off the mounts that use it");
  AddFsNameArgument(revoke, &args->fs);
  revoke.AddPositional("ID", &args->id, "ID of the token, from 'curvefs fs token list'.").Required();
  SetMdsAction(revoke, args, &RunTokenRevoke);
  revoke.AddExample("curvefs fs token revoke home 3 --mds 10.0.0.1:8300");
}

void AddKeysCommand(Command& parent) {
  constexpr char kSetExample[] = "curvefs fs keys set home --mds 10.0.0.1:8300";
  auto args = std::make_shared<KeysArgs>();
  Command& group = parent.AddCommand("keys", "Manage the S3 credentials that the MDS distributes to mounts");
  group.AddExample(kSetExample);
  Command& set = group.AddCommand("set", "Store your current S3 credentials in the MDS");
  Command& remove = group.AddCommand("remove", "Remove the stored S3 credentials from the MDS");
  for (Command* command : {&set, &remove}) {
    AddFsNameArgument(*command, &args->fs);
    command->AddFlag(
        "--read-only", &args->read_only,
        "Act on the credentials for mounts with a read-only token. Those mounts never receive the "
        "read-write credentials.");
    command
        ->AddFlag("--maintenance", &args->maintenance,
                  "Act on the credentials for the maintenance service, which must allow deleting objects. "
                  "Mounts never receive them.")
        .Excludes("--read-only");
  }
  set.SetDescription(
      "The credentials are read from the environment or ~/.aws/credentials, and verified against the data "
      "store. The MDS encrypts them with its --master-key-file. A mount that has its own credentials uses "
      "those. Running mounts fetch the new credentials when S3 rejects the old ones.");
  AddS3CaOption(set, &args->s3_ca);
  SetMdsAction(set, args, &RunKeysSet);
  set.AddExample(kSetExample);
  set.AddExample("AWS_PROFILE=reader curvefs fs keys set home --read-only --mds 10.0.0.1:8300");
  SetMdsAction(remove, args, &RunKeysRemove);
  remove.AddExample("curvefs fs keys remove home --mds 10.0.0.1:8300");
}

}  // namespace curvefs::cli
