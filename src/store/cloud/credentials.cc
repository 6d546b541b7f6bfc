#include "store/cloud/credentials.h"

#include <absl/strings/match.h>

#include <algorithm>
#include <initializer_list>
#include <optional>

#include "common/base/format.h"
#include "store/cloud/credential_providers.h"

namespace curvefs::store::cloud {
namespace {

constexpr int kMaxRoleChain = 8;

std::string_view Trim(std::string_view text) {
  const size_t begin = text.find_first_not_of(" \t\r\n");
  if (begin == text.npos) return {};
  return text.substr(begin, text.find_last_not_of(" \t\r\n") - begin + 1);
}

std::string Setting(const Profile& profile, std::string_view name) {
  const auto found = profile.find(name);
  return found != profile.end() ? found->second : "";
}

constexpr std::string_view kHowTo =
    "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment, add the keys to "
    "~/.aws/credentials (AWS_PROFILE selects the profile), or give the machine or container a role";

Result<Credentials> KeysOf(const Profile& profile, std::string_view name) {
  Credentials keys{Setting(profile, "aws_access_key_id"), Setting(profile, "aws_secret_access_key"),
                   Setting(profile, "aws_session_token")};
  if (keys.access_key.empty() || keys.secret_key.empty()) {
    return Fail(Code::kInvalid,
                fmt::format("profile '{}' lacks {}", name,
                            keys.access_key.empty() ? "aws_access_key_id" : "aws_secret_access_key"));
  }
  if (Status s = CheckCredentials(keys); !s.ok())
    return Fail(s.code(), fmt::format("profile '{}': {}", name, s.message()));
  return keys;
}

// One search. The methods that return an optional return nullopt if their source is not configured.
class CredentialChain {
 public:
  CredentialChain(const Environment& getenv, Disk& disk) : getenv_(getenv), disk_(disk) {}

  Result<Credentials> Find() {
    if (auto found = FromEnvironment()) return *std::move(found);
    if (const std::string file = Get("AWS_WEB_IDENTITY_TOKEN_FILE"); !file.empty()) {
      const Profile role{{"role_arn", Get("AWS_ROLE_ARN")},
                         {"role_session_name", Get("AWS_ROLE_SESSION_NAME")}};
      if (role.at("role_arn").empty())
        return Fail(Code::kInvalid, "AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN; set both");
      return FromSource("the web identity in " + file, FromWebIdentity(role, file));
    }
    if (auto found = FromProfile(ProfileName(), /*required=*/!Get("AWS_PROFILE").empty(), 0))
      return *std::move(found);
    if (auto found = FromContainer()) return *std::move(found);
    const std::string file = CredentialsFile(getenv_);
    return Fail(Code::kNotFound,
                fmt::format("no S3 credentials found{}; {}",
                            file.empty() ? "" : " in the environment or in " + file, kHowTo));
  }

  std::string Default(std::initializer_list<const char*> variables, std::string_view setting) {
    const std::string value = Variable(getenv_, variables);
    return !value.empty() ? value : Setting(LoadProfile(ProfileName()).value_or(Profile()), setting);
  }
  std::string Region() { return Default({"AWS_REGION", "AWS_DEFAULT_REGION"}, "region"); }

 private:
  using Found = std::optional<Result<Credentials>>;

  std::string Get(const char* name) const { return Variable(getenv_, {name}); }
  std::string ProfileName() const { return Get("AWS_PROFILE").empty() ? "default" : Get("AWS_PROFILE"); }

  // Merges both files; the credentials file wins. Fails with kNotFound if neither has the profile.
  Result<Profile> LoadProfile(const std::string& name) {
    std::optional<Profile> merged;
    const std::string config = ConfigFile(getenv_);
    for (const auto& [file, section] :
         {std::pair(CredentialsFile(getenv_), name), std::pair(config, "profile " + name),
          std::pair(name == "default" ? config : "", name)}) {
      const auto text = file.empty() ? Fail(Code::kNotFound) : disk_.ReadWholeFile(file, kMaxCredentialBytes);
      if (!text && text.error().code() != Code::kNotFound) return Fail(text.error());
      auto profile = ParseProfile(text.value_or(""), section);
      if (!profile) continue;
      if (!merged) merged.emplace();
      merged->merge(*profile);
    }
    if (merged) return *std::move(merged);
    return Fail(Code::kNotFound,
                fmt::format("profile '{}' is in neither {} nor {}", name, CredentialsFile(getenv_), config));
  }

  Found FromEnvironment() const {
    const Credentials keys{Get("AWS_ACCESS_KEY_ID"), Get("AWS_SECRET_ACCESS_KEY"), Get("AWS_SESSION_TOKEN")};
    if (keys.access_key.empty() && keys.secret_key.empty()) return std::nullopt;
    if (keys.access_key.empty() || keys.secret_key.empty()) {
      return Fail(Code::kInvalid,
                  "the environment has only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; set both");
    }
    if (Status s = CheckCredentials(keys); !s.ok())
      return Fail(s.code(), "the S3 credentials in the environment are invalid: " + s.message());
    return keys;
  }

  Found FromProfile(const std::string& name, bool required, int depth) {
    const auto profile = LoadProfile(name);
    if (!profile && profile.error().code() == Code::kNotFound && !required) return std::nullopt;
    if (!profile) return FromSource("the shared files", Fail(profile.error()));
    const bool has_keys =
        profile->contains("aws_access_key_id") || profile->contains("aws_secret_access_key");
    // The source of a role may be the keys of the same profile.
    if (profile->contains("role_arn") && (depth == 0 || !has_keys))
      return FromSource(fmt::format("the role of profile '{}'", name), FromRole(*profile, depth));
    if (has_keys) return FromSource("the shared files", KeysOf(*profile, name));
    if (const std::string command = Setting(*profile, "credential_process"); !command.empty())
      return FromSource(fmt::format("the credential_process of profile '{}'", name),
                        RunCredentialProcess(command));
    if (profile->contains("sso_session") || profile->contains("sso_start_url")) {
      return Fail(
          Code::kNotSupported,
          fmt::format("profile '{0}' uses SSO; select another profile that has 'credential_process = aws "
                      "configure export-credentials --profile {0}'",
                      name));
    }
    return std::nullopt;
  }

  Result<Credentials> FromRole(const Profile& profile, int depth) {
    if (depth == kMaxRoleChain) return Fail(Code::kInvalid, "the source_profile settings form a cycle");
    if (profile.contains("mfa_serial"))
      return Fail(Code::kNotSupported, "a mount cannot ask for an MFA code");
    if (const std::string file = Setting(profile, "web_identity_token_file"); !file.empty())
      return FromWebIdentity(profile, file);
    const std::string source_profile = Setting(profile, "source_profile"),
                      kind = Setting(profile, "credential_source");
    const Found source = !source_profile.empty()  ? FromProfile(source_profile, /*required=*/true, depth + 1)
                         : kind == "Environment"  ? FromEnvironment()
                         : kind == "EcsContainer" ? FromContainer()
                         : kind == "Ec2InstanceMetadata" ? Found(FindInstanceCredentials(getenv_))
                                                         : std::nullopt;
    if (!source)
      return Fail(Code::kInvalid, "it has no source_profile or credential_source that provides credentials");
    return *source ? AssumeRole(RequestFor(profile), **source) : *source;
  }

  // Kubernetes replaces the token regularly, so it is read for each request.
  Result<Credentials> FromWebIdentity(const Profile& role, const std::string& token_file) {
    ASSIGN_OR_RETURN(const std::string token, disk_.ReadWholeFile(token_file, kMaxCredentialBytes));
    return AssumeRoleWithWebIdentity(RequestFor(role), Trim(token));
  }

  RoleRequest RequestFor(const Profile& role) {
    RoleRequest request{.endpoint = Default({"AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"}, "endpoint_url"),
                        .region = Region(),
                        .role_arn = Setting(role, "role_arn"),
                        .session_name = Setting(role, "role_session_name"),
                        .external_id = Setting(role, "external_id"),
                        .duration_seconds = Setting(role, "duration_seconds")};
    if (request.region.empty()) request.region = "us-east-1";
    if (request.session_name.empty()) request.session_name = "curvefs";
    if (request.endpoint.empty()) {
      request.endpoint = fmt::format("https://sts.{}.amazonaws.com{}", request.region,
                                     request.region.starts_with("cn-") ? ".cn" : "");
    }
    return request;
  }

  Found FromContainer() {
    const std::string relative = Get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    const std::string url =
        relative.empty() ? Get("AWS_CONTAINER_CREDENTIALS_FULL_URI") : "http://169.254.170.2" + relative;
    if (url.empty()) return std::nullopt;
    const std::string file = Get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
    const Result<std::string> token = file.empty() ? Get("AWS_CONTAINER_AUTHORIZATION_TOKEN")
                                                   : disk_.ReadWholeFile(file, kMaxCredentialBytes);
    return FromSource(
        "the container's endpoint",
        token ? FetchContainerCredentials(url, std::string(Trim(*token))) : Fail(token.error()));
  }

  const Environment& getenv_;
  Disk& disk_;
};

class AwsChain final : public CredentialFinder {
 public:
  Result<Credentials> FindConfigured(const Environment& getenv, Disk& disk) const override {
    return FindCredentials(getenv, disk);
  }
  Result<Credentials> FindAmbient(const Environment& getenv) const override {
    return FindInstanceCredentials(getenv);
  }
  std::vector<std::string> Files(const Environment& getenv, Disk&) const override {
    if (!Variable(getenv, {"AWS_ACCESS_KEY_ID"}).empty()) return {};
    return {CredentialsFile(getenv), ConfigFile(getenv), Variable(getenv, {"AWS_WEB_IDENTITY_TOKEN_FILE"}),
            Variable(getenv, {"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"})};
  }
  Result<std::string> DefaultEndpoint(const Environment& getenv, Disk& disk,
                                      std::string_view region) const override {
    const std::string configured = FindS3Endpoint(getenv, disk);
    return configured.empty() ? Endpoint::OfAws(region).ToString() : configured;
  }
};

}  // namespace

const CredentialFinder& CredentialsOf(Provider provider) {
  static const CredentialFinder* const aws = new AwsChain;  // A renewal can outlast the static destructors.
  return provider == Provider::kGcs     ? GcsCredentials()
         : provider == Provider::kAzure ? AzureCredentials()
                                        : *aws;
}

Status CheckCredentials(const Credentials& c) {
  if (c.access_key.empty() || c.secret_key.empty())
    return {Code::kInvalid, "the access key or the secret key is missing"};
  for (const std::string& key : {c.access_key, c.secret_key, c.session_token}) {
    if (std::ranges::any_of(key, [](char x) { return x <= ' ' || x == 0x7f; }))
      return {Code::kInvalid, "a key contains a space or a control character"};
  }
  return {};
}

Result<Profile> ParseProfile(std::string_view text, std::string_view section) {
  Profile found;
  bool exists = false, inside = false;
  bool nested = false;  // The last setting had no value, so indented lines belong to it.
  while (!text.empty()) {
    const size_t end = std::min(text.find('\n'), text.size());
    const bool indented = text.front() == ' ' || text.front() == '\t';
    const std::string_view line = Trim(text.substr(0, end));
    text.remove_prefix(std::min(end + 1, text.size()));
    if (line.empty() || line[0] == '#' || line[0] == ';') continue;
    if (line.front() == '[') {
      inside = line.back() == ']' && Trim(line.substr(1, line.size() - 2)) == section;
      exists |= inside;
      nested = false;
      continue;
    }
    const size_t equals = line.find('=');
    if (!inside || equals == line.npos || (nested && indented)) continue;
    const std::string_view value = Trim(line.substr(equals + 1));
    nested = value.empty() && !indented;
    if (!value.empty()) found[std::string(Trim(line.substr(0, equals)))] = value;
  }
  if (!exists) return Fail(Code::kNotFound, fmt::format("profile '{}' does not exist", section));
  return found;
}

Result<Credentials> ParseCredentials(std::string_view text, std::string_view name) {
  ASSIGN_OR_RETURN(const Profile profile, ParseProfile(text, name));
  return KeysOf(profile, name);
}

std::string CredentialsFile(const Environment& getenv) {
  return SharedFile(getenv, "AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials");
}

std::string ConfigFile(const Environment& getenv) {
  return SharedFile(getenv, "AWS_CONFIG_FILE", "~/.aws/config");
}

Result<Credentials> FindCredentials(const Environment& getenv, Disk& disk) {
  return CredentialChain(getenv, disk).Find();
}

Result<Credentials> FindInstanceCredentials(const Environment& getenv) {
  if (absl::EqualsIgnoreCase(Variable(getenv, {"AWS_EC2_METADATA_DISABLED"}), "true"))
    return Fail(Code::kNotFound, "AWS_EC2_METADATA_DISABLED is set");
  std::string endpoint = Variable(getenv, {"AWS_EC2_METADATA_SERVICE_ENDPOINT"});
  if (endpoint.empty()) {
    const bool ipv6 =
        absl::EqualsIgnoreCase(Variable(getenv, {"AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE"}), "IPv6");
    endpoint = ipv6 ? "http://[fd00:ec2::254]" : "http://169.254.169.254";
  }
  auto found = FetchInstanceCredentials(endpoint);
  if (found || found.error().code() == Code::kNotFound) return found;
  return FromSource("the instance metadata service", std::move(found));
}

std::string FindRegion(const Environment& getenv, Disk& disk) {
  return CredentialChain(getenv, disk).Region();
}

std::string FindS3Endpoint(const Environment& getenv, Disk& disk) {
  return CredentialChain(getenv, disk).Default({"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"}, "endpoint_url");
}

}  // namespace curvefs::store::cloud
