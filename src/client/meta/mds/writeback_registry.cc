#include "client/meta/mds/writeback_registry.h"

#include <algorithm>
#include <random>
#include <utility>

#include "common/base/format.h"
#include "common/base/log.h"
#include "meta/proto/shared_numbers.h"

namespace curvefs::client {
namespace {

constexpr Duration kMdsTimeout = std::chrono::seconds(4);  // Short, because a read or write may be waiting.
constexpr Duration kFailureCacheTime =
    std::chrono::seconds(20);  // How long Announce() repeats its last error.

std::string NewId() {
  std::random_device device;
  std::string bytes;
  for (int i = 0; i < 8; ++i) bytes += static_cast<char>(device());
  return HexEncode(bytes);
}

// Returns the initial round of an unregistered cache. Rounds last longer than a second, so this exceeds any
// earlier round, and the MDS ignores a delayed request from a previous process.
uint64_t FirstRound() {
  return static_cast<uint64_t>(Clock::System().Wall().ns / 1'000'000'000);
}

}  // namespace

Result<std::unique_ptr<WritebackRegistry>> WritebackRegistry::Open(Disk& disk, const proto::FsInfo& fs,
                                                                   WritebackRegistryOptions options) {
  std::unique_ptr<WritebackRegistry> caches(new WritebackRegistry(disk, fs, std::move(options)));
  ASSIGN_OR_RETURN(caches->mds_, MdsClient::Create({.servers = caches->options_.mds,
                                                    .tls = caches->options_.tls,
                                                    .timeout = kMdsTimeout,
                                                    .silence = kMdsTimeout}));
  const MutexLock lock(caches->mu_);
  const TimedCalls::Required required;
  for (const std::string& dir : caches->options_.dirs) {
    auto id = caches->disk_.ReadWholeFile(caches->IdPath(dir), proto::kMaxCacheIdBytes);
    if (!id && id.error().code() == Code::kNotFound) continue;
    if (!id) return Fail(id.error());
    Known& known = caches->known_[dir] = {*id, FirstRound()};
    const auto record = std::ranges::find(fs.writeback_cache(), *id, &proto::WritebackCacheInfo::id);
    if (record == fs.writeback_cache().end()) continue;
    known.round = record->round();
    caches->recorded_ = true;
  }
  return caches;
}

WritebackRegistry::~WritebackRegistry() {
  Stop();
}

void WritebackRegistry::Stop() {
  mds_->Stop();
  {
    const MutexLock lock(mu_);
    stopped_ = true;
  }
  if (loop_) loop_->Stop();
}

bool WritebackRegistry::IsOwn(const proto::WritebackCacheInfo& cache) const {
  return std::ranges::any_of(known_, [&](const auto& own) { return own.second.id == cache.id(); });
}

// Registers all directories with their current rounds.
Status WritebackRegistry::Record() {
  recorded_ = true;  // Even a failed call may have taken effect.
  for (const std::string& dir : options_.dirs) {
    if (const auto known = known_.find(dir); known != known_.end()) {
      // If the directory was emptied, the next mount still needs the id to clear the record at the MDS.
      if (!disk_.Exists(IdPath(dir)).value_or(true))
        (void)disk_.WriteFileAtomically(IdPath(dir), known->second.id);  // The next call retries.
      continue;
    }
    const std::string id = NewId();
    RETURN_IF_ERROR(disk_.WriteFileAtomically(IdPath(dir), id));
    known_[dir] = {id, FirstRound()};
  }
  RETURN_IF_ERROR(SendUpdate(/*done=*/false));
  round_reported_ = true;
  return {};
}

void WritebackRegistry::EndRound() {
  for (auto& [dir, known] : known_) ++known.round;
  round_reported_ = false;
}

Status WritebackRegistry::SendUpdate(bool done) {
  if (stopped_) return Code::kInterrupted;
  proto::SetWritebackCachesRequest request;
  request.set_fs_id(fs_);
  request.set_session_id(options_.session());
  request.set_token(options_.token);
  for (const auto& [dir, known] : known_) {
    proto::WritebackCacheInfo* cache = done ? request.add_done() : request.add_cache();
    cache->set_id(known.id);
    cache->set_host(options_.host);
    cache->set_dir(dir);
    cache->set_round(known.round);
  }
  auto sent = mds_->Call<proto::SetWritebackCachesResponse>("MdsService/SetWritebackCaches", request);
  return StatusOnly(sent);
}

Status WritebackRegistry::Announce() {
  const MutexLock lock(mu_);
  const SteadyTime now = Clock::System().Steady();
  if (!failure_.ok() && now < retry_at_) return failure_;
  failure_ = Record();
  retry_at_ = Clock::System().Steady() + kFailureCacheTime;
  return failure_;
}

void WritebackRegistry::StartReporting(store::DiskCacheStore& cache) {
  loop_ = std::make_unique<TaskQueue>();
  loop_->Post([this, &cache] { ReportPeriodically(cache); });
}

void WritebackRegistry::Reconcile(const proto::FsInfo& fs) {
  if (!loop_) return;
  loop_->Post([this, caches = fs.writeback_cache()] {
    const MutexLock lock(mu_);
    for (const proto::WritebackCacheInfo& cache : caches) recorded_ |= IsOwn(cache);
  });
}

void WritebackRegistry::ReportPeriodically(store::DiskCacheStore& cache) {
  ReportProgress(cache);
  loop_->After(options_.interval, [this, &cache] { ReportPeriodically(cache); });
}

void WritebackRegistry::ReportProgress(store::DiskCacheStore& cache) {
  {
    const MutexLock lock(mu_);
    if (!recorded_ && cache.stats().waiting_objects == 0) return;
  }
  // EndWriteback() holds a mutex that is acquired before `mu_`.
  Status status = cache.EndWriteback([this] {
    const MutexLock lock(mu_);
    Status sent = SendUpdate(/*done=*/true);
    EndRound();  // Keeps a delayed copy of this request from undoing the next registration.
    recorded_ = !sent.ok();
    return sent;
  });
  if (status.code() == Code::kBusy) {
    const MutexLock lock(mu_);
    // Do not skip a round that was not reported, because other mounts count rounds (see DeletionDelay).
    if (round_reported_) {
      auto passed = cache.AdvanceUploadRound();
      if (passed && *passed) EndRound();
    }
    status = Record();  // Unconditionally, because an operator may have removed the record.
  }
  if (status.code() == Code::kInterrupted || failing_.exchange(!status.ok())) return;
  if (!status.ok())
    LogWarning("failed to report upload progress to the MDS; deletion of freed objects is delayed",
               {{"fs", fs_}, {"error", status}});
}

Result<std::vector<proto::WritebackCacheInfo>> WritebackRegistry::FetchOtherCaches() {
  proto::GetFsInfoRequest request;
  request.set_fs_id(fs_);
  ASSIGN_OR_RETURN(const auto got, mds_->Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", request));
  std::vector<proto::WritebackCacheInfo> others;
  const MutexLock lock(mu_);
  for (const proto::WritebackCacheInfo& cache : got.fs().writeback_cache()) {
    if (!IsOwn(cache)) others.push_back(cache);
  }
  return others;
}

std::string WritebackRegistry::DescribeOtherCaches() {
  auto others = FetchOtherCaches();
  if (!others && others.error().code() == Code::kInterrupted) return {};
  if (!others) return "an unknown cache directory (the MDS is unreachable)";
  std::string text;
  for (const proto::WritebackCacheInfo& cache : *others)
    text +=
        fmt::format("{}cache directory {} on host {}", text.empty() ? "" : " or ", cache.dir(), cache.host());
  return text;
}

Result<CacheRounds> WritebackRegistry::OtherCacheRounds() {
  ASSIGN_OR_RETURN(const auto others, FetchOtherCaches());
  CacheRounds rounds;
  for (const proto::WritebackCacheInfo& cache : others)
    rounds[cache.id()] = {cache.round(), cache.of_subtree()};
  return rounds;
}

}  // namespace curvefs::client
