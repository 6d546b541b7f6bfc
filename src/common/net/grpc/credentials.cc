#include "common/net/grpc/credentials.h"

#include <absl/strings/str_replace.h>
#include <grpcpp/security/credentials.h>
#include <grpcpp/security/server_credentials.h>

#include <fstream>
#include <iterator>

#include "common/base/format.h"
#include "common/base/printable.h"
#include "common/net/grpc/unary_client.h"
#include "common/net/host_limit.h"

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
  return loaded ? Status() : loaded.error();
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

bool PeerMayServe(const grpc::ServerContextBase& context) {
  const auto peer = context.auth_context();
  const auto certificates = peer->FindPropertyValues("x509_pem_cert");
  if (certificates.empty()) return !peer->IsPeerAuthenticated();
  return MayServe({certificates.front().data(), certificates.front().size()});
}

Caller CallerOf(const grpc::ServerContextBase& context) {
  constexpr size_t kMaxNameBytes = 128;
  const auto printable = [](grpc::string_ref text) {
    return TruncatePrintable({text.data(), text.size()}, kMaxNameBytes);
  };
  // The peer is "ipv4:ADDRESS:PORT" or "ipv6:[ADDRESS]:PORT", whose brackets may be escaped.
  const std::string host(HostOf(context.peer()));
  Caller caller{.address = absl::StrReplaceAll(
                    host, {{"ipv4:", ""}, {"ipv6:", ""}, {"[", ""}, {"]", ""}, {"%5B", ""}, {"%5D", ""}})};
  caller.administrator = PeerMayServe(context);
  const auto user = context.client_metadata().find(kUserMetadataKey);
  if (user != context.client_metadata().end()) caller.description = printable(user->second) + " from ";
  caller.description += caller.address;
  if (const auto auth = context.auth_context()) {
    for (const grpc::string_ref& name : auth->FindPropertyValues("x509_common_name"))
      caller.description += " with certificate " + printable(name);
  }
  return caller;
}

}  // namespace curvefs::net
