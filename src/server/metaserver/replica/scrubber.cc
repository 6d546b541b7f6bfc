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

Result<ScrubSlice> HashSlice(const kv::View& state, std::string begin) {
  ScrubSlice slice{.begin = std::move(begin)};
  Xxh3Stream digest;
  size_t pairs = 0, bytes = 0;
  std::string lengths;
  RETURN_IF_ERROR(state.Scan(slice.begin, "", [&](std::string_view key, std::string_view value) {
    if (key == CopysetStateMachine::kMembersKey) return true;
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

// A request makes the replicas hash the slice. Any other record has the leader's result.
std::string EncodeScrubRecord(const ScrubSlice& slice, bool is_request) {
  std::string value;
  ProtoWriter writer(&value);
  writer.Bytes(1, slice.begin);
  writer.Bytes(2, slice.end);
  writer.Varint(3, slice.digest);
  writer.Varint(4, slice.id);
  writer.Varint(5, uint64_t{is_request});
  return value;
}

}  // namespace

Status Scrubber::StartPass() {
  if (!proposals_.leads()) return Code::kNotLeader;
  if (pass_ == Pass::kNone) pass_ = Pass::kStarting;
  Tick();
  return {};
}

void Scrubber::Tick() {
  if (in_flight_ || !proposals_.leads()) return;
  if (pass_ == Pass::kNone && (age() < interval_ || clock_.Steady() < retry_at_)) return;
  kv::WriteBatch batch;
  ScrubSlice next;
  next.id = static_cast<uint64_t>(clock_.Steady().time_since_epoch().count());
  bool ends = false;
  if (pass_ == Pass::kRunning && hashed_) {
    batch.Set(kScrubKey, EncodeScrubRecord(*hashed_, /*is_request=*/false));
    next.begin = hashed_->end;
    ends = hashed_->end.empty();
  }
  if (!ends) batch.Set(kScrubKey, EncodeScrubRecord(next, /*is_request=*/true));
  batch.Del(kScrubKey);
  const auto applied = [this, ends](const Status& s) {
    in_flight_ = false;
    if (s.ok() && !hashed_) retry_at_ = clock_.Steady() + interval_;
    pass_ = s.ok() && !ends && hashed_ ? Pass::kRunning : Pass::kNone;
  };
  in_flight_ = proposals_.Propose(batch, applied).ok();
}

void Scrubber::BeforeApply(std::string_view batch) {
  constexpr size_t kFirstKeyWithinBytes = 32;
  if (!batch.substr(0, kFirstKeyWithinBytes).contains(kScrubKey)) return;
  kv::WriteBatch::ForEachTrusted(batch,
                                 [this](kv::RecordType type, std::string_view key, std::string_view value) {
                                   if (type == kv::RecordType::kSet && key == kScrubKey) ApplyRecord(value);
                                 });
}

void Scrubber::ApplyRecord(std::string_view encoded) {
  ScrubSlice slice;
  bool is_request = false;
  for (ProtoReader fields(encoded); fields.Next();) {
    if (fields.field() == 1) slice.begin = fields.bytes();
    if (fields.field() == 2) slice.end = fields.bytes();
    if (fields.field() == 3) slice.digest = fields.number();
    if (fields.field() == 4) slice.id = fields.number();
    if (fields.field() == 5) is_request = fields.number() != 0;
  }
  if (!is_request) return CheckSlice(slice);
  hashed_.reset();
  auto own = HashSlice(proposals_.applied_state(), slice.begin);
  if (!own) {
    LogError("the scrub cannot read the state of this replica", {{"error", own.error()}});
    return NoteDifference(slice.begin);
  }
  own->id = slice.id;
  hashed_ = std::move(*own);
}

void Scrubber::NoteDifference(std::string_view first_key) {
  pass_differs_ = true;
  if (std::exchange(diverged_, true)) return;
  LogError("the state of this replica differs from the leader's; see 'curvefs status'",
           {{"first_key", HexEncode(first_key)}});
}

void Scrubber::CheckSlice(const ScrubSlice& expected) {
  // A replica misses the request if it starts from a later checkpoint.
  if (!hashed_ || hashed_->id != expected.id || hashed_->begin != expected.begin)
    return next_to_check_.reset();
  if (expected.begin.empty()) {
    next_to_check_.emplace();
    pass_differs_ = false;
  }
  if (hashed_->end != expected.end || hashed_->digest != expected.digest) NoteDifference(expected.begin);
  if (next_to_check_ != expected.begin) return next_to_check_.reset();
  next_to_check_ = expected.end;
  if (!expected.end.empty()) return;
  next_to_check_.reset();
  diverged_ = pass_differs_;
  verified_at_ = clock_.Steady();
  ++passes_;
}

}  // namespace curvefs::metaserver
