// Conversions between the structs of src/meta/model and the messages of metaserver.proto.
#pragma once

#include <string>
#include <vector>

#include "common/base/status.h"
#include "meta/model/ops/attributes.h"
#include "meta/model/records.h"
#include "meta/model/squash.h"
#include "meta/model/transaction.h"
#include "meta/proto/metaserver.pb.h"

namespace curvefs {

// Code and MetaStatusCode have the same numbers. An unknown number converts to kIo.
proto::MetaStatusCode ToWire(Code code);
Code FromWire(proto::MetaStatusCode code);
// Returns the status in a response header.
Status StatusOf(const proto::ResponseHeader& header);
// Encodes a response that has only a header, so it parses as the response of any method. The leader hint is
// included only for kNotLeader.
std::string EncodeFailure(const Status& status, uint64_t leader = 0, const std::string& leader_address = "");

// Like EncodeFailure, for kLocked.
std::string EncodeLocked(const Status& status, const meta::LockedBy& by);

// A transaction id is 16 bytes on the wire. TransactionIdOf returns kInvalid for any other size.
std::string ToWire(const meta::TransactionId& id);
Result<meta::TransactionId> TransactionIdOf(std::string_view bytes);
meta::LockedBy FromWire(const proto::LockedBy& by);
void ToWire(const meta::TransactionPart& part, proto::TransactionPart* out);
Result<meta::TransactionPart> FromWire(const proto::TransactionPart& part);  // kInvalid if malformed.

void ToWire(FsId fs, const meta::Inode& inode, proto::Inode* out);
meta::Inode FromWire(const proto::Inode& in);

// `file` is the inode that the record belongs to.
void ToWire(std::span<const VolumeExtent> extents,
            google::protobuf::RepeatedPtrField<proto::VolumeExtent>* out);
VolumeExtents FromWire(
    const google::protobuf::RepeatedPtrField<proto::VolumeExtent>& in);  // Does not validate.
void ToWire(InodeId file, const meta::ChunkRecord& record, proto::S3ChunkInfo* out);
void ToWire(const meta::SetAttrOp& request, proto::UpdateInodeRequest* out);
meta::SetAttrOp FromWire(const proto::UpdateInodeRequest& in);

// The message must be present. An absent one means that no user is squashed.
meta::Squash FromWire(const proto::Squash& in);

// These return kInvalid for a record whose fields contradict each other.
Result<meta::ChunkRecord> FromWire(InodeId file, const proto::S3ChunkInfo& in);
Result<std::vector<meta::ChunkRecord>> FromWire(
    InodeId file, const google::protobuf::RepeatedPtrField<proto::S3ChunkInfo>& in);

}  // namespace curvefs
