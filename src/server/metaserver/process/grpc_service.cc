#include "server/metaserver/process/grpc_service.h"

#include <grpcpp/grpcpp.h>
#include <grpcpp/impl/codegen/server_callback_handlers.h>
#include <grpcpp/impl/service_type.h>
#include <grpcpp/support/byte_buffer.h>

#include <vector>

#include "common/net/grpc/credentials.h"
#include "common/net/grpc/port.h"
#include "meta/proto/copyset.pb.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/metaserver.pb.h"
#include "meta/proto/space.pb.h"
#include "server/metaserver/process/admin_calls.h"
#include "server/metaserver/process/server.h"

namespace curvefs::metaserver {
namespace {

constexpr int kMaxMessage = 32 << 20;

std::string Flatten(const grpc::ByteBuffer& buffer) {
  std::vector<grpc::Slice> slices;
  if (!buffer.Dump(&slices).ok()) return {};
  std::string bytes;
  bytes.reserve(buffer.Length());
  for (const grpc::Slice& slice : slices)
    bytes.append(reinterpret_cast<const char*>(slice.begin()), slice.size());
  return bytes;
}

// Registers every method of a service descriptor and passes the messages on as bytes, because the handlers
// decode them.
class BytesService final : public grpc::Service {
 public:
  BytesService(MetaServer& server, const google::protobuf::ServiceDescriptor& descriptor) {
    for (int i = 0; i < descriptor.method_count(); ++i) {
      const auto& method = *descriptor.method(i);
      names_.push_back("/" + descriptor.full_name() + "/" + method.name());
      const uint16_t number = MethodNumber(method.name());
      AddMethod(new grpc::internal::RpcServiceMethod(names_.back().c_str(),
                                                     grpc::internal::RpcMethod::NORMAL_RPC, nullptr));
      MarkMethodRawCallback(
          i, new grpc::internal::CallbackUnaryHandler<grpc::ByteBuffer, grpc::ByteBuffer>(
                 [this, &server, number](grpc::CallbackServerContext* context,
                                         const grpc::ByteBuffer* request, grpc::ByteBuffer* response) {
                   auto* call = new net::LimitedCall(limits_, *context);
                   auto reply = [call, response](std::string bytes) {
                     if (const Status allowed = call->ReserveReply(bytes.size()); !allowed.ok())
                       bytes = EncodeFailure(allowed);
                     const grpc::Slice slice(bytes);
                     *response = grpc::ByteBuffer(&slice, 1);
                     call->Finish(grpc::Status::OK);
                   };
                   if (IsForAdministrators(number) && !net::PeerMayServe(*context)) {
                     reply(EncodeFailure({Code::kNotPermitted, net::kClientOnlyCertificateError}));
                   } else if (const Status allowed = call->Begin(request->Length()); !allowed.ok()) {
                     reply(EncodeFailure(allowed));
                   } else {
                     server.Handle(number, Flatten(*request), reply);
                   }
                   return call;
                 }));
    }
  }

 private:
  std::vector<std::string> names_;
  const net::CallLimits limits_;
};

class GrpcServiceImpl final : public GrpcService {
 public:
  explicit GrpcServiceImpl(MetaServer& server)
      : meta_(server, *proto::GetInodeRequest::descriptor()->file()->FindServiceByName("MetaServerService")),
        space_(server,
               *proto::InitSpaceRequest::descriptor()->file()->FindServiceByName("SpaceAllocService")),
        copysets_(server,
                  *proto::CreateCopysetRequest::descriptor()->file()->FindServiceByName("CopysetService")) {}
  Status Listen(const std::string& address, const net::TlsFiles& tls) {
    ASSIGN_OR_RETURN(
        port_, net::GrpcPort::Open({address, tls, kMaxMessage, kMaxMessage}, {&meta_, &space_, &copysets_}));
    return {};
  }
  int port() const override { return port_->port(); }
  void SetServing(bool serving) override { port_->health().SetServingStatus(serving); }

 private:
  BytesService meta_, space_, copysets_;
  std::unique_ptr<net::GrpcPort> port_;
};

}  // namespace

Result<std::unique_ptr<GrpcService>> GrpcService::Start(MetaServer& server, const std::string& address,
                                                        const net::TlsFiles& tls) {
  auto running = std::make_unique<GrpcServiceImpl>(server);
  RETURN_IF_ERROR(running->Listen(address, tls));
  return running;
}

}  // namespace curvefs::metaserver
