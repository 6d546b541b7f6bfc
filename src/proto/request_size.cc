#include "proto/request_size.h"

#include "base/limits.h"
#include "base/protowire.h"

namespace curvefs::proto {
namespace {

constexpr size_t kShort = 64 << 10;
constexpr size_t kOfMessage = 8;  // a message weighs as much as so many numbers
constexpr size_t kMostWeight = 4'000'000;
constexpr int kMostDepth = 16;
static_assert(kMaxSessionLocks * (2 * kOfMessage + 10) < kMostWeight);
static_assert(kMaxBatchRecords * (kOfMessage + 24) < kMostWeight);

Status Weigh(const google::protobuf::Descriptor& type, std::string_view bytes, int depth, size_t* weight) {
  if (depth > kMostDepth) return Code::kInvalid;
  ProtoReader reader(bytes);
  while (reader.Next()) {
    const auto* field = type.FindFieldByNumber(reader.field());
    if (field != nullptr && field->message_type() != nullptr) {
      *weight += kOfMessage;
      RETURN_IF_ERROR(Weigh(*field->message_type(), reader.bytes(), depth + 1, weight));
    } else if (field != nullptr && field->is_packable()) {
      *weight += 1 + reader.bytes().size() / 4;
    } else {
      ++*weight;
    }
    if (*weight > kMostWeight) return {Code::kTooBig, "the request has too many parts"};
  }
  return reader.ok() ? Status() : Code::kInvalid;
}

}  // namespace

Status ParseRequest(std::string_view bytes, google::protobuf::Message* request) {
  size_t weight = 0;
  const Status s = bytes.size() <= kShort ? Status() : Weigh(*request->GetDescriptor(), bytes, 0, &weight);
  if (s.code() == Code::kTooBig) return s;
  if (s.ok() && request->ParseFromArray(bytes.data(), static_cast<int>(bytes.size()))) return {};
  return {Code::kInvalid, "a request that is no message of its kind"};
}

}  // namespace curvefs::proto
