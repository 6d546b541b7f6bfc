#include "common/net/grpc/credentials.h"

#include <grpcpp/security/credentials.h>
#include <grpcpp/security/server_credentials.h>

#include <fstream>
#include <iterator>

#include "common/base/format.h"

namespace curvefs::net {
namespace {

Result<std::string> ReadTlsFile(const std::string& path) {
  std::ifstream in(path, std::ios::binary);
  if (!in) return Fail(Code::kInvalid, fmt::format("cannot read the TLS file '{}'", path));
  return std::string(std::istreambuf_iterator<char>(in), {});
}

// Validates the files up front. gRPC would report a bad file only at the first handshake, in its own log.
Status Check(const TlsFiles& tls) {
  auto loaded = LoadTls(tls);
  return StatusOnly(loaded);
}

void WatchFiles(const TlsFiles& tls, grpc::experimental::TlsCredentialsOptions* options) {
  options->set_certificate_provider(std::make_shared<grpc::experimental::FileWatcherCertificateProvider>(
      tls.key, tls.cert, tls.ca, /*refresh_interval_sec=*/1));
  options->watch_root_certs();
  options->watch_identity_key_cert_pairs();
}

}  // namespace

Result<std::shared_ptr<grpc::ChannelCredentials>> MakeChannelCredentials(const TlsFiles& tls,
                                                                         bool anonymous) {
  if (!tls.given()) return grpc::InsecureChannelCredentials();
  if (anonymous && tls.cert.empty() && tls.key.empty()) {
    grpc::SslCredentialsOptions options;
    ASSIGN_OR_RETURN(options.pem_root_certs, ReadTlsFile(tls.ca));
    return grpc::SslCredentials(options);
  }
  RETURN_IF_ERROR(Check(tls));
  grpc::experimental::TlsChannelCredentialsOptions options;
  WatchFiles(tls, &options);
  return grpc::experimental::TlsCredentials(options);
}

Result<std::shared_ptr<grpc::ServerCredentials>> MakeServerCredentials(const TlsFiles& tls, bool anonymous) {
  if (!tls.given()) return grpc::InsecureServerCredentials();
  RETURN_IF_ERROR(Check(tls));
  grpc::experimental::TlsServerCredentialsOptions options(nullptr);
  WatchFiles(tls, &options);
  options.set_cert_request_type(anonymous ? GRPC_SSL_REQUEST_CLIENT_CERTIFICATE_AND_VERIFY
                                          : GRPC_SSL_REQUEST_AND_REQUIRE_CLIENT_CERTIFICATE_AND_VERIFY);
  return grpc::experimental::TlsServerCredentials(options);
}

}  // namespace curvefs::net
