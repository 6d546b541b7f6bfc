#include "store/cloud/credential_providers.h"

#include <absl/strings/numbers.h>
#include <arpa/inet.h>
#include <curl/curl.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <memory>
#include <pugixml.hpp>
#include <utility>
#include <vector>

#include "common/base/descriptors.h"
#include "common/base/fork_guard.h"
#include "common/base/format.h"
#include "common/base/json.h"
#include "common/base/printable.h"
#include "store/cloud/encoding.h"
#include "store/cloud/http.h"
#include "store/cloud/json_fields.h"
#include "store/cloud/location.h"
#include "store/cloud/signer.h"

namespace curvefs::store::cloud {
namespace {

constexpr Duration kProcessTimeout = std::chrono::seconds(60);
// Outside the cloud, the address of the metadata service usually drops packets.
constexpr Duration kMetadataServiceTimeout = std::chrono::seconds(1);

struct ProviderReply {
  long status = 0;
  std::string body;
};

Result<ProviderReply> CallProvider(const ProviderRequest& request) {
  const ForkGuard guard;
  static const CURLcode initialized = curl_global_init(CURL_GLOBAL_DEFAULT);
  const std::unique_ptr<CURL, decltype(&curl_easy_cleanup)> easy(curl_easy_init(), &curl_easy_cleanup);
  CURVEFS_CHECK(initialized == CURLE_OK && easy != nullptr);
  std::unique_ptr<curl_slist, decltype(&curl_slist_free_all)> headers(nullptr, &curl_slist_free_all);
  for (const auto& [name, value] : request.headers) {
    if (value.find_first_of("\r\n") != value.npos)
      return Fail(Code::kInvalid, fmt::format("the value for the header {} has a line break", name));
    headers.reset(curl_slist_append(headers.release(), (name + ": " + value).c_str()));
  }
  ProviderReply reply;
  const auto append = +[](char* bytes, size_t, size_t n, void* body) -> size_t {
    return static_cast<std::string*>(body)->append(bytes, n).size() <= kMaxCredentialBytes ? n : 0;
  };
  curl_easy_setopt(easy.get(), CURLOPT_URL, request.url.c_str());
  curl_easy_setopt(easy.get(), CURLOPT_PROTOCOLS_STR, "http,https");
  curl_easy_setopt(easy.get(), CURLOPT_CUSTOMREQUEST, request.method.c_str());
  curl_easy_setopt(easy.get(), CURLOPT_HTTPHEADER, headers.get());
  curl_easy_setopt(easy.get(), CURLOPT_NOSIGNAL, 1L);
  curl_easy_setopt(easy.get(), CURLOPT_TIMEOUT_MS,
                   static_cast<long>(request.timeout / std::chrono::milliseconds(1)));
  curl_easy_setopt(easy.get(), CURLOPT_CONNECTTIMEOUT_MS,
                   static_cast<long>(request.connect_timeout / std::chrono::milliseconds(1)));
  curl_easy_setopt(easy.get(), CURLOPT_WRITEFUNCTION, append);
  curl_easy_setopt(easy.get(), CURLOPT_WRITEDATA, &reply.body);
  if (request.method != "GET") curl_easy_setopt(easy.get(), CURLOPT_POSTFIELDS, request.body.c_str());
  if (const std::string ca_file = SystemCaFile(); !ca_file.empty())
    curl_easy_setopt(easy.get(), CURLOPT_CAINFO, ca_file.c_str());
  if (request.direct) curl_easy_setopt(easy.get(), CURLOPT_PROXY, "");
  if (const CURLcode code = curl_easy_perform(easy.get()); code != CURLE_OK)
    return Fail(Code::kUnavailable,
                fmt::format("{} {}: {}", request.method, request.url, curl_easy_strerror(code)));
  curl_easy_getinfo(easy.get(), CURLINFO_RESPONSE_CODE, &reply.status);
  return reply;
}

Status ProviderError(const ProviderRequest& request, long status, std::string_view detail = "") {
  const Code code = status == 404                                     ? Code::kNotFound
                    : status >= 500 || status == 429 || status == 410 ? Code::kUnavailable
                                                                      : Code::kAccessDenied;
  return {code, fmt::format("{} {}: HTTP status {}{}{}", request.method, request.url, status,
                            detail.empty() ? "" : ", ", ToPrintable(detail))};
}

// `expiration` is an RFC 3339 time, or empty.
Result<Credentials> WithExpiration(Credentials credentials, const std::string& expiration) {
  RETURN_IF_ERROR(CheckCredentials(credentials));
  if (expiration.empty()) return credentials;
  credentials.expires = ParseRfc3339(expiration);
  if (credentials.expires == Timestamp())
    return Fail(Code::kInvalid, "the expiration of the credentials is not an RFC 3339 time");
  return credentials;
}

// Returns false if the time runs out or the output is too long.
bool ReadProcessOutput(int fd, std::string* output) {
  const SteadyTime deadline = Clock::System().Steady() + kProcessTimeout;
  while (output->size() <= kMaxCredentialBytes && Clock::System().Steady() < deadline) {
    pollfd readable{.fd = fd, .events = POLLIN};
    if (::poll(&readable, 1, 100) <= 0) continue;
    char bytes[4096];
    const ssize_t n = ::read(fd, bytes, sizeof bytes);
    if (n == 0) return true;
    if (n > 0) output->append(bytes, static_cast<size_t>(n));
  }
  return false;
}

// The process leads a new process group, and does not inherit the signal settings of a mount's threads.
Result<pid_t> SpawnShell(const std::string& command, int output) {
  posix_spawn_file_actions_t actions;
  posix_spawn_file_actions_init(&actions);
  posix_spawn_file_actions_adddup2(&actions, output, STDOUT_FILENO);
  posix_spawn_file_actions_addopen(&actions, STDIN_FILENO, "/dev/null", O_RDONLY, 0);
  CloseOtherDescriptorsOnSpawn(&actions);
  posix_spawnattr_t attributes;
  posix_spawnattr_init(&attributes);
  sigset_t none, all;
  sigemptyset(&none);
  sigfillset(&all);
  posix_spawnattr_setsigmask(&attributes, &none);
  posix_spawnattr_setsigdefault(&attributes, &all);
  posix_spawnattr_setflags(&attributes,
                           POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
  const char* argv[] = {"sh", "-c", command.c_str(), nullptr};
  pid_t pid = 0;
  const int error = ::posix_spawn(&pid, "/bin/sh", &actions, &attributes, const_cast<char**>(argv), environ);
  posix_spawnattr_destroy(&attributes);
  posix_spawn_file_actions_destroy(&actions);
  if (error != 0) return Fail(FromErrno(error, "start /bin/sh"));
  return pid;
}

// `source` is null for an unsigned request.
Result<Credentials> CallTokenService(const RoleRequest& role, const std::string& action, Fields form,
                                     const Credentials* source) {
  ASSIGN_OR_RETURN(const Endpoint endpoint, Endpoint::Parse(role.endpoint));
  form.insert(form.end(), {{"Action", action},
                           {"Version", "2011-06-15"},
                           {"RoleArn", role.role_arn},
                           {"RoleSessionName", role.session_name}});
  if (!role.duration_seconds.empty()) form.emplace_back("DurationSeconds", role.duration_seconds);
  ProviderRequest request{
      .method = "POST",
      .url = endpoint.ToString() + "/",
      .headers = {{"Host", endpoint.authority}, {"Content-Type", "application/x-www-form-urlencoded"}},
      .body = CanonicalQuery(form)};
  if (source != nullptr) {
    const Timestamp now = Clock::System().Wall();
    request.headers.emplace_back("x-amz-date", AmzTime(now));
    if (!source->session_token.empty())
      request.headers.emplace_back("x-amz-security-token", source->session_token);
    const SignableRequest signable{
        "POST", "/", {}, request.headers, Sha256Hex(std::string_view(request.body))};
    request.headers.emplace_back("Authorization", Authorization(signable, *source, now, role.region, "sts"));
  }
  ASSIGN_OR_RETURN(const ProviderReply reply, CallProvider(request));
  pugi::xml_document document;
  (void)document.load_buffer(reply.body.data(), reply.body.size());
  if (reply.status != 200) {
    const pugi::xml_node error = document.document_element().child("Error");
    return Fail(ProviderError(
        request, reply.status,
        error ? fmt::format("{}: {}", error.child_value("Code"), error.child_value("Message")) : ""));
  }
  const pugi::xml_node keys =
      document.document_element().child((action + "Result").c_str()).child("Credentials");
  return WithExpiration({keys.child_value("AccessKeyId"), keys.child_value("SecretAccessKey"),
                         keys.child_value("SessionToken")},
                        keys.child_value("Expiration"));
}

Result<Credentials> AccessTokenFrom(const ProviderRequest& request, const ProviderReply& reply) {
  if (reply.status == 200) return ParseAccessToken(reply.body);
  const nlohmann::json json = ParseJson(reply.body);
  std::string detail = JsonText(json, "error_description") + JsonText(JsonField(json, "error"), "message");
  if (detail.empty()) detail = JsonText(json, "error");
  return Fail(ProviderError(request, reply.status, detail.substr(0, detail.find_first_of("\r\n"))));
}

}  // namespace

std::string Variable(const Environment& getenv, std::initializer_list<const char*> names) {
  for (const char* name : names) {
    if (const char* value = getenv(name); value != nullptr && *value != '\0') return value;
  }
  return "";
}

std::string SharedFile(const Environment& getenv, const char* variable, const char* default_path) {
  std::string file = Variable(getenv, {variable});
  if (file.empty()) file = default_path;
  if (!file.starts_with("~/")) return file;
  const std::string home = Variable(getenv, {"HOME"});
  return home.empty() ? "" : home + file.substr(1);
}

Result<Credentials> FromSource(std::string_view source, Result<Credentials> result) {
  if (result) return result;
  return Fail(result.error().code() == Code::kNotFound ? Code::kInvalid : result.error().code(),
              fmt::format("failed to get credentials from {}: {}", source, result.error().message()));
}

Result<std::string> FetchBody(const ProviderRequest& request) {
  ASSIGN_OR_RETURN(ProviderReply reply, CallProvider(request));
  if (reply.status != 200) return Fail(ProviderError(request, reply.status));
  return std::move(reply.body);
}

bool IsTrustedForSecrets(const std::string& url) {
  const std::unique_ptr<CURLU, decltype(&curl_url_cleanup)> parsed(curl_url(), &curl_url_cleanup);
  char* text = nullptr;
  if (curl_url_set(parsed.get(), CURLUPART_URL, url.c_str(), 0) != CURLUE_OK ||
      curl_url_get(parsed.get(), CURLUPART_HOST, &text, 0) != CURLUE_OK)
    return false;
  const std::string host = text;
  curl_free(text);
  in_addr address{};
  const bool loopback =
      ::inet_pton(AF_INET, host.c_str(), &address) == 1 && ntohl(address.s_addr) >> 24 == 127;
  return url.starts_with("https://") || loopback || host == "localhost" || host == "[::1]" ||
         host == "169.254.170.2" || host == "169.254.170.23" || host == "[fd00:ec2::23]";
}

Result<Credentials> ParseAccessToken(std::string_view text) {
  const nlohmann::json json = ParseJson(text);
  Credentials token{
      .expires = ParseRfc3339(JsonText(json, "expireTime")),
      .bearer_token = JsonText(json, json.contains("accessToken") ? "accessToken" : "access_token")};
  if (token.bearer_token.empty() ||
      std::ranges::any_of(token.bearer_token, [](char c) { return c <= ' ' || c > '~'; }))
    return Fail(Code::kInvalid, "the reply has no valid access token");
  if (uint32_t seconds = 0; absl::SimpleAtoi(JsonText(json, "expires_on"), &seconds)) {
    token.expires = Timestamp::From(seconds, 0);
  } else if (absl::SimpleAtoi(JsonText(json, "expires_in"), &seconds)) {
    token.expires = Timestamp::From(Clock::System().Wall().sec() + seconds, 0);
  }
  return token;
}

Result<Credentials> FetchAccessToken(const ProviderRequest& request) {
  if (!IsTrustedForSecrets(request.url))
    return Fail(Code::kInvalid, fmt::format("the token endpoint '{}' must use HTTPS", request.url));
  ASSIGN_OR_RETURN(const ProviderReply reply, CallProvider(request));
  return AccessTokenFrom(request, reply);
}

Result<Credentials> RequestAccessToken(const std::string& url, const Fields& form) {
  return FetchAccessToken({.method = "POST", .url = url, .body = CanonicalQuery(form)});
}

Result<Credentials> FetchMetadataToken(const std::string& url, const Fields& headers) {
  const ProviderRequest request{.method = "GET",
                                .url = url,
                                .headers = headers,
                                .connect_timeout = kMetadataServiceTimeout,
                                .direct = true};
  auto reply = CallProvider(request);
  // The service throttles its clients, and Azure's replies with 410 during an update.
  for (Duration pause = std::chrono::milliseconds(500); pause <= std::chrono::seconds(2); pause *= 2) {
    if (!reply || ProviderError(request, reply->status).code() != Code::kUnavailable) break;
    SleepFor(pause);
    reply = CallProvider(request);
  }
  if (!reply) return Fail(Code::kNotFound, reply.error().message());
  auto token = AccessTokenFrom(request, *reply);
  // The metadata service of another cloud has the same address, and refuses the request.
  if (!token && token.error().code() != Code::kUnavailable)
    return Fail(Code::kNotFound, token.error().message());
  return FromSource("the metadata service", std::move(token));
}

Result<Credentials> ParseJsonCredentials(std::string_view text, const char* token_field) {
  const auto json = ParseJson(text);
  if (!json.is_object()) return Fail(Code::kInvalid, "the credentials are not a JSON object");
  if (json.contains("Version") && json["Version"] != 1)
    return Fail(Code::kInvalid, "the credentials have a Version other than 1");
  const auto field = [&](const char* name) {
    return JsonField(json, name).is_string() ? JsonText(json, name) : "";
  };
  return WithExpiration({field("AccessKeyId"), field("SecretAccessKey"), field(token_field)},
                        field("Expiration"));
}

Result<std::string> RunCredentialCommand(const std::string& command) {
  int pipe[2];
  if (::pipe2(pipe, O_CLOEXEC) != 0) return Fail(FromErrno(errno, "create a pipe"));
  const Result<pid_t> pid = SpawnShell(command, pipe[1]);
  ::close(pipe[1]);
  std::string output;
  const bool finished = pid && ReadProcessOutput(pipe[0], &output);
  ::close(pipe[0]);
  if (!pid) return Fail(pid.error());
  if (!finished) ::kill(-*pid, SIGKILL);
  int status = 0;
  while (::waitpid(*pid, &status, 0) < 0 && errno == EINTR) {
  }
  if (!finished)
    return Fail(Code::kUnavailable, "the process took more than a minute, or printed more than 1 MiB");
  if (WIFSIGNALED(status))
    return Fail(Code::kUnavailable, fmt::format("signal {} killed the process", WTERMSIG(status)));
  // The status does not tell a refusal from an outage of the program's server, so a retry may succeed.
  if (status != 0)
    return Fail(Code::kUnavailable, fmt::format("the process exited with status {}", WEXITSTATUS(status)));
  return output;
}

Result<Credentials> RunCredentialProcess(const std::string& command) {
  ASSIGN_OR_RETURN(const std::string output, RunCredentialCommand(command));
  return ParseJsonCredentials(output, "SessionToken");
}

Result<Credentials> FetchContainerCredentials(const std::string& url, const std::string& authorization) {
  if (!IsTrustedForSecrets(url))
    return Fail(Code::kInvalid,
                url + " must use HTTPS, or name loopback or the credentials endpoint of ECS or EKS");
  ProviderRequest request{.method = "GET", .url = url, .direct = !url.starts_with("https://")};
  if (!authorization.empty()) request.headers.emplace_back("Authorization", authorization);
  ASSIGN_OR_RETURN(const std::string body, FetchBody(request));
  return ParseJsonCredentials(body, "Token");
}

Result<Credentials> FetchInstanceCredentials(const std::string& endpoint) {
  const std::string base = endpoint.substr(0, endpoint.find_last_not_of('/') + 1) + "/latest/";
  const auto token = FetchBody({.method = "PUT",
                                .url = base + "api/token",
                                .headers = {{"X-aws-ec2-metadata-token-ttl-seconds", "60"}},
                                .timeout = kMetadataServiceTimeout,
                                .direct = true});
  if (!token) return Fail(Code::kNotFound, token.error().message());
  ProviderRequest request{.method = "GET",
                          .url = base + "meta-data/iam/security-credentials/",
                          .headers = {{"X-aws-ec2-metadata-token", *token}},
                          .direct = true};
  ASSIGN_OR_RETURN(const std::string roles, FetchBody(request));
  request.url += UriEncode(roles.substr(0, roles.find_first_of("\r\n")), /*keep_slash=*/false);
  ASSIGN_OR_RETURN(const std::string body, FetchBody(request));
  return ParseJsonCredentials(body, "Token");
}

Result<Credentials> AssumeRole(const RoleRequest& request, const Credentials& source) {
  Fields form;
  if (!request.external_id.empty()) form.emplace_back("ExternalId", request.external_id);
  return CallTokenService(request, "AssumeRole", std::move(form), &source);
}

Result<Credentials> AssumeRoleWithWebIdentity(const RoleRequest& request, std::string_view token) {
  return CallTokenService(request, "AssumeRoleWithWebIdentity", {{"WebIdentityToken", std::string(token)}},
                          nullptr);
}

}  // namespace curvefs::store::cloud
