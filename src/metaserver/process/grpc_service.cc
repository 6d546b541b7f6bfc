#include "metaserver/process/grpc_service.h"

#include <grpcpp/grpcpp.h>
#include <grpcpp/impl/codegen/server_callback_handlers.h>
#include <grpcpp/impl/service_type.h>
#include <grpcpp/support/byte_buffer.h>

#include <vector>

#include "metaserver/process/admin_calls.h"
#include "metaserver/process/server.h"
#include "net/grpc/credentials.h"
#include "net/grpc/port.h"
#include "proto/copyset.pb.h"
#include "proto/meta_wire.h"
#include "proto/metaserver.pb.h"

namespace curvefs::metaserver {
namespace {

constexpr int kMaxMessage = 32 << 20;

std::string Flat(const grpc::ByteBuffer& buffer) {
  std::vector<grpc::Slice> slices;
  if (!buffer.Dump(&slices).ok()) return {};
  std::string bytes;
  bytes.reserve(buffer.Length());
  for (const grpc::Slice& slice : slices)
    bytes.append(reinterpret_cast<const char*>(slice.begin()), slice.size());
  return bytes;
}

// A service whose calls are those of a descriptor and whose messages stay bytes: the handlers decode.
// `number_of`: of a call on the hot wire.
class BytesService final : public grpc::Service {
 public:
  BytesService(MetaServer& server, const google::protobuf::ServiceDescriptor& descriptor,
               uint16_t (*number_of)(const std::string&)) {
    for (int i = 0; i < descriptor.method_count(); ++i) {
      const auto& method = *descriptor.method(i);
      names_.push_back("/" + descriptor.full_name() + "/" + method.name());
      const uint16_t number = number_of(method.name());
      CURVEFS_CHECK(number != 0);
      AddMethod(new grpc::internal::RpcServiceMethod(names_.back().c_str(),
                                                     grpc::internal::RpcMethod::NORMAL_RPC, nullptr));
      MarkMethodRawCallback(
          i, new grpc::internal::CallbackUnaryHandler<grpc::ByteBuffer, grpc::ByteBuffer>(
                 [this, &server, number](grpc::CallbackServerContext* context,
                                         const grpc::ByteBuffer* request, grpc::ByteBuffer* response) {
                   auto* call = new net::LimitedCall(limits_, *context);
                   auto answer = [call, response](std::string bytes) {
                     if (const Status room = call->MayAnswer(bytes.size()); !room.ok())
                       bytes = EncodeFailure(room, 0, "");
                     const grpc::Slice slice(bytes);
                     *response = grpc::ByteBuffer(&slice, 1);
                     call->Finish(grpc::Status::OK);
                   };
                   if (IsForAdministrators(number) && !net::PeerMayServe(*context)) {
                     answer(EncodeFailure({Code::kNotPermitted, net::kForMountsAlone}, 0, ""));
                   } else if (const Status room = call->Begin(request->Length()); !room.ok()) {
                     answer(EncodeFailure(room, 0, ""));
                   } else {
                     server.Handle(number, Flat(*request), answer);
                   }
                   return call;
                 }));
    }
  }

 private:
  std::vector<std::string> names_;
  const net::CallLimits limits_;
};

class Running final : public GrpcService {
 public:
  explicit Running(MetaServer& server)
      : meta_(server, *proto::GetInodeRequest::descriptor()->file()->FindServiceByName("MetaServerService"),
              [](const std::string& name) {
                const MetaMethod* method = FindMetaMethod(std::string_view(name));
                return method == nullptr ? uint16_t{0} : method->number;
              }),
        copysets_(server,
                  *proto::CreateCopysetRequest::descriptor()->file()->FindServiceByName("CopysetService"),
                  [](const std::string& name) {
                    for (const AdminMethod& method : AdminMethods())
                      if (method.name == name) return method.number;
                    return uint16_t{0};
                  }) {}
  Status Listen(const std::string& address, const net::TlsFiles& tls) {
    ASSIGN_OR_RETURN(port_,
                     net::GrpcPort::Open({address, tls, kMaxMessage, kMaxMessage}, {&meta_, &copysets_}));
    return {};
  }
  int port() const override { return port_->port(); }
  void SetServing(bool serving) override { port_->health().SetServingStatus(serving); }

 private:
  BytesService meta_, copysets_;
  std::unique_ptr<net::GrpcPort> port_;
};

}  // namespace

Result<std::unique_ptr<GrpcService>> GrpcService::Start(MetaServer& server, const std::string& address,
                                                        const net::TlsFiles& tls) {
  auto running = std::make_unique<Running>(server);
  RETURN_IF_ERROR(running->Listen(address, tls));
  return running;
}

}  // namespace curvefs::metaserver
