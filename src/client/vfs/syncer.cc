#include "client/vfs/syncer.h"

#include <algorithm>
#include <map>

#include "client/meta/request_context.h"
#include "client/vfs/path_finder.h"
#include "common/base/injected_bug.h"
#include "common/base/log.h"

namespace curvefs::vfs {
namespace {

// How long a background round waits for one partition. A copyset that is down must not hold up the others.
constexpr Duration kPartitionTimeLimit = std::chrono::seconds(1);
constexpr size_t kMaxLoggedPaths = 10'000;

}  // namespace

Syncer::Syncer(NodeTable& nodes, client::MetaClient& meta, const VfsOptions& options,
               std::function<void(Node&)> store_attributes)
    : nodes_(nodes),
      meta_(meta),
      options_(options),
      store_attributes_(std::move(store_attributes)),
      task_(options.sync_interval, [this] { RunRound(); }) {}

Status Syncer::SyncAround(std::span<const NodeRef> nodes, const std::function<Status()>& sync) {
  std::vector<uint64_t> tickets;
  tickets.reserve(nodes.size());
  for (const NodeRef& node : nodes) tickets.push_back(node->BeginSync());
  const Status synced = sync();
  CheckLostObjects();
  for (size_t i = 0; i < nodes.size(); ++i) {
    nodes_.CollectRefusal(*nodes[i]);
    if (synced.ok()) nodes[i]->EndSync(tickets[i]);
  }
  return synced;
}

// The sync covers the other changes in the partition too, so that a crash does not report those as lost.
Status Syncer::SyncNode(Node& node) {
  const PartitionId partition = PartitionOf(node.id);
  std::vector<NodeRef> nodes = nodes_.TakeUnsynced(partition);
  nodes.push_back(nodes_.Activate(node.id));
  const Status synced = SyncAround(nodes, [&] { return meta_.SyncPartition(partition, /*urgent=*/true); });
  nodes.pop_back();
  nodes_.Requeue(std::move(nodes));
  return synced;
}

Status Syncer::SyncAll() {
  return SyncAround(nodes_.ListActive(), [&] { return meta_.Sync(); });
}

void Syncer::RunRound() {
  std::map<PartitionId, std::vector<NodeRef>> by_partition;
  for (NodeRef& node : nodes_.TakeUnsynced(std::nullopt))
    by_partition[PartitionOf(node->id)].push_back(std::move(node));
  for (auto& [partition, nodes] : by_partition) {
    const client::MetadataTimeLimit limit(kPartitionTimeLimit);
    const CancellationScope scope(&client::MetadataTimeLimit::Expired);
    // Without a restart or a fence, nothing that is committed can be lost while this process lives.
    const bool may_lose = options_.recovery != nullptr || meta_.shared();
    for (const NodeRef& node : nodes) store_attributes_(*node);
    (void)SyncAround(nodes, [&, id = partition] {
      return may_lose ? meta_.SyncPartition(id, /*urgent=*/false) : Status();
    });
    nodes_.Requeue(std::move(nodes));
  }
  if (meta_.shared() && nodes_.has_losses() && InjectedBug("background_sync_takes_error")) {
    for (const NodeRef& lost : nodes_.ListLost()) (void)lost->ReportToSync(/*handle=*/0);
  }
  LogLosses();
}

// The cache knows only the first file of a lost pack.
void Syncer::CheckLostObjects() {
  if (!options_.lost_objects || options_.lost_objects() == lost_objects_) return;
  const MutexLock lock(objects_mu_);
  const uint64_t lost = options_.lost_objects();
  if (lost != lost_objects_) nodes_.FailAllSyncs();
  lost_objects_ = lost;
}

void Syncer::LogLosses() {
  const MutexLock lock(log_mu_);
  const uint64_t count = nodes_.loss_count();
  if (std::exchange(logged_losses_, count) == count) return;
  const std::vector<NodeRef> lost = nodes_.ListLost();
  PathFinder finder(meta_);
  for (const NodeRef& node : lost) {
    if (const auto loss = node->GetLoss(); loss && !loss->names.empty())
      finder.Add(node->id, {loss->names.back().parent, loss->names.back().name});
  }
  // Repeated log lines are rate-limited, so each cause gets one line.
  std::map<std::string_view, std::vector<std::string>> paths_by_cause;
  for (const NodeRef& node : lost) {
    const auto loss = node->GetLoss();
    if (!loss || !loss->own || !loss->path.empty()) continue;
    std::vector<std::string>& paths = paths_by_cause[loss->cause];
    paths.push_back(paths.size() < kMaxLoggedPaths ? finder.PathOf(node->id, {})
                                                   : fmt::format("<inode {}>", node->id));
    node->SetLostPath(paths.back());
  }
  for (auto& [cause, paths] : paths_by_cause) {
    const size_t total = paths.size();
    paths.resize(std::min(total, kMaxLoggedPaths));
    LogError("lost unsynced changes; the next fsync of each path fails",
             {{"cause", std::string(cause)},
              {"count", total},
              {"paths", fmt::format("{}", fmt::join(paths, ", "))}});
  }
}

std::vector<LostPath> Syncer::ListLosses() {
  std::vector<LostPath> paths;
  for (const NodeRef& node : nodes_.ListLost()) {
    auto loss = node->GetLoss();
    if (!loss || !loss->own || (!loss->damaged && !loss->unreported && loss->sync_error == Code::kOk))
      continue;
    paths.push_back({loss->path.empty() ? fmt::format("<inode {}>", node->id) : std::move(loss->path),
                     std::string(loss->cause), !loss->unreported});
  }
  std::ranges::stable_partition(paths, [](const LostPath& lost) { return !lost.reported; });
  return paths;
}

}  // namespace curvefs::vfs
