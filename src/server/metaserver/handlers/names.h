// Hand-written handlers for namespace methods. metaserver.proto documents each method.
#pragma once

#include "meta/model/txn.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs::metaserver::calls {

using meta::Reader;
using meta::Txn;

Status GetDentry(const Reader&, const proto::GetDentryRequest&, proto::GetDentryResponse*);
Status ListDentry(const Reader&, const proto::ListDentryRequest&, proto::ListDentryResponse*);
Status CreateDentry(Txn&, const proto::CreateDentryRequest&, proto::CreateDentryResponse*);
Status UpdateDentry(Txn&, const proto::UpdateDentryRequest&, proto::UpdateDentryResponse*);
Status DeleteDentry(Txn&, const proto::DeleteDentryRequest&, proto::DeleteDentryResponse*);
Status Lookup(const Reader&, const proto::LookupRequest&, proto::LookupResponse*);
Status ReadDir(const Reader&, const proto::ReadDirRequest&, proto::ReadDirResponse*);
Status Create(Txn&, const proto::CreateRequest&, proto::CreateResponse*);

}  // namespace curvefs::metaserver::calls
