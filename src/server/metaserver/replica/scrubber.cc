#include "server/metaserver/replica/scrubber.h"

#include <utility>

#include "common/base/bytes.h"
#include "common/base/hash.h"
#include "common/base/log.h"
#include "common/base/protowire.h"
#include "server/metaserver/replica/state_machine.h"

namespace curvefs::metaserver {
namespace {

// A scrub entry sets this key and deletes it again. docs/reference/formats.md describes the value.
constexpr std::string_view kScrubKey{"\0scrub", 6};
// The limits of a slice. Hashing one blocks the event loop for about a millisecond.
constexpr size_t kScrubSlicePairs = 4'000, kScrubSliceBytes = 2 << 20;

struct ScrubSlice {
  std::string begin, end;  // An empty `end` marks the last slice.
  uint64_t digest = 0;
};

Result<ScrubSlice> HashSlice(const kv::View& state, std::string begin) {
  ScrubSlice slice{.begin = std::move(begin)};
  Xxh3Stream digest;
  size_t pairs = 0, bytes = 0;
  std::string lengths;
  RETURN_IF_ERROR(state.Scan(slice.begin, "", [&](std::string_view key, std::string_view value) {
    // The proposed state has neither the next membership record nor a stable value for a pending scrub entry.
    if (key == CopysetStateMachine::kMembersKey || key == kScrubKey) return true;
    if (pairs++ == kScrubSlicePairs || bytes >= kScrubSliceBytes) {
      slice.end = key;
      return false;
    }
    lengths.clear();
    PutLe<uint64_t>(&lengths, uint64_t{key.size()} << 32 | value.size());
    for (const std::string_view part : {std::string_view(lengths), key, value}) digest.Update(part);
    bytes += key.size() + value.size();
    return true;
  }));
  slice.digest = digest.Digest();
  return slice;
}

}  // namespace

Status Scrubber::StartPass() {
  if (!proposals_.leads()) return Code::kNotLeader;
  if (!next_to_propose_) next_to_propose_.emplace();
  Tick();
  return {};
}

void Scrubber::Tick() {
  if (in_flight_ || !proposals_.leads()) return;
  if (!next_to_propose_) {
    if (age() < interval_) return;
    next_to_propose_.emplace();
  }
  const auto slice = HashSlice(proposals_.proposed_state(), *next_to_propose_);
  if (!slice)
    return LogWarning("failed to read the state for a scrub",
                      {{"copyset", proposals_.group().id()}, {"error", slice.error()}});
  std::string value;
  ProtoWriter writer(&value);
  writer.Bytes(1, slice->begin);
  writer.Bytes(2, slice->end);
  writer.Varint(3, slice->digest);
  kv::WriteBatch batch;
  batch.Set(kScrubKey, value);
  batch.Del(kScrubKey);
  in_flight_ = proposals_
                   .Propose(batch,
                            [this, end = slice->end](const Status& s) {
                              in_flight_ = false;
                              next_to_propose_ = s.ok() && !end.empty() ? std::optional(end) : std::nullopt;
                            })
                   .ok();
}

void Scrubber::BeforeApply(std::string_view batch) {
  constexpr size_t kFirstKeyWithinBytes = 32;
  if (!batch.substr(0, kFirstKeyWithinBytes).contains(kScrubKey)) return;
  kv::WriteBatch::ForEachTrusted(batch,
                                 [this](kv::RecordType type, std::string_view key, std::string_view value) {
                                   if (type == kv::RecordType::kSet && key == kScrubKey) CheckSlice(value);
                                 });
}

void Scrubber::CheckSlice(std::string_view encoded) {
  ScrubSlice expected;
  for (ProtoReader fields(encoded); fields.Next();) {
    if (fields.field() == 1) expected.begin = fields.bytes();
    if (fields.field() == 2) expected.end = fields.bytes();
    if (fields.field() == 3) expected.digest = fields.number();
  }
  if (expected.begin.empty()) {
    next_to_check_.emplace();
    pass_differs_ = false;
  }
  const auto own = HashSlice(proposals_.applied_state(), expected.begin);
  if (!own || own->end != expected.end || own->digest != expected.digest) {
    pass_differs_ = true;
    if (!std::exchange(diverged_, true))
      LogError("the state of this replica differs from the leader's; see 'curvefs status'",
               {{"first_key", HexEncode(expected.begin)}});
  }
  if (next_to_check_ != expected.begin) return next_to_check_.reset();
  next_to_check_ = expected.end;
  if (!expected.end.empty()) return;
  next_to_check_.reset();
  diverged_ = pass_differs_;
  verified_at_ = clock_.Steady();
  ++passes_;
}

}  // namespace curvefs::metaserver
