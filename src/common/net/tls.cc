#include "common/net/tls.h"

#include <absl/strings/str_split.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <sys/stat.h>

#include <algorithm>
#include <filesystem>
#include <fstream>

#include "common/base/fork_guard.h"
#include "common/base/format.h"
#include "common/net/authority.h"
#include "common/net/hello.h"

namespace curvefs::net {
namespace {

// Describes the oldest error in OpenSSL's error queue and clears the queue.
std::string PopOpenSslError() {
  const unsigned long error = ERR_get_error();  // NOLINT: OpenSSL's type.
  ERR_clear_error();
  if (error == 0) return "unknown OpenSSL error";
  const char* reason = ERR_reason_error_string(error);
  std::string text = reason ? reason : fmt::format("OpenSSL error {}", error);
  switch (ERR_GET_REASON(error)) {
    case SSL_R_TLSV1_ALERT_UNKNOWN_CA:
    case SSL_R_SSLV3_ALERT_BAD_CERTIFICATE:
    case SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED:
    case SSL_R_SSLV3_ALERT_CERTIFICATE_UNKNOWN:
      return text + " (the peer rejected this process's certificate; check --tls-cert)";
    case SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE:
    case SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED:
      return text + " (both sides must present a certificate)";
    default:
      return text;
  }
}

std::string TimeText(const ASN1_TIME* time) {
  BIO* bio = BIO_new(BIO_s_mem());
  char* data = nullptr;
  ASN1_TIME_print(bio, time);
  const long n = BIO_get_mem_data(bio, &data);  // NOLINT: OpenSSL returns long.
  std::string text(data, n > 0 ? static_cast<size_t>(n) : 0);
  BIO_free(bio);
  return text;
}

constexpr std::string_view kFingerprintPrefix = "sha256:";

// Returns an empty string on failure.
std::string FingerprintOf(const X509* certificate) {
  char hash[SHA256_DIGEST_LENGTH];
  if (certificate == nullptr ||
      X509_digest(certificate, EVP_sha256(), reinterpret_cast<unsigned char*>(hash), nullptr) != 1)
    return {};
  return std::string(kFingerprintPrefix) + HexEncode({hash, sizeof hash});
}

bool AllowsServerAuth(X509* certificate) {
  return certificate != nullptr && (X509_get_extended_key_usage(certificate) & XKU_SSL_SERVER) != 0;
}

// Returns true if the peer has a server's certificate from the authority with this fingerprint.
bool IsIssuedBy(SSL* ssl, const std::string& fingerprint) {
  STACK_OF(X509)* chain = SSL_get_peer_cert_chain(ssl);
  const std::unique_ptr<X509_STORE, decltype(&X509_STORE_free)> anchors(X509_STORE_new(), &X509_STORE_free);
  for (int i = 1; i < sk_X509_num(chain); ++i) {
    if (Authority::FingerprintOf(sk_X509_value(chain, i)) == fingerprint)
      X509_STORE_add_cert(anchors.get(), sk_X509_value(chain, i));
  }
  X509_STORE_set_flags(anchors.get(), X509_V_FLAG_PARTIAL_CHAIN);
  const std::unique_ptr<X509_STORE_CTX, decltype(&X509_STORE_CTX_free)> check(X509_STORE_CTX_new(),
                                                                              &X509_STORE_CTX_free);
  return X509_STORE_CTX_init(check.get(), anchors.get(), SSL_get0_peer_certificate(ssl), chain) == 1 &&
         X509_STORE_CTX_set_purpose(check.get(), X509_PURPOSE_SSL_SERVER) == 1 &&
         X509_verify_cert(check.get()) == 1;
}

using ContextPtr = std::unique_ptr<SSL_CTX, decltype(&SSL_CTX_free)>;

ContextPtr NewContext() {
  ContextPtr owner(SSL_CTX_new(TLS_method()), &SSL_CTX_free);
  SSL_CTX* context = owner.get();
  CURVEFS_CHECK(context != nullptr);
  SSL_CTX_set_min_proto_version(context, TLS1_3_VERSION);
  SSL_CTX_set_verify(context, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nullptr);
  SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS);
  // Connections are long-lived, so session resumption is not worth its tickets.
  SSL_CTX_set_num_tickets(context, 0);
  SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
  return owner;
}

Result<ContextPtr> LoadContext(const TlsFiles& files) {
  ContextPtr owner = NewContext();
  SSL_CTX* context = owner.get();
  auto bad = [](const char* what, const std::string& file) {
    return Fail(Code::kInvalid,
                fmt::format("cannot load the TLS {} '{}': {}", what, file, PopOpenSslError()));
  };
  if (SSL_CTX_load_verify_locations(context, files.ca.c_str(), nullptr) != 1)
    return bad("certificate authority file", files.ca);
  if (SSL_CTX_use_certificate_chain_file(context, files.cert.c_str()) != 1)
    return bad("certificate", files.cert);
  if (SSL_CTX_use_PrivateKey_file(context, files.key.c_str(), SSL_FILETYPE_PEM) != 1)
    return bad("key", files.key);
  if (SSL_CTX_check_private_key(context) != 1) return bad("key", files.key);
  const ASN1_TIME* end = X509_get0_notAfter(SSL_CTX_get0_certificate(context));
  if (X509_cmp_current_time(end) < 0) {
    return Fail(Code::kInvalid, fmt::format("the TLS certificate '{}' has expired (valid until {}); issue a "
                                            "new one from the cluster's CA",
                                            files.cert, TimeText(end)));
  }
  return owner;
}

// Returns a text that changes when one of the files does.
std::string VersionOf(const TlsFiles& files) {
  std::string version;
  for (const std::string* path : {&files.ca, &files.cert, &files.key}) {
    if (struct stat st{}; ::stat(path->c_str(), &st) == 0)
      version += fmt::format("{} {}.{} {} ", st.st_ino, st.st_mtim.tv_sec, st.st_mtim.tv_nsec, st.st_size);
  }
  return version;
}

int64_t UnixSeconds(const ASN1_TIME* time) {
  std::tm parts{};
  return ASN1_TIME_to_tm(time, &parts) == 1 ? timegm(&parts) : 0;
}

}  // namespace

KnownServers ReadKnownServers(const TlsFiles& files) {
  if (files.cert.empty()) return {};
  std::ifstream in(std::filesystem::path(files.cert).replace_filename("servers"));
  std::string current, later;
  std::getline(std::getline(in, current), later);
  const auto split = [](const std::string& list) {
    std::vector<std::string> addresses = absl::StrSplit(list, ',');
    std::erase_if(addresses, [](const std::string& address) { return !ParseAddress(address); });
    return addresses;
  };
  return {split(current), split(current + "," + later)};
}

Result<std::shared_ptr<TlsContext>> TlsContext::Load(const TlsFiles& files) {
  const ForkGuard guard;
  std::shared_ptr<TlsContext> tls(new TlsContext);
  tls->files_ = files;
  std::string version = VersionOf(files);
  Result<ContextPtr> loaded = LoadContext(files);
  // A renewal between the reads of the certificate and of its key makes them disagree.
  for (int attempt = 0; !loaded && attempt < 3 && version != VersionOf(files); ++attempt) {
    version = VersionOf(files);
    loaded = LoadContext(files);
  }
  ASSIGN_OR_RETURN(ContextPtr context, std::move(loaded));
  const MutexLock lock(tls->mu_);
  tls->loaded_version_ = std::move(version);
  tls->context_ = context.release();
  return tls;
}

std::shared_ptr<TlsContext> TlsContext::Anonymous() {
  const ForkGuard guard;
  std::shared_ptr<TlsContext> tls(new TlsContext);
  const MutexLock lock(tls->mu_);
  tls->context_ = NewContext().release();
  return tls;
}

std::string TlsContext::files_version() const {
  return VersionOf(files_);
}

ssl_st* TlsContext::NewConnection() const {
  const std::string version = VersionOf(files_);
  if (MutexLock lock(mu_); version == loaded_version_) return SSL_new(context_);
  // The files may be unusable because only one has been replaced so far. The next connection tries again.
  Result<ContextPtr> loaded = LoadContext(files_);
  const MutexLock lock(mu_);
  if (loaded) {
    if (temporary_)
      SSL_CTX_use_cert_and_key(loaded->get(), SSL_CTX_get0_certificate(context_),
                               SSL_CTX_get0_privatekey(context_), nullptr, /*override=*/1);
    SSL_CTX_free(std::exchange(context_, loaded->release()));  // Each connection has its own reference.
    loaded_version_ = version;
  }
  return SSL_new(context_);
}

Result<std::shared_ptr<TlsContext>> LoadTls(const TlsFiles& files) {
  if (!files.given()) return nullptr;
  if (files.ca.empty() || files.cert.empty() || files.key.empty()) {
    return Fail(Code::kInvalid,
                "--tls-ca, --tls-cert and --tls-key must be given together, because both sides of a "
                "connection present a certificate");
  }
  return TlsContext::Load(files);
}

Result<std::string> TlsContext::UseTemporaryCertificate() {
  const ForkGuard guard;
  const std::unique_ptr<EVP_PKEY, decltype(&EVP_PKEY_free)> key(EVP_EC_gen("P-256"), &EVP_PKEY_free);
  const std::unique_ptr<X509, decltype(&X509_free)> certificate(X509_new(), &X509_free);
  X509* const x = certificate.get();
  const MutexLock lock(mu_);
  temporary_ = true;
  // The context retains a certificate with another type of key, but the dialer's first choice is P-256.
  if (key && x != nullptr && X509_gmtime_adj(X509_getm_notBefore(x), 0) &&
      X509_gmtime_adj(X509_getm_notAfter(x), 0) && X509_set_pubkey(x, key.get()) == 1 &&
      X509_sign(x, key.get(), EVP_sha256()) > 0 &&
      SSL_CTX_use_cert_and_key(context_, x, key.get(), nullptr, /*override=*/1) == 1)
    return FingerprintOf(x);
  return Fail(Code::kIo, "failed to create a TLS certificate: " + PopOpenSslError());
}

TlsContext::~TlsContext() {
  const ForkGuard guard;
  SSL_CTX_free(context_);
}

TlsStream::TlsStream(const TlsContext& context, bool dials, const std::string& name) {
  const ForkGuard guard;
  ssl_ = context.NewConnection();
  CURVEFS_CHECK(ssl_ != nullptr);
  SSL_set_bio(ssl_, BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));
  if (!dials) {
    SSL_set_accept_state(ssl_);
    return;
  }
  SSL_set_connect_state(ssl_);
  if (name.starts_with(kFingerprintPrefix) || name.starts_with(kAuthorityPrefix)) {
    fingerprint_ = name;
    SSL_set_verify(ssl_, SSL_VERIFY_NONE, nullptr);  // The server must still prove that it has the key.
    return;
  }
  X509_VERIFY_PARAM* param = SSL_get0_param(ssl_);
  if (X509_VERIFY_PARAM_set1_ip_asc(param, name.c_str()) != 1) {
    ERR_clear_error();
    CURVEFS_CHECK(SSL_set1_host(ssl_, name.c_str()) == 1);
    SSL_set_tlsext_host_name(ssl_, name.c_str());
  }
}

TlsStream::~TlsStream() {
  const ForkGuard guard;
  SSL_free(ssl_);
}

void TlsStream::OfferProtocol(std::string_view name) {
  const std::string list = static_cast<char>(name.size()) + std::string(name);
  CURVEFS_CHECK(SSL_set_alpn_protos(ssl_, reinterpret_cast<const unsigned char*>(list.data()),
                                    static_cast<unsigned>(list.size())) == 0);
}

void TlsStream::AllowAnonymousPeer() {
  SSL_set_verify(ssl_, SSL_VERIFY_NONE, nullptr);
}

void TlsStream::Feed(std::string_view bytes) {
  const int n = BIO_write(SSL_get_rbio(ssl_), bytes.data(), static_cast<int>(bytes.size()));
  CURVEFS_CHECK(n == static_cast<int>(bytes.size()));  // A write to a memory BIO is never short.
}

Result<bool> TlsStream::Handshake() {
  const ForkGuard guard;
  const int r = SSL_do_handshake(ssl_);
  if (r == 1 && fingerprint_.starts_with(kAuthorityPrefix)) {
    if (IsIssuedBy(ssl_, fingerprint_)) return true;
    ERR_clear_error();
    return Fail(Code::kAccessDenied, kForeignServerError);
  }
  if (r == 1 && !fingerprint_.empty() && FingerprintOf(SSL_get0_peer_certificate(ssl_)) != fingerprint_)
    return Fail(Code::kAccessDenied,
                "TLS handshake failed: the server's certificate has another fingerprint");
  if (r == 1) return true;
  if (SSL_get_error(ssl_, r) == SSL_ERROR_WANT_READ) return false;
  std::string why = PopOpenSslError();
  if (long verify = SSL_get_verify_result(ssl_); verify != X509_V_OK)  // NOLINT: OpenSSL returns long.
    why += std::string(", ") + X509_verify_cert_error_string(verify);
  return Fail(Code::kAccessDenied, fmt::format("TLS handshake failed: {}", why));
}

bool TlsStream::PeerMayServe() const {
  return AllowsServerAuth(SSL_get0_peer_certificate(ssl_));
}

bool TlsStream::PeerMatchesHost(const std::string& host) const {
  X509* peer = SSL_get0_peer_certificate(ssl_);
  return peer != nullptr && (X509_check_ip_asc(peer, host.c_str(), 0) == 1 ||
                             X509_check_host(peer, host.data(), host.size(), 0, nullptr) == 1);
}

int64_t CertificateExpiry(const TlsFiles& files) {
  const bool renews = !ReadKnownServers(files).all.empty();
  const ForkGuard guard;
  int64_t first = 0;
  for (const std::string* path : {&files.cert, &files.ca}) {
    BIO* file = path->empty() ? nullptr : BIO_new_file(path->c_str(), "r");
    if (file == nullptr) continue;
    while (X509* certificate = PEM_read_bio_X509(file, nullptr, nullptr, nullptr)) {
      const int64_t end = UnixSeconds(X509_get0_notAfter(certificate));
      const int64_t lifetime =
          end - UnixSeconds(X509_get0_notBefore(certificate)) - Authority::kBackdating.count();
      if (end != 0 && !(renews && end - Clock::System().Wall().sec() > lifetime / 6))
        first = first == 0 ? end : std::min(first, end);
      X509_free(certificate);
    }
    BIO_free(file);
  }
  ERR_clear_error();
  return first;
}

bool MayServe(const std::string& pem) {
  BIO* bytes = BIO_new_mem_buf(pem.data(), static_cast<int>(pem.size()));
  X509* certificate = PEM_read_bio_X509(bytes, nullptr, nullptr, nullptr);
  const bool may = AllowsServerAuth(certificate);
  X509_free(certificate);
  BIO_free(bytes);
  return may;
}

Result<size_t> TlsStream::Read(char* out, size_t n) {
  const ForkGuard guard;
  const int r = SSL_read(ssl_, out, static_cast<int>(std::min<size_t>(n, 1 << 30)));
  if (r > 0) return static_cast<size_t>(r);
  switch (SSL_get_error(ssl_, r)) {
    case SSL_ERROR_WANT_READ:
      return 0;
    case SSL_ERROR_ZERO_RETURN:
      return Fail(Code::kUnavailable, "connection closed by peer");
    default:
      // In TLS 1.3, a client learns only at its first read that the server rejected its certificate.
      return Fail(Code::kAccessDenied, fmt::format("TLS read failed: {}", PopOpenSslError()));
  }
}

Status TlsStream::Write(std::string_view bytes) {
  const ForkGuard guard;
  while (!bytes.empty()) {
    const int r = SSL_write(ssl_, bytes.data(), static_cast<int>(std::min<size_t>(bytes.size(), 1 << 20)));
    if (r <= 0) return {Code::kIo, fmt::format("TLS write failed: {}", PopOpenSslError())};
    bytes.remove_prefix(static_cast<size_t>(r));
  }
  return {};
}

void TlsStream::DrainOutput(std::string* out) {
  BIO* bio = SSL_get_wbio(ssl_);
  char* data = nullptr;
  const long n = BIO_get_mem_data(bio, &data);  // NOLINT: OpenSSL returns long.
  if (n > 0) out->append(data, static_cast<size_t>(n));
  (void)BIO_reset(bio);
}

}  // namespace curvefs::net
