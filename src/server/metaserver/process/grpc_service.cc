#include "server/metaserver/process/grpc_service.h"

#include <vector>

#include "meta/proto/copyset.pb.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/metaserver.pb.h"
#include "meta/proto/space.pb.h"
#include "server/metaserver/process/admin_calls.h"
#include "server/metaserver/process/server.h"

namespace curvefs::metaserver {

Result<std::unique_ptr<net::GrpcPort>> ServeGrpc(MetaServer& server, const std::string& address,
                                                 const net::TlsFiles& tls) {
  constexpr int kMaxMessageBytes = 32 << 20;
  std::vector<net::GrpcMethod> methods;
  for (const auto* service :
       {proto::GetInodeRequest::descriptor()->file()->FindServiceByName("MetaServerService"),
        proto::InitSpaceRequest::descriptor()->file()->FindServiceByName("SpaceAllocService"),
        proto::CreateCopysetRequest::descriptor()->file()->FindServiceByName("CopysetService")}) {
    for (int i = 0; i < service->method_count(); ++i) {
      const std::string& name = service->method(i)->name();
      const uint16_t number = MethodNumber(name);
      const auto handle = [&server, number](const net::Caller&, std::string_view request,
                                            net::GrpcMethod::Reply reply) {
        server.Handle(number, request, std::move(reply));
      };
      methods.push_back({service->full_name(), name, IsForAdministrators(number), handle});
    }
  }
  return net::GrpcPort::Open({.address = address,
                              .tls = tls,
                              .max_request = kMaxMessageBytes,
                              .max_reply = kMaxMessageBytes,
                              .encode_failure = [](const Status& s) { return EncodeFailure(s); }},
                             std::move(methods));
}

}  // namespace curvefs::metaserver
