// Invitations, and the directory in which a client stores the credentials that it has obtained with one. See
// docs/design/cluster.md. The directory outlives the process, so that a client can return after its
// certificate has expired, or after the hosts in its invitation have been replaced.
//
// All functions are thread-safe, and several processes can share a directory. No error includes a secret.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "common/base/status.h"
#include "common/net/tls.h"
#include "meta/proto/membership.pb.h"

namespace curvefs::client {

// The text form is curvefs://CREDENTIAL@HOST:PORT,.../NAME. CREDENTIAL encodes the other fields in base64url.
struct Invitation {
  enum class Kind { kFileSystem, kHost, kAdministrator };

  // Returns the CREDENTIAL of `text`, or an empty view if it does not have the form of an invitation.
  static std::string_view CredentialOf(std::string_view text);
  // Accepts an invitation, or the path of a file that contains one. Returns kInvalid otherwise.
  static Result<Invitation> Read(const std::string& text);
  std::string ToString() const;

  Kind kind = Kind::kFileSystem;
  bool single_use = false;
  std::string secret;     // In the form of a token.
  std::string authority;  // See net::Authority::FingerprintOf.
  std::string servers;    // HOST:PORT,...
  std::string fs;         // Empty unless the kind is kFileSystem.
};

class MdsClient;
// Returns an invitation with the addresses and the authority of the cluster, to which the caller adds the
// secret. Returns kNotSupported if the cluster has no TLS, or if its servers are run separately. While the
// authority is being replaced, waits up to 30 seconds for the MDS to use the new one, and returns
// kUnavailable if it does not.
Result<Invitation> NewInvitation(MdsClient& mds, const net::TlsFiles& tls);

// Returns true if `source` is an invitation or a regular file. The source of a mount is otherwise a URL or a
// directory.
bool IsInvitationSource(const std::string& source);

// The options that take the place of an invitation.
struct InvitedAccess {
  std::string mds, fs, token_file;
  net::TlsFiles tls;
  std::string source() const { return "mds://" + mds + "/" + fs; }
};
// Creates the directory of an invitation if necessary. Contacts no server: MdsClient obtains the certificate.
// Returns kInvalid for the invitation of a host.
Result<InvitedAccess> OpenInvitation(const Invitation& invitation);

// Returns $CURVEFS_STATE_DIR, or else `for_root` or the directory curvefs in the user's XDG state directory.
std::string StateDirectory(const char* for_root);

// Returns the TLS files in a directory of credentials.
net::TlsFiles CredentialFiles(const std::string& dir);
// Writes the file that net::ReadKnownServers reads.
Status WriteKnownServers(const std::string& dir,
                         const google::protobuf::RepeatedPtrField<proto::Host>& hosts);

// The state of the directory that contains `tls`, if OpenInvitation has created it.
class Enrollment {
 public:
  static std::optional<Enrollment> Find(const net::TlsFiles& tls);

  bool usable() const;  // The certificate has not expired, and belongs to the current token.
  bool due() const;     // It is unusable, or a third of its lifetime has passed.
  uint64_t digest() const { return state_.digest(); }
  // Obtains a new certificate, and the current authority and addresses. Returns the errors of
  // MdsClient::Call.
  Status Renew(Duration timeout);

 private:
  std::string dir_, token_;
  proto::EnrollmentFile state_;
};

}  // namespace curvefs::client
