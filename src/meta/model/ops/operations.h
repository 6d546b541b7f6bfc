// The list of all operation descriptors (see descriptor.h). The metadata clients, the metaserver's dispatch
// table and its token checks are instantiated from this list.
#pragma once

#include <string>
#include <variant>
#include <vector>

#include "meta/model/ops/attributes.h"
#include "meta/model/ops/create.h"
#include "meta/model/ops/descriptor.h"
#include "meta/model/ops/file_data.h"
#include "meta/model/ops/names.h"
#include "meta/model/ops/rename.h"
#include "meta/model/ops/trash.h"

namespace curvefs::meta {

// Any operation, as a value.
using AnyOp =
    std::variant<LookupOp, ReadDirOp, CreateOp, LinkOp, UnlinkOp, RemoveDirectoryOp, RenameOp, GetInodeOp,
                 SetAttrOp, SetXattrOp, RemoveXattrOp, GetXattrOp, ListXattrsOp, ZeroRangeOp, AllocateOp,
                 CloneRangeOp, ListTrashOp, PeekInodeOp, UndeleteOp, DropTombstonesOp>;

// The reply to any operation. Each distinct Reply type appears once.
using AnyReply =
    std::variant<Inode, std::vector<DirEntry>, RenameReply, std::string, CloneReply, std::vector<TrashEntry>>;

// Calls `visit.template operator()<Op>()` for each descriptor type.
template <typename Visitor>
constexpr void ForEachOpType(Visitor visit) {
  [&]<Operation... Ops>(const std::variant<Ops...>*) {
    (visit.template operator()<Ops>(), ...);
  }(static_cast<const AnyOp*>(nullptr));
}

}  // namespace curvefs::meta
