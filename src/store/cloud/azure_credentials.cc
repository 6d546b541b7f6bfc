// The variables for a storage account are those of the Azure CLI. The other sources, and their order, are
// those of DefaultAzureCredential in the Azure Identity libraries.
#include <absl/strings/ascii.h>
#include <absl/strings/str_split.h>

#include "common/base/format.h"
#include "store/cloud/credential_providers.h"

namespace curvefs::store::cloud {
namespace {

constexpr const char* kStorageResource = "https://storage.azure.com/";

// Returns the fields of the connection string, with names in lower case, or else the equivalent variables.
Profile StorageAccount(const Environment& getenv) {
  Profile account;
  const std::string connection = Variable(getenv, {"AZURE_STORAGE_CONNECTION_STRING"});
  for (const auto field : absl::StrSplit(connection, ';', absl::SkipWhitespace())) {
    const std::pair<std::string, std::string> parts =
        absl::StrSplit(absl::StripAsciiWhitespace(field), absl::MaxSplits('=', 1));
    account[absl::AsciiStrToLower(parts.first)] = parts.second;
  }
  if (!account.empty()) return account;
  return {{"accountname", Variable(getenv, {"AZURE_STORAGE_ACCOUNT"})},
          {"accountkey", Variable(getenv, {"AZURE_STORAGE_KEY"})},
          {"sharedaccesssignature", Variable(getenv, {"AZURE_STORAGE_SAS_TOKEN"})},
          {"blobendpoint", Variable(getenv, {"AZURE_STORAGE_SERVICE_ENDPOINT"})}};
}

// Signs in to Microsoft Entra ID as an application. `form` has its secret or its federated token.
Result<Credentials> FromEntra(const Environment& getenv, Fields form) {
  const std::string tenant = Variable(getenv, {"AZURE_TENANT_ID"}),
                    client = Variable(getenv, {"AZURE_CLIENT_ID"});
  if (tenant.empty() || client.empty())
    return Fail(Code::kInvalid, "set AZURE_TENANT_ID and AZURE_CLIENT_ID too");
  std::string authority = Variable(getenv, {"AZURE_AUTHORITY_HOST"});
  if (authority.empty()) authority = "login.microsoftonline.com";
  if (authority.ends_with('/')) authority.pop_back();
  form.insert(form.end(), {{"grant_type", "client_credentials"},
                           {"client_id", client},
                           {"scope", std::string(kStorageResource) + ".default"}});
  return RequestAccessToken(fmt::format("{}{}/{}/oauth2/v2.0/token",
                                        authority.contains("://") ? "" : "https://", authority, tenant),
                            form);
}

Result<Credentials> FromFederatedToken(const Environment& getenv, Disk& disk, const std::string& file) {
  ASSIGN_OR_RETURN(std::string token, disk.ReadWholeFile(file, kMaxCredentialBytes));
  absl::StripAsciiWhitespace(&token);
  return FromEntra(getenv,
                   {{"client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"},
                    {"client_assertion", token}});
}

Result<Credentials> FromManagedIdentity(const Environment& getenv) {
  Fields fields{{"resource", kStorageResource}};
  if (const std::string client = Variable(getenv, {"AZURE_CLIENT_ID"}); !client.empty())
    fields.emplace_back("client_id", client);
  const std::string query = CanonicalQuery(fields);
  // App Service and Container Apps have their own endpoint.
  if (const std::string secret = Variable(getenv, {"IDENTITY_HEADER"}); !secret.empty()) {
    return FetchMetadataToken(Variable(getenv, {"IDENTITY_ENDPOINT"}) + "?api-version=2019-08-01&" + query,
                              {{"X-IDENTITY-HEADER", secret}});
  }
  const std::string host = Variable(getenv, {"AZURE_POD_IDENTITY_AUTHORITY_HOST"});
  return FetchMetadataToken(fmt::format("{}/metadata/identity/oauth2/token?api-version=2018-02-01&{}",
                                        host.empty() ? "http://169.254.169.254" : host, query),
                            {{"Metadata", "true"}});
}

class AzureChain final : public CredentialFinder {
 public:
  Result<Credentials> FindConfigured(const Environment& getenv, Disk& disk) const override {
    Profile account = StorageAccount(getenv);
    for (auto& [name, value] : account) absl::StripAsciiWhitespace(&value);
    if (const Credentials key{account["accountname"], account["accountkey"]}; !key.secret_key.empty()) {
      if (CheckCredentials(key).ok() && Base64Decode(key.secret_key)) return key;
      return Fail(
          Code::kInvalid,
          "an Azure account key must be in base64, and needs the account's name (AZURE_STORAGE_ACCOUNT)");
    }
    if (const std::string& sas = account["sharedaccesssignature"]; !sas.empty())
      return Credentials{.sas_token = sas.substr(sas.starts_with('?') ? 1 : 0)};
    if (const std::string secret = Variable(getenv, {"AZURE_CLIENT_SECRET"}); !secret.empty())
      return FromSource("AZURE_CLIENT_SECRET", FromEntra(getenv, {{"client_secret", secret}}));
    if (const std::string file = Variable(getenv, {"AZURE_FEDERATED_TOKEN_FILE"}); !file.empty())
      return FromSource("the workload identity in " + file, FromFederatedToken(getenv, disk, file));
    if (!Variable(getenv, {"AZURE_CLIENT_CERTIFICATE_PATH"}).empty())
      return Fail(Code::kNotSupported,
                  "AZURE_CLIENT_CERTIFICATE_PATH is not supported; unset it, and use the certificate with "
                  "'az login'");
    return Fail(
        Code::kNotFound,
        "no Azure credentials found; set AZURE_STORAGE_CONNECTION_STRING, run 'az login', or give the "
        "machine or pod an identity");
  }

  Result<Credentials> FindAmbient(const Environment& getenv) const override {
    auto managed = FromManagedIdentity(getenv);
    if (managed || managed.error().code() != Code::kNotFound) return managed;
    const auto output = RunCredentialCommand(
        fmt::format("! command -v az >/dev/null || az account get-access-token --output json --resource {}",
                    kStorageResource));
    if (output && output->empty()) return managed;
    return FromSource("'az account get-access-token'",
                      output ? ParseAccessToken(*output) : Fail(output.error()));
  }

  std::vector<std::string> Files(const Environment& getenv, Disk&) const override {
    Profile account = StorageAccount(getenv);
    if (!(account["accountkey"] + account["sharedaccesssignature"] +
          Variable(getenv, {"AZURE_CLIENT_SECRET"}))
             .empty())
      return {};
    const std::string token = Variable(getenv, {"AZURE_FEDERATED_TOKEN_FILE"});
    return {token.empty() ? SharedFile(getenv, "AZURE_CONFIG_DIR", "~/.azure") : token};
  }

  Result<std::string> DefaultEndpoint(const Environment& getenv, Disk&, std::string_view) const override {
    Profile account = StorageAccount(getenv);
    if (!account["blobendpoint"].empty()) return account["blobendpoint"];
    if (account["accountname"].empty()) {
      return Fail(Code::kInvalid,
                  "an az:// URL needs a storage account; set AZURE_STORAGE_ACCOUNT, or pass "
                  "--s3-endpoint https://ACCOUNT.blob.core.windows.net");
    }
    account.insert({{"defaultendpointsprotocol", "https"}, {"endpointsuffix", "core.windows.net"}});
    return account["defaultendpointsprotocol"] + "://" + account["accountname"] + ".blob." +
           account["endpointsuffix"];
  }
};

}  // namespace

const CredentialFinder& AzureCredentials() {
  static const CredentialFinder* const finder = new AzureChain;
  return *finder;
}

}  // namespace curvefs::store::cloud
