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

}  // namespace

Result<std::shared_ptr<grpc::ChannelCredentials>> MakeChannelCredentials(const TlsFiles& tls,
                                                                         bool anonymous) {
  if (!tls.given()) return grpc::InsecureChannelCredentials();
  const bool has_certificate = !anonymous || !tls.cert.empty() || !tls.key.empty();
  if (has_certificate) RETURN_IF_ERROR(Check(tls));
  grpc::SslCredentialsOptions options;
  ASSIGN_OR_RETURN(options.pem_root_certs, ReadTlsFile(tls.ca));
  if (has_certificate) {
    ASSIGN_OR_RETURN(options.pem_cert_chain, ReadTlsFile(tls.cert));
    ASSIGN_OR_RETURN(options.pem_private_key, ReadTlsFile(tls.key));
  }
  return grpc::SslCredentials(options);
}

Result<std::shared_ptr<grpc::ServerCredentials>> MakeServerCredentials(const TlsFiles& tls) {
  if (!tls.given()) return grpc::InsecureServerCredentials();
  RETURN_IF_ERROR(Check(tls));
  grpc::SslServerCredentialsOptions options(GRPC_SSL_REQUEST_AND_REQUIRE_CLIENT_CERTIFICATE_AND_VERIFY);
  ASSIGN_OR_RETURN(options.pem_root_certs, ReadTlsFile(tls.ca));
  grpc::SslServerCredentialsOptions::PemKeyCertPair pair;
  ASSIGN_OR_RETURN(pair.cert_chain, ReadTlsFile(tls.cert));
  ASSIGN_OR_RETURN(pair.private_key, ReadTlsFile(tls.key));
  options.pem_key_cert_pairs.push_back(std::move(pair));
  return grpc::SslServerCredentials(options);
}

}  // namespace curvefs::net
