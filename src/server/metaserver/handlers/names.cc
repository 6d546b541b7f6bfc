// Handlers for namespace methods. metaserver.proto documents each method.

#include "meta/model/ops/names.h"

#include <algorithm>

#include "meta/model/ops/create.h"
#include "meta/model/ops/file_data.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/meta_wire.h"
#include "server/metaserver/handlers/handler_call.h"
#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver::calls {
namespace {

void PutDentry(const Reader& reader, InodeId parent, std::string_view name, const meta::Dentry& dentry,
               proto::Dentry* out) {
  out->set_fs_id(reader.fs().fs.value);
  out->set_parent_inode_id(parent.value);
  out->set_name(name.data(), name.size());
  out->set_inode_id(dentry.inode.value);
  out->set_type(dentry.type);
}

size_t PageSize(uint32_t requested) {
  return requested == 0 ? kMaxListed : std::min<size_t>(requested, kMaxListed);
}

// Adds the extents of a small file to `out`, and returns their size in bytes. They are only a prefetch, so a
// file whose extents are large or cannot be read is skipped.
size_t AddExtents(const Reader& reader, const meta::Inode& inode,
                  google::protobuf::RepeatedPtrField<proto::FileExtents>* out) {
  constexpr uint64_t kMaxFileBytes = 16 << 20, kMaxExtentBytes = 16 << 10;
  if (!inode.is_file() || inode.length == 0 || inode.length > kMaxFileBytes) return 0;
  const auto records = meta::RecordsInRange(reader, inode.id, 0, inode.length, kMaxExtentBytes);
  if (!records) return 0;
  proto::FileExtents* extents = out->Add();
  extents->set_inode_id(inode.id.value);
  for (const meta::ChunkRecord& record : *records) ToWire(inode.id, record, extents->add_chunk());
  return extents->ByteSizeLong();
}

// Removes a dentry of any type: rmdir for a directory, unlink otherwise.
Result<meta::Inode> RemoveEntry(Txn& txn, InodeId parent, std::string_view name) {
  ASSIGN_OR_RETURN(const meta::Inode inode, meta::Lookup(txn, parent, name));
  return inode.is_dir() ? meta::RemoveDirectory(txn, parent, name) : meta::Unlink(txn, parent, name);
}

Status GetDentry(const MetaTarget&, const Reader& reader, const proto::GetDentryRequest& in,
                 proto::GetDentryResponse* out) {
  const InodeId parent(in.parent_inode_id());
  if (in.name().size() > kMaxName) return Code::kNameTooLong;
  ASSIGN_OR_RETURN(const meta::Dentry dentry, reader.GetDentry(parent, in.name()));
  PutDentry(reader, parent, in.name(), dentry, out->mutable_dentry());
  return {};
}

Status ListDentry(const MetaTarget&, const Reader& reader, const proto::ListDentryRequest& in,
                  proto::ListDentryResponse* out) {
  const InodeId dir(in.dir_inode_id());
  if (in.last().size() > kMaxName) return Code::kNameTooLong;
  if (auto found = reader.GetDirectory(dir); !found) return found.error();
  const size_t count = PageSize(in.count());
  size_t bytes = 0;
  return meta::ListDirectoryAfter(reader, dir, in.last(), [&](const meta::ListedEntry& entry) {
    proto::Dentry* dentry = out->add_dentry();
    PutDentry(reader, dir, entry.name, entry.dentry, dentry);
    dentry->set_cookie(entry.cookie);
    bytes += dentry->ByteSizeLong();
    return static_cast<size_t>(out->dentry_size()) < count && bytes < kMaxListedBytes;
  });
}

Status CreateDentry(const MetaTarget&, Txn& txn, const proto::CreateDentryRequest& in,
                    proto::CreateDentryResponse* out) {
  const proto::Dentry& d = in.dentry();
  if (d.fs_id() != 0 && d.fs_id() != txn.fs().fs.value)
    return {Code::kInvalid, "the dentry's fs_id differs from the one in the request header"};
  const InodeId id(d.inode_id()), parent(d.parent_inode_id());
  ASSIGN_OR_RETURN(meta::Inode inode, txn.GetInode(id));
  if (inode.is_dir() && inode.nlink == 0) {
    ASSIGN_OR_RETURN(inode, meta::Create(txn, {.parent = parent,
                                               .name = d.name(),
                                               .mode = inode.mode,
                                               .uid = inode.uid,
                                               .gid = inode.gid,
                                               .reserved = id}));
  } else {
    ASSIGN_OR_RETURN(inode, meta::Link(txn, id, parent, d.name()));
  }
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

Status UpdateDentry(const MetaTarget&, Txn& txn, const proto::UpdateDentryRequest& in,
                    proto::UpdateDentryResponse* out) {
  const proto::Dentry& d = in.dentry();
  const InodeId parent(d.parent_inode_id());
  ASSIGN_OR_RETURN(const meta::Dentry before, txn.GetDentry(parent, d.name()));
  if (before.inode == InodeId(d.inode_id())) {
    ASSIGN_OR_RETURN(const meta::Inode same, txn.GetInode(before.inode));
    ToWire(txn.fs().fs, same, out->mutable_inode());
    ToWire(txn.fs().fs, same, out->mutable_replaced());
    return {};
  }
  ASSIGN_OR_RETURN(const meta::Inode replaced, RemoveEntry(txn, parent, d.name()));
  ASSIGN_OR_RETURN(const meta::Inode inode, meta::Link(txn, InodeId(d.inode_id()), parent, d.name()));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  ToWire(txn.fs().fs, replaced, out->mutable_replaced());
  return {};
}

Status DeleteDentry(const MetaTarget&, Txn& txn, const proto::DeleteDentryRequest& in,
                    proto::DeleteDentryResponse* out) {
  ASSIGN_OR_RETURN(const meta::Inode inode, RemoveEntry(txn, InodeId(in.parent_inode_id()), in.name()));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

Status Lookup(const MetaTarget&, const Reader& reader, const proto::LookupRequest& in,
              proto::LookupResponse* out) {
  if (in.name().size() > kMaxName) return Code::kNameTooLong;
  ASSIGN_OR_RETURN(const meta::Dentry dentry, reader.GetDentry(InodeId(in.parent_inode_id()), in.name()));
  auto inode = reader.GetInode(dentry.inode);
  if (inode) {
    ToWire(reader.fs().fs, *inode, out->mutable_inode());
    if (in.with_extents()) AddExtents(reader, *inode, out->mutable_extents());
  } else if (inode.error().code() == Code::kWrongPartition) {
    out->set_remote_inode_id(dentry.inode.value);
  } else {
    return inode.error();
  }
  return {};
}

Status ReadPage(const Reader& reader, const proto::ReadDirRequest& in, proto::ReadDirResponse* out) {
  const InodeId dir(in.dir_inode_id());
  if (auto found = reader.GetDirectory(dir); !found) return found.error();
  const size_t count = PageSize(in.count());
  size_t bytes = 0;
  RETURN_IF_ERROR(meta::ListDirectory(reader, dir, in.cookie(), [&](const meta::ListedEntry& entry) {
    proto::Dentry* dentry = out->add_dentry();
    PutDentry(reader, dir, entry.name, entry.dentry, dentry);
    dentry->set_cookie(entry.cookie);
    bytes += dentry->ByteSizeLong();
    return static_cast<size_t>(out->dentry_size()) < count && bytes < kMaxListedBytes;
  }));
  if (!in.with_inodes()) return {};
  for (int i = 0; i < out->dentry_size() && bytes < kMaxListedBytes; ++i) {
    proto::Inode* encoded = out->add_inode();
    auto inode = reader.GetInode(InodeId(out->dentry(i).inode_id()));
    if (!inode && inode.error().code() != Code::kWrongPartition) return inode.error();
    if (inode) ToWire(reader.fs().fs, *inode, encoded);
    bytes += encoded->ByteSizeLong();
    if (inode && in.with_extents()) bytes += AddExtents(reader, *inode, out->mutable_extents());
  }
  // Drop the dentries whose inodes did not fit. The page is then large enough for the client to ask for more.
  out->mutable_dentry()->DeleteSubrange(out->inode_size(), out->dentry_size() - out->inode_size());
  return {};
}

// A predicted directory causes neither a recall (see OnDelegation::kHide), nor a wait, nor an error.
Status ReadDir(const MetaTarget& target, const Reader& reader, const proto::ReadDirRequest& in,
               proto::ReadDirResponse* out) {
  if (static_cast<size_t>(in.next_inode_id_size()) > kMaxPredictedDirectories)
    return TooManyItems("directories", kMaxPredictedDirectories);
  RETURN_IF_ERROR(ReadPage(reader, in, out));
  if (in.next_inode_id().empty()) return {};
  proto::ReadDirRequest next;
  next.set_with_inodes(in.with_inodes());
  next.set_with_extents(in.with_extents());
  size_t entries = 0, bytes = out->ByteSizeLong();
  for (const uint64_t id : in.next_inode_id()) {
    const auto dir = reader.GetDirectory(InodeId(id));
    const bool small = dir && dir->length <= kMaxPredictedEntries;
    if (small && (entries += dir->length) > kMaxPredictedEntries) break;
    if (bytes >= kMaxListedBytes) break;
    next.set_dir_inode_id(id);
    proto::ReadDirResponse* page = out->add_next();
    if (!small || !ReadPage(reader, next, page).ok() ||
        !CheckDirectoriesCurrent(target, LeasedPartsOf(next, *page)).ok()) {
      page->Clear();
      page->mutable_header()->set_status(proto::BUSY);
    }
    bytes += page->ByteSizeLong();
  }
  return {};
}

Status Create(const MetaTarget&, Txn& txn, const proto::CreateRequest& in, proto::CreateResponse* out) {
  const meta::CreateOp op = proto::OpRpc<meta::CreateOp>::DecodeRequest(in);
  auto created = op.Evaluate(txn);
  if (!created && created.error().code() == Code::kExists && in.open_existing()) {
    created = meta::Lookup(txn, op.parent, op.name);
    out->set_existed(true);
  }
  ASSIGN_OR_RETURN(const meta::Inode inode, std::move(created));
  ToWire(txn.fs().fs, inode, out->mutable_inode());
  return {};
}

}  // namespace

std::vector<MetaMethod> NameMethods() {
  return {
      Method(MetaCall::kGetDentry, &GetDentry),       Method(MetaCall::kListDentry, &ListDentry),
      Method(MetaCall::kCreateDentry, &CreateDentry), Method(MetaCall::kUpdateDentry, &UpdateDentry),
      Method(MetaCall::kDeleteDentry, &DeleteDentry), Method(MetaCall::kLookup, &Lookup),
      Method(MetaCall::kReadDir, &ReadDir),           Method(MetaCall::kCreate, &Create),
  };
}

}  // namespace curvefs::metaserver::calls
