#include "meta/proto/request_size.h"

#include "common/base/limits.h"
#include "common/base/protowire.h"

namespace curvefs::proto {
namespace {

constexpr size_t kUncheckedBytes = 64 << 10;  // Requests up to this size are parsed without a check.
constexpr size_t kMessageWeight = 8;          // A submessage weighs as much as this many scalar fields.
constexpr size_t kMaxWeight = 4'000'000;
constexpr int kMaxDepth = 16;
static_assert(kMaxSessionLocks * (2 * kMessageWeight + 10) < kMaxWeight);
static_assert(kMaxBatchRecords * (kMessageWeight + 24) < kMaxWeight);

Status Weigh(const google::protobuf::Descriptor& type, std::string_view bytes, int depth, size_t* weight) {
  if (depth > kMaxDepth) return Code::kInvalid;
  ProtoReader reader(bytes);
  while (reader.Next()) {
    const auto* field = type.FindFieldByNumber(reader.field());
    if (field != nullptr && field->message_type() != nullptr) {
      *weight += kMessageWeight;
      RETURN_IF_ERROR(Weigh(*field->message_type(), reader.bytes(), depth + 1, weight));
    } else if (field != nullptr && field->is_packable()) {
      *weight += 1 + reader.bytes().size() / 4;
    } else {
      ++*weight;
    }
    if (*weight > kMaxWeight) return {Code::kTooBig, "the request has too many fields"};
  }
  return reader.ok() ? Status() : Code::kInvalid;
}

}  // namespace

Status ParseRequest(std::string_view bytes, google::protobuf::Message* request) {
  size_t weight = 0;
  const Status s =
      bytes.size() <= kUncheckedBytes ? Status() : Weigh(*request->GetDescriptor(), bytes, 0, &weight);
  if (s.code() == Code::kTooBig) return s;
  if (s.ok() && request->ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) return {};
  return {Code::kInvalid, "malformed request: cannot parse it as " + request->GetDescriptor()->name()};
}

}  // namespace curvefs::proto
