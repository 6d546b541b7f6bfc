#include "client/mds/writeback_registry.h"

#include <algorithm>
#include <random>
#include <utility>

#include "base/log.h"
#include "proto/shared_numbers.h"

namespace curvefs::client {
namespace {

constexpr Duration kPatience = std::chrono::seconds(4);  // somebody waits for what is asked
constexpr Duration kRefusal = std::chrono::seconds(20);

std::string NewId() {
  std::random_device device;
  std::string id;
  for (int i = 0; i < 16; ++i) id += "0123456789abcdef"[device() % 16];
  return id;
}

// Of a cache that is not recorded: higher than any that it was in before, as rounds take longer than a
// second. So a late request of an earlier process does not count.
uint64_t FirstRound() {
  return static_cast<uint64_t>(Clock::System().Wall().ns / 1'000'000'000);
}

}  // namespace

Result<std::unique_ptr<WritebackRegistry>> WritebackRegistry::Open(Disk& disk, const proto::FsInfo& fs,
                                                                   WaitingCachesOptions options) {
  std::unique_ptr<WritebackRegistry> caches(new WritebackRegistry(disk, fs, std::move(options)));
  ASSIGN_OR_RETURN(caches->mds_, MdsClient::To({.servers = caches->options_.mds,
                                                .tls = caches->options_.tls,
                                                .timeout = kPatience,
                                                .silence = kPatience}));
  const MutexLock lock(caches->mu_);
  for (const std::string& dir : caches->options_.dirs) {
    auto id = disk.ReadWholeFile(caches->IdPath(dir), proto::kMaxCacheIdBytes);
    if (!id && id.error().code() == Code::kNotFound) continue;
    if (!id) return Fail(id.error());
    Known& known = caches->known_[dir] = {*id, FirstRound()};
    const auto record = std::ranges::find(fs.waiting_cache(), *id, &proto::WritebackCacheInfo::id);
    if (record == fs.waiting_cache().end()) continue;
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

// Has all directories recorded as they are now.
Status WritebackRegistry::Record() {
  recorded_ = true;  // or perhaps, from here on
  for (const std::string& dir : options_.dirs) {
    if (const auto known = known_.find(dir); known != known_.end()) {
      // If the directory was emptied, the next mount still needs the id to clear the record at the MDS.
      if (!disk_.Exists(IdPath(dir)).value_or(true))
        (void)disk_.WriteFileAtomically(IdPath(dir), known->second.id);  // the next call tries again
      continue;
    }
    const std::string id = NewId();
    RETURN_IF_ERROR(disk_.WriteFileAtomically(IdPath(dir), id));
    known_[dir] = {id, FirstRound()};
  }
  RETURN_IF_ERROR(Tell(/*done=*/false));
  round_told_ = true;
  return {};
}

void WritebackRegistry::EndRound() {
  for (auto& [dir, known] : known_) ++known.round;
  round_told_ = false;
}

Status WritebackRegistry::Tell(bool done) {
  if (stopped_) return Code::kInterrupted;
  proto::SetWaitingCachesRequest request;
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
  auto told = mds_->Call<proto::SetWaitingCachesResponse>("MdsService/SetWaitingCaches", request);
  return told ? Status() : told.error();
}

Status WritebackRegistry::Announce() {
  const MutexLock lock(mu_);
  const SteadyTime now = Clock::System().Steady();
  if (!failure_.ok() && now < again_at_) return failure_;
  failure_ = Record();
  again_at_ = Clock::System().Steady() + kRefusal;
  return failure_;
}

void WritebackRegistry::Follow(object::DiskCacheStore& cache) {
  loop_ = std::make_unique<ThreadLoop>("waiting-caches");
  loop_->Post([this, &cache] { SayAgain(cache); });
}

void WritebackRegistry::SayAgain(object::DiskCacheStore& cache) {
  Say(cache);
  loop_->After(options_.interval, [this, &cache] { SayAgain(cache); });
}

void WritebackRegistry::Say(object::DiskCacheStore& cache) {
  {
    const MutexLock lock(mu_);
    if (!recorded_ && cache.stats().waiting_objects == 0) return;
  }
  // It holds a lock that comes before ours.
  Status status = cache.EndWriteback([this] {
    const MutexLock lock(mu_);
    Status told = Tell(/*done=*/true);
    EndRound();  // so that this request, if it comes late, does not undo the next record
    recorded_ = !told.ok();
    return told;
  });
  if (status.code() == Code::kBusy) {
    const MutexLock lock(mu_);
    // A round that was not told is not over: others count them (HeldBack).
    if (round_told_) {
      auto passed = cache.PassRound();
      if (passed && *passed) EndRound();
    }
    status = Record();  // in any case, since somebody may have taken the record away
  }
  if (status.code() == Code::kInterrupted || failing_.exchange(!status.ok())) return;
  if (!status.ok())
    Log(LogLevel::kWarning,
        "the MDS is not told how far the uploads are, so objects of deleted files stay for now: " +
            status.ToString());
}

Result<std::vector<proto::WritebackCacheInfo>> WritebackRegistry::AskOthers() {
  proto::GetFsInfoRequest request;
  request.set_fs_id(fs_);
  ASSIGN_OR_RETURN(const auto got, mds_->Call<proto::GetFsInfoResponse>("MdsService/GetFsInfo", request));
  std::vector<proto::WritebackCacheInfo> others;
  const MutexLock lock(mu_);
  for (const proto::WritebackCacheInfo& cache : got.fs().waiting_cache()) {
    if (std::ranges::none_of(known_, [&](const auto& mine) { return mine.second.id == cache.id(); }))
      others.push_back(cache);
  }
  return others;
}

std::string WritebackRegistry::Elsewhere() {
  auto others = AskOthers();
  if (!others && others.error().code() == Code::kInterrupted) return {};
  if (!others) return "a cache disk that only the MDS knows, which does not answer";
  std::string text;
  for (const proto::WritebackCacheInfo& cache : *others)
    text += (text.empty() ? "" : " or ") + ("the cache disk " + cache.dir() + " of " + cache.host());
  return text;
}

Result<CacheRounds> WritebackRegistry::Others() {
  ASSIGN_OR_RETURN(const auto others, AskOthers());
  CacheRounds rounds;
  for (const proto::WritebackCacheInfo& cache : others) rounds[cache.id()] = cache.round();
  return rounds;
}

}  // namespace curvefs::client
