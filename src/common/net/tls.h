// Mutual TLS 1.3 for connections. Both sides present a certificate from the cluster's certificate authority
// (CA).
#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "common/base/mutex.h"
#include "common/base/status.h"

struct ssl_st;
struct ssl_ctx_st;

namespace curvefs::net {

// Paths of PEM files.
struct TlsFiles {
  std::string ca;    // The trusted CA certificates. The system's trust store is not used.
  std::string cert;  // This process's certificate, followed by any intermediate certificates.
  std::string key;   // The certificate's private key.
  bool given() const { return !ca.empty() || !cert.empty() || !key.empty(); }
};

// Returns the MDS addresses in the file `servers` next to `files.cert`, which `curvefs server` and the
// holders of invitations keep current. Its first line lists the running MDS servers, and its second line the
// hosts that may run one later. Both lists are empty if there is no such file.
struct KnownServers {
  std::vector<std::string> current, all;
};
KnownServers ReadKnownServers(const TlsFiles& files);

// The loaded certificates and key, shared by all connections. A new connection loads the files again if they
// have changed and are usable. Thread-safe.
class TlsContext {
 public:
  // Returns kInvalid if a file is missing or not PEM, the key does not match the certificate, or the
  // certificate has expired.
  static Result<std::shared_ptr<TlsContext>> Load(const TlsFiles& files);
  // Returns a context without a certificate, for a dialer that knows a fingerprint. See TlsStream.
  static std::shared_ptr<TlsContext> Anonymous();
  ~TlsContext();

  // Replaces this process's certificate with a new, self-signed one, and returns its fingerprint. This lets a
  // process with a client-only certificate accept connections from peers that know the fingerprint. Call it
  // before the first connection. Returns kIo on failure.
  Result<std::string> UseTemporaryCertificate();

  // Returns a text that changes whenever one of the files does.
  std::string files_version() const;

 private:
  friend class TlsStream;
  TlsContext() = default;
  ssl_st* NewConnection() const;

  TlsFiles files_;
  mutable Mutex mu_;  // A leaf lock.
  mutable ssl_ctx_st* context_ CURVEFS_GUARDED_BY(mu_) = nullptr;
  mutable std::string loaded_version_ CURVEFS_GUARDED_BY(mu_);
  bool temporary_ CURVEFS_GUARDED_BY(mu_) = false;
};

// Like TlsContext::Load, but returns null (no TLS) if no file is given, and kInvalid if only some are.
Result<std::shared_ptr<TlsContext>> LoadTls(const TlsFiles& files);

// Returns true if the PEM certificate's extended key usage includes serverAuth or is absent. Client-only
// certificates are for mounts: their holders can neither act as servers nor administer the cluster.
bool MayServe(const std::string& pem);

// Returns when the first certificate in `files.cert` or `files.ca` expires, in seconds since the Unix epoch.
// Returns 0 if the files hold none. A certificate that renews itself counts only once its renewal is overdue.
int64_t CertificateExpiry(const TlsFiles& files);

inline constexpr std::string_view kAuthorityPrefix = "authority:";
inline constexpr char kForeignServerError[] =
    "the server has no valid certificate from the authority that the invitation names; it belongs to another "
    "cluster, or a clock is wrong";

// The error message for an administrative request that was made with a client-only certificate.
inline constexpr char kClientOnlyCertificateError[] =
    "the certificate is valid only for mounts (extended key usage clientAuth); administering the "
    "cluster requires a certificate that also has serverAuth";

// The TLS state of one connection. It does no I/O: the caller passes received bytes to Feed and sends the
// bytes from DrainOutput. Not thread-safe.
class TlsStream {
 public:
  // On the dialing side, `name` is the host name or IP address that the server's certificate must cover, or
  // the fingerprint that it must have: "sha256:" and 64 hexadecimal digits. It can also be the fingerprint of
  // an authority in the server's chain; see Authority::FingerprintOf.
  TlsStream(const TlsContext& context, bool dials, const std::string& name);
  ~TlsStream();

  // On the dialing side, before the handshake: offers an application protocol (ALPN, RFC 7301).
  void OfferProtocol(std::string_view name);
  // On the accepting side, before the handshake: does not ask the peer for a certificate.
  void AllowAnonymousPeer();
  void Feed(std::string_view bytes);
  // Advances the handshake and returns true once it is complete, after which Read and Write may be called. On
  // failure, returns kAccessDenied, and DrainOutput yields an alert for the peer.
  Result<bool> Handshake();
  // After the handshake: whether the peer's certificate may be used by a server. See MayServe.
  bool PeerMayServe() const;
  // After the handshake: whether the peer's certificate covers the given host name or IP address.
  bool PeerMatchesHost(const std::string& host) const;
  // Decrypts up to n bytes into `out` and returns their number, or 0 if more input is needed. Returns
  // kUnavailable if the peer has shut down cleanly.
  Result<size_t> Read(char* out, size_t n);
  Status Write(std::string_view bytes);
  // Appends the pending ciphertext to `out`.
  void DrainOutput(std::string* out);

 private:
  ssl_st* ssl_;
  std::string fingerprint_;  // Empty unless it takes the place of the CA.
};

}  // namespace curvefs::net
