// Sources: AIP-4110 (Application Default Credentials), AIP-4112 (service account keys), AIP-4113 (gcloud),
// AIP-4115 (the metadata server) and AIP-4117 (external accounts).
#include <absl/strings/ascii.h>
#include <absl/strings/escaping.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>

#include <memory>

#include "common/base/fork_guard.h"
#include "common/base/format.h"
#include "store/cloud/credential_providers.h"
#include "store/cloud/json_fields.h"

namespace curvefs::store::cloud {
namespace {

constexpr const char* kStorageScope = "https://www.googleapis.com/auth/devstorage.read_write";
constexpr const char* kPlatformScope = "https://www.googleapis.com/auth/cloud-platform";

// Returns a JSON Web Token (RFC 7519) with an RS256 signature.
Result<std::string> SignJwt(const nlohmann::json& claims, const std::string& pem_key) {
  const std::string text = absl::WebSafeBase64Escape(R"({"alg":"RS256","typ":"JWT"})") + "." +
                           absl::WebSafeBase64Escape(claims.dump());
  const ForkGuard guard;
  const std::unique_ptr<BIO, decltype(&BIO_free)> pem(BIO_new_mem_buf(pem_key.c_str(), -1), BIO_free);
  char no_passphrase[] = "";
  const std::unique_ptr<EVP_PKEY, decltype(&EVP_PKEY_free)> key(
      PEM_read_bio_PrivateKey(pem.get(), nullptr, nullptr, no_passphrase), EVP_PKEY_free);
  const std::unique_ptr<EVP_MD_CTX, decltype(&EVP_MD_CTX_free)> context(EVP_MD_CTX_new(), EVP_MD_CTX_free);
  unsigned char signature[1024];
  size_t n = sizeof signature;
  if (key == nullptr || EVP_DigestSignInit(context.get(), nullptr, EVP_sha256(), nullptr, key.get()) != 1 ||
      EVP_DigestSign(context.get(), signature, &n, reinterpret_cast<const unsigned char*>(text.data()),
                     text.size()) != 1) {
    ERR_clear_error();
    return Fail(Code::kInvalid, "private_key is not an RSA key in PEM format");
  }
  return text + "." + absl::WebSafeBase64Escape(std::string(signature, signature + n));
}

// Returns the token of another identity provider, such as Kubernetes, that an external account exchanges.
Result<std::string> ReadSubjectToken(const nlohmann::json& source, Disk& disk) {
  const std::string file = JsonText(source, "file");
  ProviderRequest request{.method = "GET", .url = JsonText(source, "url")};
  if (source.contains("environment_id") || (file.empty() && request.url.empty()))
    return Fail(Code::kNotSupported, "credential_source must name a file or a URL that provides a token");
  const nlohmann::json &headers = JsonField(source, "headers"), &format = JsonField(source, "format");
  for (const auto& header : headers.items())
    request.headers.emplace_back(header.key(), JsonText(headers, header.key()));
  ASSIGN_OR_RETURN(std::string token,
                   file.empty() ? FetchBody(request) : disk.ReadWholeFile(file, kMaxCredentialBytes));
  absl::StripAsciiWhitespace(&token);
  if (JsonText(format, "type") != "json") return token;
  return JsonText(ParseJson(token), JsonText(format, "subject_token_field_name"));
}

// Returns a token of the identity in a credentials file, without any impersonation.
Result<Credentials> FetchAccountToken(const nlohmann::json& account, const char* scope, Disk& disk) {
  const auto field = [&](const char* name) { return JsonText(account, name); };
  const std::string type = field("type");
  const std::string url =
      field("token_uri").empty() ? "https://oauth2.googleapis.com/token" : field("token_uri");
  if (type == "service_account") {
    const int64_t now = Clock::System().Wall().sec();
    const nlohmann::json claims{
        {"iss", field("client_email")}, {"scope", scope}, {"aud", url}, {"iat", now}, {"exp", now + 3600}};
    ASSIGN_OR_RETURN(const std::string assertion, SignJwt(claims, field("private_key")));
    return RequestAccessToken(
        url, {{"grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"}, {"assertion", assertion}});
  }
  if (type == "authorized_user") {
    Fields form{{"grant_type", "refresh_token"}};
    for (const char* name : {"client_id", "client_secret", "refresh_token"})
      form.emplace_back(name, field(name));
    return RequestAccessToken(url, form);
  }
  if (type != "external_account")
    return Fail(Code::kNotSupported, fmt::format("credentials of the type '{}' are not supported", type));
  ASSIGN_OR_RETURN(const std::string subject,
                   ReadSubjectToken(JsonField(account, "credential_source"), disk));
  return RequestAccessToken(field("token_url"),
                            {{"grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"},
                             {"requested_token_type", "urn:ietf:params:oauth:token-type:access_token"},
                             {"audience", field("audience")},
                             {"scope", scope},
                             {"subject_token_type", field("subject_token_type")},
                             {"subject_token", subject}});
}

Result<Credentials> FromAccountFile(std::string_view text, Disk& disk) {
  const nlohmann::json account = ParseJson(text);
  if (!account.is_object()) return Fail(Code::kInvalid, "the file is not a JSON object");
  const std::string url = JsonText(account, "service_account_impersonation_url");
  if (url.empty()) return FetchAccountToken(account, kStorageScope, disk);
  ASSIGN_OR_RETURN(const Credentials source,
                   FetchAccountToken(account.value("source_credentials", account), kPlatformScope, disk));
  nlohmann::json body{{"scope", nlohmann::json::array({kStorageScope})}};
  if (account.contains("delegates")) body["delegates"] = account["delegates"];
  return FetchAccessToken(
      {.method = "POST",
       .url = url,
       .headers = {{"Authorization", "Bearer " + source.bearer_token}, {"Content-Type", "application/json"}},
       .body = body.dump()});
}

class GcsChain final : public CredentialFinder {
 public:
  Result<Credentials> FindConfigured(const Environment& getenv, Disk& disk) const override {
    if (!Variable(getenv, {"STORAGE_EMULATOR_HOST"}).empty()) return Credentials();
    const std::string file = AccountFile(getenv);
    const auto text = disk.ReadWholeFile(file, kMaxCredentialBytes);
    if (text || text.error().code() != Code::kNotFound || !Variable(getenv, {kFileVariable}).empty())
      return FromSource(file, text ? FromAccountFile(*text, disk) : Fail(text.error()));
    return Fail(Code::kNotFound,
                "no Google Cloud credentials found; set GOOGLE_APPLICATION_CREDENTIALS, run 'gcloud auth "
                "application-default login', or give the machine or pod a service account");
  }

  Result<Credentials> FindAmbient(const Environment& getenv) const override {
    const std::string host = Variable(getenv, {"GCE_METADATA_HOST"});
    return FetchMetadataToken(
        fmt::format("http://{}/computeMetadata/v1/instance/service-accounts/default/token",
                    host.empty() ? "169.254.169.254" : host),
        {{"Metadata-Flavor", "Google"}});
  }

  std::vector<std::string> Files(const Environment& getenv, Disk& disk) const override {
    const std::string file = AccountFile(getenv);
    const nlohmann::json account = ParseJson(disk.ReadWholeFile(file, kMaxCredentialBytes).value_or(""));
    return {file, JsonText(JsonField(account, "credential_source"), "file")};
  }

  Result<std::string> DefaultEndpoint(const Environment& getenv, Disk&, std::string_view) const override {
    const std::string emulator = Variable(getenv, {"STORAGE_EMULATOR_HOST"});
    return emulator.empty()           ? "https://storage.googleapis.com"
           : emulator.contains("://") ? emulator
                                      : "http://" + emulator;
  }

 private:
  static constexpr const char* kFileVariable = "GOOGLE_APPLICATION_CREDENTIALS";

  static std::string AccountFile(const Environment& getenv) {
    if (std::string file = Variable(getenv, {kFileVariable}); !file.empty()) return file;
    return SharedFile(getenv, "CLOUDSDK_CONFIG", "~/.config/gcloud") +
           "/application_default_credentials.json";
  }
};

}  // namespace

const CredentialFinder& GcsCredentials() {
  static const CredentialFinder* const finder = new GcsChain;
  return *finder;
}

}  // namespace curvefs::store::cloud
