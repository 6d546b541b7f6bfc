#include "meta/proto/meta_wire.h"

#include <gtest/gtest.h>

#include "meta/proto/copyset.pb.h"
#include "meta/proto/meta_methods.h"

namespace curvefs {
namespace {

TEST(MetaWire, StatusCodesHaveTheSameNumbers) {
  EXPECT_EQ(proto::MetaStatusCode_ARRAYSIZE, static_cast<int>(kLastCode) + 1);
  for (int code = 0; code < proto::MetaStatusCode_ARRAYSIZE; ++code) {
    ASSERT_TRUE(proto::MetaStatusCode_IsValid(code)) << code;
    EXPECT_EQ(FromWire(ToWire(static_cast<Code>(code))), static_cast<Code>(code));
  }
  const std::pair<proto::MetaStatusCode, Code> pairs[] = {
      {proto::NOT_FOUND, Code::kNotFound},
      {proto::NO_SPACE, Code::kNoSpace},
      {proto::READ_ONLY, Code::kReadOnly},
      {proto::NOT_SUPPORTED, Code::kNotSupported},
      {proto::BUSY, Code::kBusy},
      {proto::CORRUPT, Code::kCorrupt},
      {proto::NOT_LEADER, Code::kNotLeader},
      {proto::UNAVAILABLE, Code::kUnavailable},
      {proto::TIMED_OUT, Code::kTimedOut},
      {proto::NO_MEMORY, Code::kNoMemory},
      {proto::CROSS_DEVICE, Code::kCrossDevice},
      {proto::UNSUPPORTED_VERSION, Code::kUnsupportedVersion},
      {proto::FENCED, Code::kFenced},
      {proto::NOT_OWNER, Code::kNotOwner}};
  for (auto [wire, code] : pairs) EXPECT_EQ(ToWire(code), wire) << CodeName(code);
  EXPECT_EQ(FromWire(static_cast<proto::MetaStatusCode>(200)), Code::kIo) << "an unknown code";
}

TEST(MetaWire, InodesAndChunksRoundTrip) {
  meta::Inode inode{.id = InodeId(7),
                    .mode = 0100644,
                    .uid = 1,
                    .gid = 2,
                    .nlink = 3,
                    .length = 4,
                    .atime = {-5},
                    .mtime = {6},
                    .ctime = {7},
                    .btime = {13},
                    .rdev = 8,
                    .parent = InodeId(9),
                    .symlink = "to",
                    .version = 10,
                    .flags = 11,
                    .bytes = 12};
  proto::Inode wire;
  ToWire(FsId(3), inode, &wire);
  EXPECT_EQ(wire.fs_id(), 3u);
  const meta::Inode back = FromWire(wire);
  EXPECT_EQ(back.id, inode.id);
  EXPECT_EQ(meta::EncodeInode(back), meta::EncodeInode(inode));

  meta::ChunkRecord chunk{.sequence = 1,
                          .offset = 2,
                          .len = 3,
                          .object_id = ObjectId(4),
                          .block = 5,
                          .compaction = 6,
                          .object_inode = InodeId(7),
                          .object_offset = 8,
                          .object_size = 11,
                          .digest = 9};
  for (uint64_t file : {7, 70}) {
    proto::S3ChunkInfo info;
    ToWire(InodeId(file), chunk, &info);
    auto got = FromWire(InodeId(file), info);
    ASSERT_TRUE(got.has_value());
    EXPECT_EQ(meta::EncodeChunk(InodeId(1), *got), meta::EncodeChunk(InodeId(1), chunk));
    EXPECT_EQ(got->sequence, 1u);
  }
}

// These are the records that DecodeChunk would later report as corrupt.
TEST(MetaWire, RejectsInvalidChunkRecords) {
  proto::S3ChunkInfo good;
  good.set_offset(10);
  good.set_len(4);
  good.set_inline_data("abcd");
  auto refused = [](proto::S3ChunkInfo info) {
    auto got = FromWire(InodeId(1), info);
    return !got && got.error().code() == Code::kInvalid;
  };
  EXPECT_FALSE(refused(good));
  proto::S3ChunkInfo bad = good;
  bad.set_len(5);
  EXPECT_TRUE(refused(bad));
  bad = good;
  bad.set_len(0);
  EXPECT_TRUE(refused(bad));
  bad = good;
  bad.set_offset(~uint64_t{0} - 1);
  EXPECT_TRUE(refused(bad));
  bad = good;
  bad.set_chunk_id(1);
  EXPECT_TRUE(refused(bad)) << "in an object and inline at once";
  bad.clear_inline_data();
  bad.set_size(3);
  EXPECT_TRUE(refused(bad)) << "past the end of the object";
  bad.set_size(4);
  EXPECT_FALSE(refused(bad));
}

TEST(MetaWire, EncodedFailureParsesAsAnyResponse) {
  const std::string bytes = EncodeFailure({Code::kNotLeader, "elsewhere"}, 5, "host:1");
  proto::GetInodeResponse inode;
  ASSERT_TRUE(inode.ParseFromString(bytes));
  EXPECT_EQ(StatusOf(inode.header()).code(), Code::kNotLeader);
  EXPECT_EQ(inode.header().leader().address(), "host:1");
  EXPECT_EQ(inode.header().leader().replica_id(), 5u);
  // Every request and response must have its header as field 1.
  for (const auto* file :
       {proto::GetInodeRequest::descriptor()->file(), proto::CreateCopysetRequest::descriptor()->file()}) {
    for (int s = 0; s < file->service_count(); ++s) {
      for (int m = 0; m < file->service(s)->method_count(); ++m) {
        const auto* method = file->service(s)->method(m);
        for (const auto* type : {method->input_type(), method->output_type()}) {
          const auto* field = type->FindFieldByNumber(1);
          ASSERT_NE(field, nullptr) << type->name();
          EXPECT_EQ(field->name(), "header") << type->name();
        }
      }
    }
  }
}

TEST(OpRpc, NamesAndMessagesMatchTheService) {
  const auto* service = proto::GetInodeRequest::descriptor()->file()->FindServiceByName("MetaServerService");
  ASSERT_NE(service, nullptr);
  meta::ForEachOpType([&]<typename Op>() {
    if constexpr (proto::HasRpc<Op>) {
      using Rpc = proto::OpRpc<Op>;
      const auto* method = service->FindMethodByName(std::string(Rpc::kName));
      ASSERT_NE(method, nullptr) << Rpc::kName;
      EXPECT_EQ(method->input_type(), Rpc::Request::descriptor()) << Rpc::kName;
      EXPECT_EQ(method->output_type(), Rpc::Response::descriptor()) << Rpc::kName;
    }
  });
}

void FillFields(google::protobuf::Message& in) {
  using Field = google::protobuf::FieldDescriptor;
  const auto* reflection = in.GetReflection();
  for (int i = 0; i < in.GetDescriptor()->field_count(); ++i) {
    const Field* field = in.GetDescriptor()->field(i);
    // The hand-written Create handler reads these two from the message.
    if (field->name() == "open_existing" || field->name() == "open_order") continue;
    const auto type = field->cpp_type();
    if (type == Field::CPPTYPE_UINT32) reflection->SetUInt32(&in, field, static_cast<uint32_t>(i + 1));
    if (type == Field::CPPTYPE_UINT64) reflection->SetUInt64(&in, field, static_cast<uint64_t>(i + 1));
    if (type == Field::CPPTYPE_INT64) reflection->SetInt64(&in, field, i + 1);
    if (type == Field::CPPTYPE_BOOL) reflection->SetBool(&in, field, true);
    if (type == Field::CPPTYPE_ENUM) reflection->SetEnumValue(&in, field, 1);
    if (type == Field::CPPTYPE_STRING) reflection->SetString(&in, field, field->name());
    if (type == Field::CPPTYPE_MESSAGE && field->name() != "header")
      FillFields(field->is_repeated() ? *reflection->AddMessage(&in, field)
                                      : *reflection->MutableMessage(&in, field));
  }
}

// Gives every scalar field of the request a distinct value, and expects all of them back after decoding and
// encoding. This catches a field that either direction forgets.
TEST(OpRpc, RequestsRoundTripThroughDescriptors) {
  meta::ForEachOpType([]<typename Op>() {
    if constexpr (proto::HasRpc<Op>) {
      using Rpc = proto::OpRpc<Op>;
      typename Rpc::Request in, out;
      FillFields(in);
      Rpc::EncodeRequest(Rpc::DecodeRequest(in), &out);
      EXPECT_EQ(out.DebugString(), in.DebugString()) << Rpc::kName;
    }
  });
}

}  // namespace
}  // namespace curvefs
