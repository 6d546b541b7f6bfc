#include "client/assembly/mount_meters.h"

#include <sys/resource.h>
#include <unistd.h>

#include <fstream>
#include <sstream>
#include <utility>

#include "common/base/format.h"
#include "common/base/printable.h"

namespace curvefs::fs {
namespace {

// A line of .curvefs.stats that is also a metric. Names that end in _total are counters.
struct ExportedStat {
  const char *stat, *metric, *help;
  double scale = 1;
};
constexpr ExportedStat kExportedStats[] = {
    {"operation_read_bytes", "read_bytes_total", "Bytes that read operations returned."},
    {"operation_written_bytes", "written_bytes_total", "Bytes that write operations accepted."},
    {"data_dirty_bytes", "dirty_bytes", "Written data in memory that waits for a flush."},
    {"data_flush_failures", "flush_failures_total", "Flushes that failed."},
    {"data_writer_waits", "writer_waits_total", "Writes that waited for memory."},
    {"data_read_cache_bytes", "memory_cache_bytes", "Size of the read cache in memory."},
    {"data_read_hits", "memory_cache_hits_total", "Reads from the cache in memory."},
    {"data_read_misses", "memory_cache_misses_total", "Reads that missed the cache in memory."},
    {"cache_bytes", "disk_cache_bytes", "Size of the disk cache."},
    {"cache_hits", "disk_cache_hits_total", "Reads from the disk cache."},
    {"cache_misses", "disk_cache_misses_total", "Reads that missed the disk cache."},
    {"cache_waiting_bytes", "pending_upload_bytes", "Data in the write-back cache that is not uploaded yet."},
    {"cache_lost_objects", "lost_uploads", "Objects that the write-back cache lost before their upload."},
    {"group_members", "cache_group_members", "Members of the cache group."},
    {"group_members_avoided", "cache_group_avoided_members", "Members that are dead, slow or corrupt."},
    {"group_hits", "cache_group_hits_total", "Reads of data that the group had cached."},
    {"group_misses", "cache_group_misses_total", "Reads from the group that needed the data store."},
    {"group_fallbacks", "cache_group_fallbacks_total", "Reads that no member could serve."},
    {"group_corrupt_replies", "cache_group_corrupt_replies_total", "Replies with wrong data."},
    {"group_received_bytes", "cache_group_received_bytes_total", "Bytes read from other members."},
    {"group_served_bytes", "cache_group_served_bytes_total", "Bytes served to the group."},
    {"meta_calls", "metadata_requests_total", "Requests to metaservers."},
    {"meta_lease_hits", "metadata_cache_hits_total", "Metadata reads that a read lease served."},
    {"meta_lease_misses", "metadata_cache_misses_total", "Metadata reads without a read lease."},
    {"delegation_held", "delegations", "Delegations that the mount holds."},
    {"delegation_grants", "delegation_grants_total", "Delegations that the mount received."},
    {"delegation_recalls", "delegation_recalls_total", "Delegations that were recalled."},
    {"delegation_recall_microseconds", "delegation_recall_seconds_total",
     "Time to return recalled delegations.", 1e-6},
    {"delegation_operations", "delegated_operations_total", "Mutations that ran locally under a delegation."},
    {"delegation_queued_operations", "queued_operations", "Delegated mutations that are not committed yet."},
    {"delegation_lost_operations", "lost_operations_total", "Delegated mutations that were lost."},
    {"vfs_lost_paths", "lost_paths", "Files and directories that have lost unsynced changes."},
    {"process_cpu_microseconds", "cpu_seconds_total", "CPU time of the mount process.", 1e-6},
    {"process_memory_bytes", "memory_bytes", "Resident memory of the mount process."},
};

uint64_t WholeMicroseconds(Duration time) {
  return static_cast<uint64_t>(time / std::chrono::microseconds(1));
}

}  // namespace

std::map<std::string, uint64_t> ParseStats(std::string_view stats) {
  std::map<std::string, uint64_t> values;
  std::istringstream lines{std::string(stats)};
  for (std::string name; lines >> name;) lines >> values[name];
  return values;
}

std::string MountMeters::StatsText() const {
  std::string text;
  const auto line = [&](const std::string& name, uint64_t value) {
    text += fmt::format("{} {}\n", name, value);
  };
  const vfs::OperationMonitor::Totals totals = operations.totals();
  line("operation_count", totals.operations);
  line("operation_errors", totals.errors);
  line("operation_microseconds", WholeMicroseconds(totals.time));
  line("operation_read_bytes", totals.read_bytes);
  line("operation_written_bytes", totals.written_bytes);
  for (int kind = 0; kind < store::StoreMeter::kKinds; ++kind) {
    const auto& of = store.totals(static_cast<store::StoreMeter::Kind>(kind));
    const std::string prefix = fmt::format("store_{}_", store::StoreMeter::kKindNames[kind]);
    line(prefix + "requests", of.latency.count());
    line(prefix + "microseconds", WholeMicroseconds(of.latency.sum()));
    line(prefix + "errors", of.errors);
    if (kind != store::StoreMeter::kDelete) line(prefix + "bytes", of.bytes);
  }
  rusage usage{};
  ::getrusage(RUSAGE_SELF, &usage);
  line("process_cpu_microseconds",
       static_cast<uint64_t>((usage.ru_utime.tv_sec + usage.ru_stime.tv_sec) * 1'000'000 +
                             usage.ru_utime.tv_usec + usage.ru_stime.tv_usec));
  uint64_t virtual_pages = 0, resident_pages = 0;
  std::ifstream("/proc/self/statm") >> virtual_pages >> resident_pages;
  line("process_memory_bytes", resident_pages * static_cast<uint64_t>(::sysconf(_SC_PAGESIZE)));
  return text;
}

std::string MountMeters::MetricsText(std::string_view stats) const {
  MetricsPage page;
  page.BeginHistogram("curvefs_mount_operation_seconds", "Time to serve a file system operation.");
  for (size_t kind = 0; kind < vfs::kOperationNames.size(); ++kind)
    page.Sample({{"operation", vfs::kOperationNames[kind]}}, operations.latency(kind));
  page.Begin("curvefs_mount_operation_errors_total", "counter",
             "Failed operations, except routine results such as ENOENT.");
  for (size_t kind = 0; kind < vfs::kOperationNames.size(); ++kind)
    page.Sample({{"operation", vfs::kOperationNames[kind]}}, operations.errors(kind));
  for (int kind = 0; kind < store::StoreMeter::kKinds; ++kind) {
    const auto& of = store.totals(static_cast<store::StoreMeter::Kind>(kind));
    const std::string method = store::StoreMeter::kKindNames[kind];
    page.BeginHistogram("curvefs_mount_store_request_seconds",
                        "Duration of a request to the data store, with its retries.");
    page.Sample({{"method", method}}, of.latency);
    page.Begin("curvefs_mount_store_errors_total", "counter", "Requests to the data store that failed.");
    page.Sample({{"method", method}}, of.errors.load());
    page.Begin("curvefs_mount_store_bytes_total", "counter", "Bytes transferred to or from the data store.");
    if (kind != store::StoreMeter::kDelete) page.Sample({{"method", method}}, of.bytes.load());
  }
  // Counters that this kind of mount lacks are 0, so that the same dashboards work for all mounts.
  std::map<std::string, uint64_t> values = ParseStats(stats);
  for (const auto& [stat, metric, help, scale] : kExportedStats) {
    page.Begin(std::string("curvefs_mount_") + metric,
               std::string_view(metric).ends_with("_total") ? "counter" : "gauge", help);
    page.Sample({}, static_cast<double>(values[stat]) * scale);
  }
  return page.text();
}

void AddLosses(const std::vector<vfs::LostPath>& losses, proto::MountReport* report) {
  constexpr size_t kMaxPaths = 20, kMaxPathBytes = 256;
  report->set_lost_paths(losses.size());
  report->set_unreported_loss(!losses.empty() && !losses.front().reported);
  for (size_t i = 0; i < std::min(losses.size(), kMaxPaths); ++i)
    report->add_lost_path(TruncatePrintable(losses[i].path, kMaxPathBytes));
}

proto::MountReport MountReporter::NextReport() {
  constexpr size_t kMaxErrorBytes = 512;
  const SteadyTime now = Clock::System().Steady();
  const double seconds =
      std::max(std::chrono::duration<double>(now - std::exchange(last_at_, now)).count(), 1e-3);
  const vfs::OperationMonitor::Totals totals = meters_.operations.totals(),
                                      last = std::exchange(last_, totals);
  const auto operations = static_cast<double>(totals.operations - last.operations);
  proto::MountReport report = fixed_;
  report.set_wall_time_ns(Clock::System().Wall().ns);
  report.set_operations_per_second(
      (operations + static_cast<double>(totals.bulk_entries - last.bulk_entries)) / seconds);
  report.set_read_bytes_per_second(static_cast<double>(totals.read_bytes - last.read_bytes) / seconds);
  report.set_written_bytes_per_second(static_cast<double>(totals.written_bytes - last.written_bytes) /
                                      seconds);
  if (operations > 0)
    report.set_mean_latency_us(std::chrono::duration<double, std::micro>(totals.time - last.time).count() /
                               operations);
  for (const InodeId inode : meters_.operations.TakeSample()) report.add_sampled_inode_id(inode.value);
  report.set_store_error(TruncatePrintable(meters_.store.CurrentProblem(), kMaxErrorBytes));
  return report;
}

}  // namespace curvefs::fs
