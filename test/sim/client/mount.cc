#include "test/sim/client/mount.h"

#include <algorithm>
#include <map>
#include <utility>

#include "client/vfs/vfs_impl.h"
#include "common/base/format.h"
#include "test/sim/copyset_machine.h"

namespace curvefs::sim {
namespace {

// The leader fences a holder 7 s after its last contact, and a mount renews its session every 2 s. The rest
// is a margin for clock drift and for a renewal that was being retried.
constexpr Time kShortestFencedOutage = 4 * kSecond;

// A mount's access to the shared object store. Transfers take time, and fail once the mount is killed.
class StoreClient final : public object::ObjectStore {
 public:
  StoreClient(object::ObjectStore& store, const SimulatedMount& mount, uint64_t seed)
      : store_(store), mount_(mount), random_(seed) {}

  Result<uint32_t> Put(const object::ObjectName& name, const BufferList& data) override {
    RETURN_IF_ERROR(Transfer(20 * kMillisecond));
    return store_.Put(name, data);
  }
  Status Read(const object::ObjectName& name, uint32_t digest, uint64_t offset, char* out,
              size_t n) override {
    RETURN_IF_ERROR(Transfer(2 * kMillisecond));
    return store_.Read(name, digest, offset, out, n);
  }
  Status Delete(const object::ObjectName& name) override {
    RETURN_IF_ERROR(Transfer(2 * kMillisecond));
    return store_.Delete(name);
  }
  Status Sync(std::span<const object::ObjectName> names) override { return store_.Sync(names); }
  Result<object::ObjectStat> Stat(const object::ObjectName& name) override { return store_.Stat(name); }
  Status ListDetails(ObjectId from, const object::ObjectVisitor& visit, uint64_t* foreign) override {
    return store_.ListDetails(from, visit, foreign);
  }
  Result<DiskSpace> Space() override { return store_.Space(); }

 private:
  Status Transfer(Time max_time) {
    SleepFor(std::chrono::microseconds(random_.Below(max_time)));
    return mount_.killed() ? Status(Code::kIo, "the mount was killed") : Status();
  }

  object::ObjectStore& store_;
  const SimulatedMount& mount_;
  Random random_;
};

uint64_t ParseCounter(const std::string& stats, std::string_view name) {
  const size_t at = stats.find(fmt::format("{} ", name));
  return at == std::string::npos ? 0 : std::stoull(stats.substr(at + name.size()));
}

// A mount sees its own writes at once, but other mounts need to see them only after the close. A read that
// overlaps a write of another thread on the same mount therefore has no place in a single order.
void IgnoreReadsOfUnclosedWrites(std::vector<CallSequence>* threads) {
  if (threads->size() == 1) return;
  std::multimap<NodeId, FsCall> appends;
  for (const CallSequence& calls : *threads) {
    for (const FsCall& call : calls) {
      if (call.kind == FsCall::Kind::kAppend) appends.emplace(call.node, call);
    }
  }
  for (CallSequence& calls : *threads) {
    std::erase_if(calls, [&](const FsCall& call) {
      if (call.kind != FsCall::Kind::kStat && call.kind != FsCall::Kind::kRead) return false;
      const auto [first, last] = appends.equal_range(call.node);
      return std::any_of(first, last, [&](const auto& append) {
        return append.second.begin <= call.end && call.begin < append.second.end;
      });
    });
  }
}

}  // namespace

SimulatedMount::SimulatedMount(World& world, ClientNetwork& network, object::ObjectStore& objects,
                               std::string name, client::DelegationOptions delegations, size_t threads,
                               Program program)
    : world_(world),
      network_(network),
      objects_(objects),
      name_(std::move(name)),
      logs_(threads),
      process_(world, static_cast<double>(world.random().Between(970, 1030)) / 1000) {
  process_.Start([this, delegations, program = std::move(program)] { Main(delegations, program); });
}

void SimulatedMount::Main(client::DelegationOptions delegations, const Program& program) {
  const uint64_t copyset = world_.group(0).value;
  auto opened = client::ClusterMeta::Open(
      {.client = {.fs = kFs.fs,
                  .owner = name_,
                  .open_timeout = std::chrono::minutes(1),
                  .connect = network_.ConnectorFor(process_)},
       .delegations = delegations,
       .routes = {.partitions = {{.id = PartitionId(0), .copyset = copyset, .grows = true}},
                  .copysets = {{copyset, network_.addresses()}},
                  .hash_seed = kFs.hash_seed}});
  if (!opened) return logs_.front().failures.push_back({0, fmt::format("mount: {}", opened.error())});
  meta_ = *std::move(opened);
  const auto layout = meta_->FetchLayout();
  CURVEFS_CHECK(layout.has_value());
  {
    StoreClient store(objects_, *this, world_.random().Next());
    vfs::VfsImpl vfs(*meta_, store, {.layout = *layout, .inline_max = 64, .staged_max = 256},
                     {.store_close = true, .kernel_times = false}, Clock::System());
    size_t running = logs_.size();
    bool unmounted = false;
    std::vector<Thread> workers;
    for (Application::Log& log : logs_) {
      workers.emplace_back([&] {
        Application application(world_, name_, vfs, log);
        if (application.OpenTopDirectories()) {
          program(*this, application);
          application.Sync();
        }
        if (--running > 0) return;
        (void)vfs.Shutdown();
        (void)meta_->Finish();
        unmounted = true;
        process_.Notify(this);
      });
    }
    while (!unmounted && !killed()) process_.Wait(this, SteadyTime::max());
    stats_ = meta_->StatsText();
    if (killed()) meta_->Stop();
    for (Thread& worker : workers) worker.Join();
  }
  meta_.reset();
}

void SimulatedMount::Kill() {
  world_.Trace(name_ + " is killed");
  outages_.push_back({.begin = world_.now()});
  for (Application::Log& log : logs_) log.sealed = true;
  network_.Disconnect(process_);
  process_.Notify(this);
}

void SimulatedMount::Silence(Time time, bool isolate) {
  outages_.push_back({world_.now(), world_.now() + time});
  const auto set = [this, isolate](bool silent) {
    world_.Trace(
        fmt::format("{} is {}{}", name_, silent ? "" : "no longer ", isolate ? "isolated" : "frozen"));
    isolate ? network_.SetIsolated(process_, silent) : process_.SetFrozen(silent);
  };
  set(true);
  world_.At(time, [set] { set(false); });
}

void SimulatedMount::SampleDeferrals() {
  deferrals_ += ParseCounter(meta_->StatsText(), "delegation_deferred_files") > 0;
}

uint64_t SimulatedMount::Counter(std::string_view name) const {
  return ParseCounter(stats_, name);
}

uint64_t SimulatedMount::failed_syncs() const {
  uint64_t failed = 0;
  for (const Application::Log& log : logs_) {
    for (const Application::SyncCall& sync : log.syncs) failed += !sync.result.ok();
  }
  return failed;
}

// ---- The contract

bool SimulatedMount::Outage::MayFence() const {
  return end - begin >= kShortestFencedOutage;
}

bool SimulatedMount::MayBeFencedBy(Time time) const {
  return std::ranges::any_of(outages_,
                             [&](const Outage& outage) { return outage.MayFence() && outage.end <= time; });
}

std::string SimulatedMount::FindViolation(Time max_wait) const {
  for (const Application::Log& log : logs_) {
    if (std::string violation = FindViolationIn(log, max_wait); !violation.empty()) return violation;
  }
  if (Counter("delegation_lost_operations") > 0 && failed_syncs() == 0 && !killed())
    return fmt::format("{} has lost operations, but no fsync failed", name_);
  return {};
}

std::string SimulatedMount::FindViolationIn(const Application::Log& log, Time max_wait) const {
  for (const Application::FailedCall& failure : log.failures) {
    if (!MayBeFencedBy(failure.end))
      return fmt::format("{} cannot have been fenced, but a call failed: {}", name_, failure.description);
  }
  for (const Application::SyncCall& sync : log.syncs) {
    if (!sync.result.ok() && !MayBeFencedBy(sync.end))
      return fmt::format("{} cannot have been fenced, but fsync failed at {}: {}", name_, sync.end,
                         sync.result);
  }
  for (const FsCall& call : log.calls) {
    const auto overlaps = [&](const Outage& outage) {
      return outage.begin <= call.end && call.begin <= outage.end;
    };
    // An append also waits for the append lock, which a dead mount holds until its session expires.
    if (call.end != FsCall::kNever && call.end - call.begin > max_wait &&
        call.kind != FsCall::Kind::kAppend && std::ranges::none_of(outages_, overlaps))
      return fmt::format("a call of {} waited too long: {}", name_, call.ToString());
  }
  return {};
}

std::vector<CallSequence> SimulatedMount::History(Time max_loss) const {
  std::vector<CallSequence> threads;
  for (const Application::Log& log : logs_) threads.push_back(MarkLosableCalls(log, max_loss));
  IgnoreReadsOfUnclosedWrites(&threads);
  return threads;
}

CallSequence SimulatedMount::MarkLosableCalls(const Application::Log& log, Time max_loss) const {
  CallSequence calls = log.calls;
  for (const Outage& outage : outages_) {
    if (!outage.MayFence()) continue;
    size_t durable = 0;
    const Application::SyncCall* next_sync = nullptr;
    for (const Application::SyncCall& sync : log.syncs) {
      if (sync.end >= outage.end) {
        next_sync = &sync;
        break;
      }
      durable = sync.calls_before;
    }
    if (next_sync != nullptr && next_sync->result.ok()) continue;  // The mount has reported no loss.
    for (size_t i = durable; i < calls.size() && calls[i].begin < outage.end; ++i) {
      FsCall& call = calls[i];
      if (call.end > outage.end) {
        call.end = FsCall::kNever;  // The call may have run before the loss or after it.
      } else if (call.losable_after == 0 &&
                 (call.end > outage.begin || outage.begin - call.end <= max_loss)) {
        call.losable_after = outage.begin + kShortestFencedOutage;
      }
    }
  }
  return calls;
}

}  // namespace curvefs::sim
