// Restricts a client whose token squashes users (docs/design/client.md). Requests do not name their caller,
// so the metaserver enforces only the rules of meta/model/squash.h, and the client checks the permissions of
// files.
#pragma once

#include <google/protobuf/message.h>

#include "meta/model/txn.h"
#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver {

// Returns kAccessDenied if `request` breaks a rule of meta/model/squash.h in the state `reader`. Attributes
// that accompany file data are removed from `request` instead, because the data must still be stored.
Status CheckSquashedRequest(const MetaTarget& target, const meta::Reader& reader,
                            google::protobuf::Message* request);

}  // namespace curvefs::metaserver
