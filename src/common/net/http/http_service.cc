#include "common/net/http/http_service.h"

#include <absl/strings/ascii.h>
#include <gnutls/gnutls.h>
#include <microhttpd.h>

#include <utility>
#include <vector>

#include "common/base/disk.h"
#include "common/base/format.h"
#include "common/base/mutex.h"
#include "common/net/asio_core.h"

namespace curvefs::net {
namespace {

constexpr unsigned kMaxConnections = 4 * HttpService::kMaxConnectionsPerHost;
constexpr unsigned kIdleSeconds = 15;
constexpr size_t kConnectionMemoryBytes = 32 << 10;  // Bounds the request line and the headers.

MHD_Result CollectValue(void* map, MHD_ValueKind kind, const char* name, const char* value) {
  static_cast<std::map<std::string, std::string>*>(map)->emplace(
      kind == MHD_HEADER_KIND ? absl::AsciiStrToLower(name) : name, value != nullptr ? value : "");
  return MHD_YES;
}

bool HasTrustedCertificate(MHD_Connection* connection) {
  const MHD_ConnectionInfo* info = MHD_get_connection_info(connection, MHD_CONNECTION_INFO_GNUTLS_SESSION);
  unsigned problems = 0;
  return info != nullptr &&
         gnutls_certificate_verify_peers2(static_cast<gnutls_session_t>(info->tls_session), &problems) == 0 &&
         problems == 0;
}

MHD_Result SendResponse(MHD_Connection* connection, HttpResponse response) {
  MHD_Response* out =
      MHD_create_response_from_buffer(response.body.size(), response.body.data(), MHD_RESPMEM_MUST_COPY);
  if (out == nullptr) return MHD_NO;
  response.headers["Content-Type"] = response.content_type;
  for (const auto& [name, value] : response.headers)
    MHD_add_response_header(out, name.c_str(), value.c_str());
  const MHD_Result queued = MHD_queue_response(connection, response.status, out);
  MHD_destroy_response(out);
  return queued;
}

}  // namespace

struct HttpService::Rep {
  // The library calls this after the headers, for each part of the body, and at the end of the request.
  static MHD_Result OnRequest(void* rep, MHD_Connection* connection, const char* path, const char* method,
                              const char*, const char*, size_t* body_bytes, void** state) {
    if (std::exchange(*state, rep) == nullptr) {
      const char* length =
          MHD_lookup_connection_value(connection, MHD_HEADER_KIND, MHD_HTTP_HEADER_CONTENT_LENGTH);
      if (length == nullptr || std::string_view(length) == "0") return MHD_YES;
      return SendResponse(connection, {413, "a request must not have a body\n"});
    }
    if (*body_bytes > 0) return MHD_NO;
    const Rep& self = *static_cast<Rep*>(rep);
    if (self.verify_clients && !HasTrustedCertificate(connection))
      return SendResponse(connection, {403, "a client certificate from the cluster's CA is required\n"});
    HttpRequest request{.method = method, .path = path};
    MHD_get_connection_values(connection, MHD_GET_ARGUMENT_KIND, &CollectValue, &request.query);
    MHD_get_connection_values(connection, MHD_HEADER_KIND, &CollectValue, &request.headers);
    return SendResponse(connection, self.handler(request));
  }

  Handler handler;
  bool verify_clients = false;
  std::string ca, cert, key;  // PEM text, which the daemon refers to.
  int port = 0;
  MHD_Daemon* daemon = nullptr;
};

HttpService::HttpService(std::unique_ptr<Rep> rep) : rep_(std::move(rep)) {}

Result<std::unique_ptr<HttpService>> HttpService::Start(const HttpOptions& options, Handler handler) {
  auto rep = std::make_unique<Rep>();
  rep->handler = std::move(handler);
  unsigned flags = MHD_USE_THREAD_PER_CONNECTION | MHD_USE_POLL_INTERNAL_THREAD | MHD_USE_ITC;
  std::vector<MHD_OptionItem> items = {{MHD_OPTION_CONNECTION_LIMIT, kMaxConnections, nullptr},
                                       {MHD_OPTION_PER_IP_CONNECTION_LIMIT, kMaxConnectionsPerHost, nullptr},
                                       {MHD_OPTION_CONNECTION_TIMEOUT, kIdleSeconds, nullptr},
                                       {MHD_OPTION_CONNECTION_MEMORY_LIMIT, kConnectionMemoryBytes, nullptr}};
  ASSIGN_OR_RETURN(const auto validated, LoadTls(options.tls));
  if (validated != nullptr) {
    flags |= MHD_USE_TLS;
    rep->verify_clients = options.require_client_certificate;
    ASSIGN_OR_RETURN(rep->ca, Disk::Posix().ReadWholeFile(options.tls.ca));
    ASSIGN_OR_RETURN(rep->cert, Disk::Posix().ReadWholeFile(options.tls.cert));
    ASSIGN_OR_RETURN(rep->key, Disk::Posix().ReadWholeFile(options.tls.key));
    items.push_back({MHD_OPTION_HTTPS_MEM_CERT, 0, rep->cert.data()});
    items.push_back({MHD_OPTION_HTTPS_MEM_KEY, 0, rep->key.data()});
    items.push_back({MHD_OPTION_HTTPS_PRIORITIES, 0, const_cast<char*>("NORMAL:-VERS-ALL:+VERS-TLS1.3")});
    if (rep->verify_clients) items.push_back({MHD_OPTION_HTTPS_MEM_TRUST, 0, rep->ca.data()});
  }

  asio::io_context io;
  asio::ip::tcp::acceptor acceptor(io);
  const auto bound = Listen(acceptor, options.address.host, options.address.port);
  if (!bound) return Fail(bound.error().code(), "cannot start the HTTP server: " + bound.error().message());
  rep->port = *bound;
  items.push_back({MHD_OPTION_LISTEN_SOCKET, acceptor.release(), nullptr});
  items.push_back({MHD_OPTION_END, 0, nullptr});
  rep->daemon = MHD_start_daemon(flags, 0, nullptr, nullptr, &Rep::OnRequest, rep.get(), MHD_OPTION_ARRAY,
                                 items.data(), MHD_OPTION_END);
  if (rep->daemon == nullptr)
    return Fail(Code::kUnavailable, "cannot start the HTTP server on " + options.address.ToString());
  return std::unique_ptr<HttpService>(new HttpService(std::move(rep)));
}

Result<std::unique_ptr<HttpService>> HttpService::StartMetrics(const HttpOptions& options,
                                                               std::function<std::string()> metrics) {
  return Start(options,
               [metrics = std::move(metrics),
                mu = std::make_shared<Mutex>()](const HttpRequest& request) -> HttpResponse {
                 if (request.method != "GET" && request.method != "HEAD")
                   return {.status = 405,
                           .body = "only GET and HEAD are supported\n",
                           .headers = {{"Allow", "GET, HEAD"}}};
                 if (request.path == "/health") return {200, "serving\n"};
                 if (request.path != "/metrics") return {404, "not found; try /metrics or /health\n"};
                 const MutexLock one_at_a_time(*mu);
                 return {200, metrics(), "text/plain; version=0.0.4"};
               });
}

HttpService::~HttpService() {
  MHD_stop_daemon(rep_->daemon);
}

int HttpService::port() const {
  return rep_->port;
}

}  // namespace curvefs::net
