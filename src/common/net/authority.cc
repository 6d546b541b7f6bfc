#include "common/net/authority.h"

#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>

#include <memory>

#include "common/base/fork_guard.h"
#include "common/base/format.h"
#include "common/base/private_path.h"

namespace curvefs::net {
namespace {

using KeyPtr = std::unique_ptr<EVP_PKEY, decltype(&EVP_PKEY_free)>;
using CertificatePtr = std::unique_ptr<X509, decltype(&X509_free)>;
using BioPtr = std::unique_ptr<BIO, decltype(&BIO_free)>;
using Extensions = std::vector<std::pair<int, std::string>>;  // By NID.

Status OpenSslError(const char* what) {
  const char* reason = ERR_reason_error_string(ERR_get_error());
  ERR_clear_error();
  return {Code::kIo, fmt::format("failed to {}: {}", what, reason ? reason : "unknown OpenSSL error")};
}

BioPtr PemReader(const std::string& pem) {
  return {BIO_new_mem_buf(pem.data(), static_cast<int>(pem.size())), &BIO_free};
}

// OpenSSL would otherwise ask on the terminal for the passphrase of a text that claims to be encrypted.
int NoPassphrase(char*, int, int, void*) {
  return -1;
}

CertificatePtr ParseCertificate(const std::string& pem) {
  return {PEM_read_bio_X509(PemReader(pem).get(), nullptr, &NoPassphrase, nullptr), &X509_free};
}

template <typename Write>
Result<std::string> ToPem(Write write) {
  const BioPtr bio(BIO_new(BIO_s_mem()), &BIO_free);
  if (write(bio.get()) != 1) return Fail(OpenSslError("encode a key or certificate as PEM"));
  char* data = nullptr;
  const auto size = static_cast<size_t>(BIO_get_mem_data(bio.get(), &data));
  return std::string(data, size);
}

// If `issuer` has no root yet, the certificate is self-signed.
Result<std::string> MakeCertificate(const Authority& issuer, const std::string& name,
                                    const std::string& public_key, std::chrono::seconds valid,
                                    const Extensions& extensions) {
  const ForkGuard guard;
  const KeyPtr key(PEM_read_bio_PUBKEY(PemReader(public_key).get(), nullptr, &NoPassphrase, nullptr),
                   &EVP_PKEY_free);
  if (!key) return Fail(Code::kInvalid, OpenSslError("parse the public key").message());
  const KeyPtr signer(PEM_read_bio_PrivateKey(PemReader(issuer.key).get(), nullptr, &NoPassphrase, nullptr),
                      &EVP_PKEY_free);
  const CertificatePtr root =
      issuer.root.empty() ? CertificatePtr(nullptr, &X509_free) : ParseCertificate(issuer.root);
  const CertificatePtr x(X509_new(), &X509_free);
  uint64_t serial = 0;
  if (!signer || !x || RAND_bytes(reinterpret_cast<unsigned char*>(&serial), sizeof serial) != 1)
    return Fail(OpenSslError("create a certificate"));
  ASN1_INTEGER_set_uint64(X509_get_serialNumber(x.get()), serial >> 1);
  X509_set_version(x.get(), 2);
  X509_gmtime_adj(X509_getm_notBefore(x.get()), -Authority::kBackdating.count());
  X509_gmtime_adj(X509_getm_notAfter(x.get()), valid.count());
  X509_set_pubkey(x.get(), key.get());
  X509_NAME_add_entry_by_txt(X509_get_subject_name(x.get()), "CN", MBSTRING_ASC,
                             reinterpret_cast<const unsigned char*>(name.substr(0, ub_common_name).c_str()),
                             -1, -1, 0);
  X509_set_issuer_name(x.get(), X509_get_subject_name(root ? root.get() : x.get()));
  X509V3_CTX context;
  X509V3_set_ctx(&context, root ? root.get() : x.get(), x.get(), nullptr, nullptr, 0);
  for (const auto& [nid, value] : extensions) {
    X509_EXTENSION* extension = X509V3_EXT_conf_nid(nullptr, &context, nid, value.c_str());
    const bool added = extension != nullptr && X509_add_ext(x.get(), extension, -1) == 1;
    X509_EXTENSION_free(extension);
    if (!added) return Fail(OpenSslError("add an extension to a certificate"));
  }
  if (X509_sign(x.get(), signer.get(), EVP_sha256()) == 0) return Fail(OpenSslError("sign a certificate"));
  return ToPem([&](BIO* out) { return PEM_write_bio_X509(out, x.get()); });
}

bool IsIpAddress(const std::string& host) {
  return host.find_first_not_of("0123456789.") == host.npos || host.contains(':');
}

}  // namespace

Result<KeyPair> NewKeyPair() {
  const ForkGuard guard;
  const KeyPtr key(EVP_EC_gen("P-256"), &EVP_PKEY_free);
  if (!key) return Fail(OpenSslError("generate a private key"));
  KeyPair pair;
  ASSIGN_OR_RETURN(pair.private_key, ToPem([&](BIO* out) {
                     return PEM_write_bio_PrivateKey(out, key.get(), nullptr, nullptr, 0, nullptr, nullptr);
                   }));
  ASSIGN_OR_RETURN(pair.public_key, ToPem([&](BIO* out) { return PEM_write_bio_PUBKEY(out, key.get()); }));
  return pair;
}

Result<Authority> Authority::Create(const std::string& name, std::chrono::seconds valid,
                                    const Authority* predecessor) {
  const Extensions extensions = {{NID_basic_constraints, "critical,CA:TRUE"},
                                 {NID_key_usage, "critical,keyCertSign,cRLSign"}};
  ASSIGN_OR_RETURN(const KeyPair pair, NewKeyPair());
  Authority made{.key = pair.private_key};
  ASSIGN_OR_RETURN(made.root, MakeCertificate(made, name, pair.public_key, valid, extensions));
  made.chain = made.root;
  if (predecessor == nullptr) return made;
  ASSIGN_OR_RETURN(made.chain, MakeCertificate(*predecessor, name, pair.public_key, valid, extensions));
  size_t end = 0;
  for (size_t i = 0; i < kMaxPredecessors && end != std::string::npos; ++i)
    end = predecessor->chain.find("-----BEGIN", end + 1);
  made.chain += predecessor->chain.substr(0, end);
  return made;
}

std::string Authority::FingerprintOf(const std::string& pem) {
  const ForkGuard guard;
  return FingerprintOf(ParseCertificate(pem).get());
}

std::string Authority::FingerprintOf(const X509* certificate) {
  char hash[SHA256_DIGEST_LENGTH];
  if (certificate == nullptr ||
      ASN1_item_digest(ASN1_ITEM_rptr(X509_PUBKEY), EVP_sha256(), X509_get_X509_PUBKEY(certificate),
                       reinterpret_cast<unsigned char*>(hash), nullptr) != 1)
    return {};
  return std::string(kAuthorityPrefix) + HexEncode({hash, sizeof hash});
}

bool Authority::HasSigned(const std::string& pem) const {
  const ForkGuard guard;
  const CertificatePtr issuer = ParseCertificate(root), certificate = ParseCertificate(pem);
  const bool verified =
      issuer && certificate && X509_verify(certificate.get(), X509_get0_pubkey(issuer.get())) == 1;
  ERR_clear_error();
  return verified;
}

Result<std::string> Authority::Sign(const std::string& public_key, const Subject& subject,
                                    std::chrono::seconds valid) const {
  Extensions extensions = {
      {NID_basic_constraints, "critical,CA:FALSE"},
      {NID_ext_key_usage, subject.use == Use::kClient ? "clientAuth" : "serverAuth,clientAuth"}};
  std::vector<std::string> names;
  for (const std::string& host : subject.hosts) names.push_back((IsIpAddress(host) ? "IP:" : "DNS:") + host);
  if (!names.empty()) extensions.emplace_back(NID_subject_alt_name, fmt::format("{}", fmt::join(names, ",")));
  ASSIGN_OR_RETURN(const std::string certificate,
                   MakeCertificate(*this, subject.name, public_key, valid, extensions));
  return certificate + chain;
}

Result<TlsFiles> Authority::Issue(const std::string& root_file, const std::string& file,
                                  const std::vector<std::string>& hosts, std::chrono::seconds valid,
                                  Use use) const {
  ASSIGN_OR_RETURN(const KeyPair pair, NewKeyPair());
  ASSIGN_OR_RETURN(const std::string certificate, Sign(pair.public_key, {hosts.front(), hosts, use}, valid));
  const TlsFiles files{.ca = root_file, .cert = file + ".pem", .key = file + ".key"};
  RETURN_IF_ERROR(WritePrivateFile(files.ca, root));
  RETURN_IF_ERROR(WritePrivateFile(files.cert, certificate));
  RETURN_IF_ERROR(WritePrivateFile(files.key, pair.private_key));
  return files;
}

}  // namespace curvefs::net
