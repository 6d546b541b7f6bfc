#include "server/metaserver/process/mds_witness.h"

#include <utility>

namespace curvefs::metaserver {
namespace {

constexpr Duration kReportLimit = std::chrono::seconds(10);

// Has its own link, so that a report never waits behind a heartbeat.
class GrpcMdsWitness final : public MdsWitness {
 public:
  GrpcMdsWitness(Registration registration, std::unique_ptr<MdsLink> link)
      : registration_(std::move(registration)), link_(std::move(link)) {}

  Result<proto::LogPosition> Report(const proto::LogPositionReport& report) override {
    proto::ReportLogPositionRequest request;
    request.set_metaserver_id(registration_.metaserver_id);
    request.set_token(registration_.token);
    *request.mutable_report() = report;
    proto::ReportLogPositionResponse response;
    RETURN_IF_ERROR(link_->ReportLogPosition(request, &response, kReportLimit));
    return response.recorded();
  }
  void Cancel() override { link_->Cancel(); }

 private:
  const Registration registration_;
  const std::unique_ptr<MdsLink> link_;
};

}  // namespace

Result<std::shared_ptr<MdsWitness>> MakeMdsWitness(const MdsOptions& options) {
  ASSIGN_OR_RETURN(Registration registration, Registration::LoadOrCreate(Disk::Posix(), options.dir));
  ASSIGN_OR_RETURN(auto link, MdsLink::Create(options.mds, options.tls));
  return std::make_shared<GrpcMdsWitness>(std::move(registration), std::move(link));
}

}  // namespace curvefs::metaserver
