#include "client/features/cache_group/group_reader.h"

#include <utility>

#include "common/base/cancellation.h"

namespace curvefs::group {

using store::ObjectName;

class GroupReader::Store final : public store::ForwardingStore {
 public:
  Store(std::unique_ptr<ObjectStore> inner, GroupReader& group)
      : ForwardingStore(std::move(inner)), group_(group) {}

  Result<uint32_t> Put(const ObjectName& name, const BufferList& data) override {
    group_.RecordWrite(name);  // The notice travels during the upload.
    return inner_->Put(name, data);
  }
  Status Read(const ObjectName& name, uint32_t digest, uint64_t offset, char* out, size_t n) override {
    const auto copy = [&](std::string_view bytes) { bytes.copy(out, n); };
    const bool valid = n > 0 && n <= kMaxObjectData && offset <= kMaxObjectData;
    return valid && group_.Read(name, digest, offset, n, copy) ? Status()
                                                               : inner_->Read(name, digest, offset, out, n);
  }
  Result<std::shared_ptr<Buffer>> ReadWhole(const ObjectName& name, uint32_t digest) override {
    std::shared_ptr<Buffer> whole;
    const auto copy = [&](std::string_view bytes) { whole = BufferSlice::CopyOf(bytes).buffer; };
    return group_.Read(name, digest, 0, 0, copy) ? whole : inner_->ReadWhole(name, digest);
  }

 private:
  GroupReader& group_;
};

std::unique_ptr<store::ObjectStore> GroupReader::Wrap(std::unique_ptr<store::ObjectStore> inner) {
  return std::make_unique<Store>(std::move(inner), *this);
}

void GroupReader::SetOwnCache(store::DiskCacheStore* cache,
                              std::function<uint64_t(const ObjectName&)> find_writer) {
  cache_ = cache;
  find_writer_ = std::move(find_writer);
}

std::vector<uint64_t> GroupReader::OwnersOf(const ObjectName& name) const {
  return RankMembers(peers_.view()->usable, name, 2);
}

void GroupReader::RecordWrite(const ObjectName& name) {
  constexpr size_t kMaxWritten = 8192;
  if (cache_ == nullptr) return;
  {
    const MutexLock lock(mu_);
    written_.push_back(name);
    if (written_.size() > kMaxWritten) written_.pop_front();
  }
  AnnounceWrite(name, nullptr);
}

void GroupReader::AnnounceWritesTo(const std::set<uint64_t>& members) {
  RelockableMutexLock lock(mu_);
  const std::deque<ObjectName> written = written_;
  lock.Unlock();
  for (const ObjectName& name : written) AnnounceWrite(name, &members);
}

void GroupReader::AnnounceWrite(const ObjectName& name, const std::set<uint64_t>* only_to) {
  CacheRequest request = MakeRequest(CacheRequest::WRITTEN, name);
  request.set_writer(peers_.view()->own_id);
  if (request.writer() == 0) return;
  for (const uint64_t owner : OwnersOf(name)) {
    if (!IsSelf(owner) && (only_to == nullptr || only_to->contains(owner))) peers_.Notify(owner, request);
  }
}

Result<Reply> GroupReader::CallUntilDownloaded(uint64_t member, const CacheRequest& request) {
  constexpr int kMaxPolls = std::chrono::seconds(60) / kMaxHold;
  for (int polls = 0; polls < kMaxPolls; ++polls) {
    ASSIGN_OR_RETURN(Reply reply, peers_.Call(member, request));
    reply.held_ms += polls > 0;
    if (reply.kind != Reply::Kind::kDownloading) return reply;
    if (IsCancelled()) return Fail(CancelledError());
  }
  return Fail(Code::kUnavailable, "a member of the cache group has not finished a download in a minute");
}

// If the reply has data, `sink` has received it.
Result<Reply> GroupReader::ReadFrom(uint64_t member, CacheRequest request, CacheRequest::OnMiss on_miss,
                                    const Sink& sink) {
  request.set_on_miss(on_miss);
  ASSIGN_OR_RETURN(Reply reply, CallUntilDownloaded(member, request));
  if (!reply.has_data()) return reply;
  const Result<std::string_view> bytes = VerifyData(request, reply);
  if (!bytes) {
    ++counters_.corrupt_replies;
    peers_.Distrust(member, bytes.error().message());
    return Fail(Code::kUnavailable, bytes.error().message());
  }
  sink(*bytes);
  ++(reply.held_ms == 0 ? counters_.hits : counters_.misses);
  counters_.received_bytes += bytes->size();
  return reply;
}

bool GroupReader::Read(const ObjectName& name, uint32_t digest, uint64_t offset, size_t n, const Sink& sink) {
  if (cache_ != nullptr && cache_->Contains(name)) return ++counters_.hits, false;
  CacheRequest request = MakeRequest(CacheRequest::READ, name, digest);
  request.set_offset(static_cast<uint32_t>(offset));
  request.set_size(static_cast<uint32_t>(n));
  request.set_subdir(peers_.subdir());
  const auto read_from_writer = [&](uint64_t writer) {
    return writer != 0 && !IsSelf(writer) &&
           ReadFrom(writer, request, CacheRequest::DECLINE, sink).value_or(Reply()).has_data();
  };
  for (const uint64_t owner : OwnersOf(name)) {
    if (IsSelf(owner)) {
      if (read_from_writer(find_writer_(name))) return true;
      if (!cache_->CanFill()) continue;
      return ++counters_.misses, false;
    }
    Result<Reply> reply = ReadFrom(owner, request, CacheRequest::REDIRECT, sink);
    if (reply && reply->kind == Reply::Kind::kRedirect) {
      if (read_from_writer(reply->value)) return true;
      reply = ReadFrom(owner, request, CacheRequest::DOWNLOAD, sink);
    }
    if (reply && reply->has_data()) return true;
    if (reply) return ++counters_.misses, false;
    // An object that the store lacks may await its upload, and the second owner may know the writer.
    if (reply.error() != Code::kUnavailable && reply.error() != Code::kNotFound) break;
  }
  ++counters_.misses;
  ++counters_.fallbacks;
  return false;
}

bool GroupReader::IsCached(const ObjectName& name) {
  for (const uint64_t owner : OwnersOf(name)) {
    if (IsSelf(owner)) return cache_->IsCached(name);
    if (const auto reply = peers_.Call(owner, MakeRequest(CacheRequest::CHECK, name)))
      return reply->kind == Reply::Kind::kYes;
  }
  return false;
}

Status GroupReader::Warm(const ObjectName& name, uint32_t digest) {
  Status s(Code::kUnavailable, "the cache group has no usable member; see 'curvefs status'");
  for (const uint64_t owner : OwnersOf(name)) {
    if (IsSelf(owner)) return cache_->Warm(name, digest);
    const auto reply = CallUntilDownloaded(owner, MakeRequest(CacheRequest::WARM, name, digest));
    if (reply && reply->kind != Reply::Kind::kYes)
      return {Code::kNoSpace, "a member of the cache group has evicted the object again; see --cache-size"};
    s = StatusOnly(reply);
    if (s != Code::kUnavailable) break;
  }
  return s;
}

bool GroupReader::Evict(const ObjectName& name) {
  bool evicted = cache_ != nullptr && cache_->Evict(name);
  for (const uint64_t owner : OwnersOf(name)) {
    if (IsSelf(owner)) continue;
    const auto reply = peers_.Call(owner, MakeRequest(CacheRequest::EVICT, name));
    evicted |= reply && reply->kind == Reply::Kind::kYes;
  }
  return evicted;
}

}  // namespace curvefs::group
