#include "server/mds/log_positions.h"

#include <string>
#include <utility>

#include "meta/proto/log_position.h"

namespace curvefs::mds {

Status ReportLogPosition(StateTxn& txn, const proto::ReportLogPositionRequest& request,
                         proto::ReportLogPositionResponse* response) {
  const std::string name = "metaserver " + std::to_string(request.metaserver_id());
  const auto* row = txn.state().Find<proto::Metaserver>(MetaserverKey(request.metaserver_id()));
  if (row == nullptr) return {Code::kNotFound, name + " is not registered"};
  if (row->token().empty() || row->token() != request.token())
    return {Code::kNotPermitted, name + " is registered with a different token"};
  *response->mutable_recorded() = row->log_position();
  if (!proto::UpdateLogPosition(request.report(), response->mutable_recorded())) return {};
  proto::Metaserver updated = *row;
  *updated.mutable_log_position() = response->recorded();
  txn.Put(std::move(updated));
  return {};
}

}  // namespace curvefs::mds
