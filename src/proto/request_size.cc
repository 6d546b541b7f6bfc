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
      CURVEFS_CHECK_OK(Weigh(*field->message_type(), reader.bytes(), depth + 1, weight));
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

Status CheckFieldCount(const google::protobuf::Descriptor& type, std::string_view bytes) {
  size_t weight = 0;
  return bytes.size() <= kShort ? Status() : Weigh(type, bytes, 0, &weight);
}

}  // namespace curvefs::proto
