#include "tools/cli/common_options.h"

#include "tools/cli/fs_source.h"

namespace curvefs::cli {

void AddJsonFlag(Command& command, bool* json) {
  command.AddFlag("--json", json, "Print the result as JSON.");
}

void AddFsNameArgument(Command& command, std::string* name) {
  command.AddPositional("NAME", name, "Name, URL or mount point of the file system.").Required();
}

void AddMdsAddressOption(Command& command, std::string* addresses) {
  command
      .AddOption("--mds", "HOST:PORT,...", addresses, "Addresses of one or more MDS servers of the cluster.")
      .OrEnvironment("CURVEFS_MDS");
  // SelectCredentials has already applied it.
  command
      .AddOption("--invitation", "FILE", config::ValueSink([](const std::string&) { return Status(); }),
                 "An invitation or its file, in place of the addresses, the certificate and the token.")
      .OrEnvironment("CURVEFS_INVITATION");
}

void AddClusterNameOption(Command& command, std::string* name) {
  command.AddOption("--cluster", "NAME", name, "Cluster name, if the metaservers were started with one.")
      .OrEnvironment("CURVEFS_CLUSTER");
}

void AddTlsOptions(Command& command, net::TlsFiles* tls) {
  command.AddOption("--tls-ca", "FILE", &tls->ca, "CA certificate (PEM) of a cluster that uses TLS.")
      .OrEnvironment("CURVEFS_TLS_CA");
  command.AddOption("--tls-cert", "FILE", &tls->cert, "Client certificate (PEM).")
      .OrEnvironment("CURVEFS_TLS_CERT");
  command.AddOption("--tls-key", "FILE", &tls->key, "Private key (PEM) for --tls-cert.")
      .OrEnvironment("CURVEFS_TLS_KEY");
}

void AddTokenFileOption(Command& command, config::ValueSink path) {
  command.AddOption("--token-file", "FILE", std::move(path),
                    "File with a token, if the file system requires one. Alternatively, set CURVEFS_TOKEN.");
}

void AddKeepKeysFlag(Command& command, bool* keep) {
  command.AddFlag("--no-share-keys", keep,
                  "Do not let the cluster distribute your S3 credentials. Each client then needs its own.");
}

void AddS3CaOption(Command& command, config::ValueSink path) {
  command.AddOption("--s3-ca", "FILE", std::move(path),
                    "CA certificates with which this command verifies the S3 server.");
}

void AddS3Options(Command& command, fs::ObjectsOptions* store, bool creating) {
  command.BeginSection("S3");
  command.AddOption("--s3-endpoint", "URL", &store->s3_endpoint,
                    creating ? "S3 server, as https://HOST or http://HOST:PORT. Defaults to Amazon S3."
                             : "New address of the S3 server. It must already hold the file system's data.");
  command.AddOption("--s3-region", "REGION", &store->s3_region,
                    creating ? "Region of the bucket. Defaults to us-east-1." : "New region of the bucket.");
  command
      .AddOption("--s3-style", "STYLE", &store->s3_style,
                 "Whether the bucket is addressed as HOST/BUCKET or as BUCKET.HOST.")
      .OneOf({"path", "virtual"});
  AddS3CaOption(command, &store->s3_ca);
  command.AddOption(
      "--s3-sse", "MODE", &store->s3_sse,
      "Server-side encryption of new objects: s3 (SSE-S3), kms or kms:KEY_ID (SSE-KMS), or default "
      "for the bucket's own setting.");
  command.AddOption(
      "--s3-storage-class", "CLASS", &store->s3_storage_class,
      "Storage class of new objects, such as STANDARD_IA, or default for the bucket's own setting.");
}

void AddMdsOptions(Command& command, MdsArgs* args) {
  command.BeginSection("Options");
  AddJsonFlag(command, &args->json);
  command.BeginSection("Connection");
  AddMdsAddressOption(command, &args->cluster.mds);
  command.AddOption("--timeout", "TIME", &args->cluster.timeout, "How long to wait for the cluster.");
  AddClusterNameOption(command, &args->cluster.name);
  AddTlsOptions(command, &args->cluster.tls);
}

Status ResolveFsName(MdsArgs* args) {
  constexpr std::string_view kScheme = "mds://";
  RETURN_IF_ERROR(CheckUnambiguous(args->fs, args->cluster.mds));
  ASSIGN_OR_RETURN(const std::string source, ResolveSource(args->fs, args->cluster.mds, Prefer::kName));
  if (const size_t slash = source.rfind('/'); source.starts_with(kScheme) && slash >= kScheme.size()) {
    args->cluster.mds = source.substr(kScheme.size(), slash - kScheme.size());
    args->fs = source.substr(slash + 1);
  } else if (!source.empty() && IsStandaloneDir(source)) {
    return {Code::kInvalid,
            fmt::format("{} is a standalone file system, but this command needs a cluster", source)};
  }
  return {};
}

void AddLiveOptions(Command& command, Duration* interval, uint64_t* count) {
  command.AddOption("--interval", "TIME", interval, "Time between updates.");
  command.AddOption("--count", "N", count, "Stop after this many updates.").InRange(1, 1'000'000);
}

Status CheckInterval(Duration interval) {
  if (interval >= std::chrono::milliseconds(100) && interval <= std::chrono::hours(1)) return {};
  return {Code::kInvalid, "--interval must be between 100ms and 1h"};
}

}  // namespace curvefs::cli
