// `curvefs stats`, `profile`, `trace`, `locks` and `bench`, which examine one mount.
#include <signal.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include <algorithm>
#include <atomic>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <map>
#include <memory>
#include <sstream>

#include "client/assembly/mount_meters.h"
#include "client/control/control_client.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/vfs/virtual_names.h"
#include "common/base/clock.h"
#include "common/config/values.h"
#include "tools/admin/activity.h"
#include "tools/bench/bench.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/connections.h"
#include "tools/cli/fs_source.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"

namespace curvefs::cli {
namespace {

struct LiveArgs {
  std::string path, mds;
  Duration interval = std::chrono::seconds(1);
  Duration duration{}, slower_than{}, timeout = kDefaultMountTimeout;
  uint64_t count = 0, rows = 8;
  bool json = false;
  tools::BenchOptions bench;
};

// Unlike fs::ControlClient::For, this follows a symbolic link in the last component, and needs no metaserver
// if `path` is a mount point.
Result<std::string> FindMountPoint(const std::string& path) {
  const std::string absolute = fs::AbsolutePath(path);
  if (fs::FindMount(absolute)) return absolute;
  ASSIGN_OR_RETURN(const auto mount, fs::ControlClient::For(absolute));
  return mount.mount_point();
}

// ---- stats

using MountStats = std::map<std::string, uint64_t>;

Result<MountStats> ReadMountStats(const std::string& mount_point) {
  const std::string path = fmt::format("{}/{}", mount_point, vfs::kStatsName);
  std::ifstream in(path);
  if (!in) return Fail(FromErrno(errno, path));
  std::ostringstream text;
  text << in.rdbuf();
  return fs::ParseStats(text.str());
}

Json StatsBetween(MountStats& before, MountStats& now, double seconds) {
  const auto grown = [&](const char* name) {
    return static_cast<double>(now[name] - std::min(now[name], before[name]));
  };
  const auto ratio = [](double part, double whole) { return whole > 0 ? Json(part / whole) : Json(); };
  // A miss in memory goes to the disk cache, if there is one.
  const double reads = grown("data_read_hits") + grown("data_read_misses");
  return {
      {"time", JsonTime(Clock::System().Wall())},
      {"operations_per_second", grown("operation_count") / seconds},
      {"mean_latency_seconds", ratio(grown("operation_microseconds") / 1e6, grown("operation_count"))},
      {"read_bytes_per_second", grown("operation_read_bytes") / seconds},
      {"written_bytes_per_second", grown("operation_written_bytes") / seconds},
      {"metadata_requests_per_second",
       (grown("meta_calls") + grown("meta_changes") + grown("meta_reads")) / seconds},
      {"cache_hit_ratio", ratio(std::min(reads, grown("data_read_hits") + grown("cache_hits")), reads)},
      {"group_members", now["group_members"]},
      {"group_usable_members", now["group_members"] - now["group_members_avoided"]},
      {"group_hit_ratio", ratio(grown("group_hits"), grown("group_hits") + grown("group_misses"))},
      {"group_served_bytes_per_second", grown("group_served_bytes") / seconds},
      {"store_requests_per_second",
       (grown("store_get_requests") + grown("store_put_requests") + grown("store_delete_requests")) /
           seconds},
      {"store_get_bytes_per_second", grown("store_get_bytes") / seconds},
      {"store_put_bytes_per_second", grown("store_put_bytes") / seconds},
      {"errors", grown("operation_errors") + grown("store_get_errors") + grown("store_put_errors") +
                     grown("store_delete_errors")},
      {"unstored_bytes", now["data_dirty_bytes"] + now["data_flushing_bytes"] + now["cache_waiting_bytes"]},
      {"delegations", now["delegation_held"]},
      {"cpu_ratio", grown("process_cpu_microseconds") / seconds / 1e6},
      {"memory_bytes", now["process_memory_bytes"]}};
}

void PrintStatsLine(const Json& s, bool with_heading) {
  constexpr const char* kFormat =
      "{:20} {:>7} {:>7} {:>8} {:>8} {:>6} {:>5} {:>7} {:>8} {:>8} {:>6} {:>8} {:>5} {:>4} {:>8}{}\n";
  const bool in_group = s["group_members"] != 0;
  if (with_heading) {
    Print(kFormat, "time", "ops/s", "latency", "read/s", "write/s", "meta/s", "cache", "store/s", "get/s",
          "put/s", "errors", "unstored", "deleg", "cpu", "memory", in_group ? " members group served/s" : "");
  }
  const auto text = [&](const char* name) { return FieldText(s, name); };
  const auto size = [&](const char* name) { return config::RoundedSize(s[name].get<uint64_t>()); };
  const std::string group =
      fmt::format(" {:>7} {:>5} {:>8}", text("group_usable_members") + "/" + text("group_members"),
                  text("group_hit_ratio"), size("group_served_bytes_per_second"));
  Print(kFormat, text("time"), text("operations_per_second"), text("mean_latency_seconds"),
        size("read_bytes_per_second"), size("written_bytes_per_second"), text("metadata_requests_per_second"),
        text("cache_hit_ratio"), text("store_requests_per_second"), size("store_get_bytes_per_second"),
        size("store_put_bytes_per_second"), text("errors"), text("unstored_bytes"), text("delegations"),
        text("cpu_ratio"), text("memory_bytes"), in_group ? group : "");
}

Status RunStats(const LiveArgs& args) {
  constexpr uint64_t kLinesPerHeading = 22;
  RETURN_IF_ERROR(CheckInterval(args.interval));
  ASSIGN_OR_RETURN(const std::string mount_point, FindMountPoint(args.path));
  ASSIGN_OR_RETURN(MountStats before, ReadMountStats(mount_point));
  SteadyTime before_at = Clock::System().Steady();
  for (uint64_t line = 0; args.count == 0 || line < args.count; ++line) {
    SleepFor(args.interval);
    ASSIGN_OR_RETURN(MountStats now, ReadMountStats(mount_point));
    const SteadyTime at = Clock::System().Steady();
    const Json stats =
        StatsBetween(before, now, std::chrono::duration<double>(at - std::exchange(before_at, at)).count());
    args.json ? PrintJsonLine(stats) : PrintStatsLine(stats, line % kLinesPerHeading == 0);
    if (std::fflush(stdout) != 0) break;
    before = std::move(now);
  }
  return {};
}

// ---- trace and profile

// See client/commands/trace.h.
Status FollowOperations(const std::string& path, Duration duration,
                        const std::function<void(const fs::ControlFields&)>& on_line) {
  ASSIGN_OR_RETURN(const std::string mount_point, FindMountPoint(path));
  const auto milliseconds =
      static_cast<uint64_t>(std::chrono::ceil<std::chrono::milliseconds>(duration).count());
  return StatusOnly(
      fs::ControlClient(mount_point).Call({"trace", {{"milliseconds", milliseconds}}}, on_line));
}

constexpr const char* kTimeParts[] = {"total", "metadata", "store", "recall"};

Duration TimeSpent(const fs::ControlFields& operation, const std::string& part) {
  return Duration(NumberIn(operation, (part + "_ns").c_str()));
}

// strerrorname_np would need glibc 2.32.
std::string ResultName(int error) {
#define NAMED(e) std::pair(e, #e)
  static const std::map<int, const char*> names = {
      {0, "ok"},      NAMED(E2BIG),   NAMED(EACCES),    NAMED(EAGAIN), NAMED(EBADF),  NAMED(EBUSY),
      NAMED(EDEADLK), NAMED(EDQUOT),  NAMED(EEXIST),    NAMED(EFBIG),  NAMED(EINTR),  NAMED(EINVAL),
      NAMED(EIO),     NAMED(EISDIR),  NAMED(ELOOP),     NAMED(EMFILE), NAMED(EMLINK), NAMED(ENAMETOOLONG),
      NAMED(ENFILE),  NAMED(ENODATA), NAMED(ENOENT),    NAMED(ENOLCK), NAMED(ENOMEM), NAMED(ENOSPC),
      NAMED(ENOSYS),  NAMED(ENOTDIR), NAMED(ENOTEMPTY), NAMED(ENOTTY), NAMED(ENXIO),  NAMED(EOPNOTSUPP),
      NAMED(EPERM),   NAMED(EPROTO),  NAMED(ERANGE),    NAMED(EROFS),  NAMED(ESTALE), NAMED(ETIMEDOUT),
      NAMED(ETXTBSY), NAMED(EXDEV)};
#undef NAMED
  return names.contains(error) ? names.at(error) : std::to_string(error);
}

void PrintOperation(const fs::ControlFields& f, bool json) {
  const auto error = static_cast<int>(NumberIn(f, "errno"));
  const std::string result = NumberIn(f, "queued") != 0 ? "queued" : ResultName(error);
  const std::string operation = TextIn(f, "operation");
  const bool transfers = operation == "read" || operation == "write";
  const Timestamp time{static_cast<int64_t>(NumberIn(f, "time_ns"))};
  if (json) {
    Json line{{"time", JsonTime(time)},
              {"operation", operation},
              {"path", TextIn(f, "path")},
              {"result", result},
              {"process", TextIn(f, "process")}};
    if (f.contains("new_path")) line["new_path"] = TextIn(f, "new_path");
    for (const char* name : {"pid", "uid"}) line[name] = NumberIn(f, name);
    for (const std::string part : kTimeParts) line[part + "_seconds"] = InSeconds(TimeSpent(f, part));
    if (transfers) line.update(Json{{"offset", NumberIn(f, "offset")}, {"bytes", NumberIn(f, "bytes")}});
    return PrintJsonLine(line);
  }
  std::string details = f.contains("new_path") ? " -> " + TextIn(f, "new_path") : "";
  if (transfers) details = fmt::format(" offset={} bytes={}", NumberIn(f, "offset"), NumberIn(f, "bytes"));
  details += fmt::format(" {} {}", result, FormatDuration(TimeSpent(f, "total")));
  for (const std::string wait : {"metadata", "store", "recall"}) {
    if (const Duration waited = TimeSpent(f, wait); waited >= std::chrono::microseconds(1))
      details += fmt::format(" {}={}", wait, FormatDuration(waited));
  }
  Print("{} {}[{}] {} {}{}\n", FormatTime(time, 6), TextIn(f, "process"), NumberIn(f, "pid"), operation,
        TextIn(f, "path"), details);
}

Status RunTrace(const LiveArgs& args) {
  bool started = false;
  return FollowOperations(args.path, args.duration, [&](const fs::ControlFields& fields) {
    if (fields.contains("operation")) {
      if (TimeSpent(fields, "total") >= args.slower_than) PrintOperation(fields, args.json);
      return;
    }
    std::fflush(stdout);
    if (!std::exchange(started, true)) std::fputs("tracing; press Ctrl-C to stop\n", stderr);
    if (const uint64_t dropped = NumberIn(fields, "dropped"))
      PrintWarning(fmt::format("{} were too fast to be traced", CountOf(dropped, "operation")));
  });
}

// Sums operations by their kind, their process and their path.
class Profile {
 public:
  void Add(const fs::ControlFields& f) {
    dropped_ += NumberIn(f, "dropped");
    if (!f.contains("operation")) return;
    const std::string keys[] = {TextIn(f, "operation"),
                                fmt::format("{}[{}]", TextIn(f, "process"), NumberIn(f, "pid")),
                                TextIn(f, "path")};
    for (size_t group = 0; group < std::size(kGroups); ++group) {
      Row& row = rows_[group][keys[group]];
      ++row.count;
      row.bytes += NumberIn(f, "bytes");
      row.max = std::max(row.max, TimeSpent(f, "total"));
      for (size_t i = 0; i < std::size(kTimeParts); ++i) row.sums[i] += TimeSpent(f, kTimeParts[i]);
    }
  }

  void Print(double seconds, size_t max_rows, bool as_json) const {
    constexpr auto kRight = Table::kRight;
    Json json{{"elapsed_seconds", seconds}, {"dropped", dropped_}};
    std::string text;
    for (size_t group = 0; group < std::size(kGroups); ++group) {
      std::vector<std::pair<std::string, Row>> rows(rows_[group].begin(), rows_[group].end());
      std::ranges::stable_sort(rows, std::greater(), [](const auto& entry) { return entry.second.sums[0]; });
      rows.resize(std::min(rows.size(), max_rows));
      Json& list = json[kGroups[group].first] = Json::array();
      Table table({{"OPS/S", kRight},
                   {"TOTAL", kRight},
                   {"MEAN", kRight},
                   {"MAX", kRight},
                   {"METADATA", kRight},
                   {"STORE", kRight},
                   {"RECALL", kRight},
                   {"DATA", kRight},
                   {kGroups[group].second}});
      for (const auto& [name, row] : rows) {
        list.push_back({{"name", name},
                        {"count", row.count},
                        {"bytes", row.bytes},
                        {"max_seconds", InSeconds(row.max)}});
        for (size_t i = 0; i < std::size(kTimeParts); ++i)
          list.back()[fmt::format("{}_seconds", kTimeParts[i])] = InSeconds(row.sums[i]);
        const auto time = FormatDuration;
        table.AddRow(RoundedRate(static_cast<double>(row.count) / seconds), time(row.sums[0]),
                     time(row.sums[0] / row.count), time(row.max), time(row.sums[1]), time(row.sums[2]),
                     time(row.sums[3]), ByteRate(static_cast<double>(row.bytes) / seconds), name);
      }
      text += (group > 0 ? "\n" : "") + table.ToString();
    }
    if (dropped_ > 0)
      text += fmt::format("\n{} were too fast to be counted\n", CountOf(dropped_, "operation"));
    as_json ? PrintJsonLine(json) : PrintScreen(text);
    std::fflush(stdout);
  }

 private:
  static constexpr std::pair<const char*, const char*> kGroups[] = {
      {"operations", "OPERATION"}, {"processes", "PROCESS"}, {"paths", "PATH"}};
  struct Row {
    uint64_t count = 0, bytes = 0;
    Duration max{}, sums[std::size(kTimeParts)] = {};
  };
  std::map<std::string, Row> rows_[std::size(kGroups)];
  uint64_t dropped_ = 0;
};

Status RunProfile(const LiveArgs& args) {
  RETURN_IF_ERROR(CheckInterval(args.interval));
  Profile profile;
  uint64_t shown = 0;
  SteadyTime began = Clock::System().Steady();
  const auto show = [&] {
    const SteadyTime now = Clock::System().Steady();
    std::exchange(profile, {})
        .Print(std::chrono::duration<double>(now - std::exchange(began, now)).count(), args.rows, args.json);
    ++shown;
  };
  // The end of the trace ends the last interval.
  RETURN_IF_ERROR(
      FollowOperations(args.path, args.interval * args.count, [&](const fs::ControlFields& fields) {
        profile.Add(fields);
        if (shown + 1 != args.count && Clock::System().Steady() - began >= args.interval) show();
      }));
  show();
  return {};
}

// ---- locks

// Returns the locks that the kernel manages, in the form of the control command. proc(5) describes the file.
std::vector<fs::ControlFields> ReadKernelLocks(const struct stat& st) {
  const std::string wanted = fmt::format("{:02x}:{:02x}:{}", major(st.st_dev), minor(st.st_dev), st.st_ino);
  std::vector<fs::ControlFields> locks;
  std::ifstream table("/proc/locks");
  for (std::string line; std::getline(table, line);) {
    const bool waiting = line.contains("->");
    std::istringstream words(line.substr(line.find(waiting ? '>' : ':') + 1));
    std::string kind, mode, type, file, last;
    int64_t pid = 0;
    uint64_t begin = 0;
    if (!(words >> kind >> mode >> type >> pid >> file >> begin >> last) || file != wanted) continue;
    locks.push_back({{"kind", std::string(kind == "FLOCK"   ? "flock"
                                          : kind == "LEASE" ? "lease"
                                                            : "fcntl")},
                     {"write", type == "WRITE"},
                     {"begin", begin},
                     {"last", config::ParseCount(last).value_or(UINT64_MAX)},
                     {"pid", static_cast<uint64_t>(std::max<int64_t>(pid, 0))}});
    if (waiting) locks.back()["waited_ms"] = uint64_t{0};
  }
  return locks;
}

Status RunLocks(Connections& connections, const LiveArgs& args) {
  ASSIGN_OR_RETURN(FilePath file, connections.Open(args.path, Connections::kRead));
  if (!file.client) file.path = fs::AbsolutePath(file.path);
  ASSIGN_OR_RETURN(const FilePath root, file.Root());
  ASSIGN_OR_RETURN(const auto st, file.Stat(/*follow_link=*/true));
  std::vector<fs::ControlFields> locks;
  // The kernel manages all locks of a standalone file system, and the locks on directories.
  if (!file.client && (S_ISDIR(st.st_mode) ||
                       !fs::IsClusterSource(fs::FindMount(root.path).value_or(fs::MountEntry()).source))) {
    locks = ReadKernelLocks(st);
  } else {
    RETURN_IF_ERROR(StatusOnly(file.Call({"locks", {{"inode", st.st_ino}}},
                                         [&](const fs::ControlFields& lock) { locks.push_back(lock); })));
  }
  Json json{{"holders", Json::array()}, {"waiters", Json::array()}};
  Table table({{"STATE"}, {"KIND"}, {"MODE"}, {"BYTES"}, {"PID", Table::kRight}, {"CLIENT"}, {"MOUNT"}});
  for (const fs::ControlFields& lock : locks) {
    const admin::ClientInfo client = lock.contains("client")
                                         ? admin::ParseSessionOwner(TextIn(lock, "client"))
                                         : admin::ClientInfo{.host = fs::HostName(), .path = root.path};
    const bool waiting = lock.contains("waited_ms"), to_end = NumberIn(lock, "last") >= INT64_MAX;
    const uint64_t begin = NumberIn(lock, "begin"), last = NumberIn(lock, "last"),
                   waited_ms = NumberIn(lock, "waited_ms");
    const char* mode = FlagIn(lock, "write") ? "write" : "read";
    Json row{{"kind", TextIn(lock, "kind")},
             {"mode", mode},
             {"begin", begin},
             {"last", to_end ? Json() : Json(last)},
             {"pid", NumberIn(lock, "pid")},
             {"client", client.id},
             {"host", client.host},
             {"path", client.path}};
    if (waited_ms > 0) row["waited_seconds"] = InSeconds(std::chrono::milliseconds(waited_ms));
    json[waiting ? "waiters" : "holders"].push_back(std::move(row));
    table.AddRow(!waiting        ? "held"
                 : waited_ms > 0 ? "waiting " + FormatDuration(std::chrono::milliseconds(waited_ms))
                                 : "waiting",
                 TextIn(lock, "kind"), mode,
                 to_end ? fmt::format("{}-end", begin) : fmt::format("{}-{}", begin, last),
                 NumberIn(lock, "pid"), client.id.empty() ? "-" : client.id, client.host + ":" + client.path);
  }
  args.json ? PrintJson(json) : locks.empty() ? Print("{} has no locks\n", args.path) : table.Print();
  return {};
}

// ---- bench

Status RunBench(const LiveArgs& args) {
  static std::atomic<bool> interrupted{false};
  if (args.bench.time < std::chrono::seconds(1)) return {Code::kInvalid, "--time must be at least 1s"};
  // The first signal lets the benchmark remove its files.
  struct sigaction action{};
  action.sa_handler = [](int) { interrupted = true; };
  action.sa_flags = static_cast<int>(SA_RESETHAND | SA_RESTART);
  for (const int signal : {SIGINT, SIGTERM}) ::sigaction(signal, &action, nullptr);
  std::optional<ProgressLine> progress(std::in_place, "starting");
  tools::BenchOptions options = args.bench;
  options.cancelled = [] { return interrupted.load(); };
  options.on_step = [&](const std::string& name, size_t index, size_t steps) {
    progress->SetActivity(index < steps ? fmt::format("step {} of {}: {}", index + 1, steps, name) : name);
  };
  ASSIGN_OR_RETURN(const std::vector<tools::BenchRow> rows, tools::RunBenchmark(args.path, options));
  progress.reset();
  Json json = Json::array();
  for (const tools::BenchRow& row : rows) {
    const double seconds = InSeconds(row.elapsed), operations = static_cast<double>(row.operations);
    json.push_back({{"name", row.name},
                    {"operations", row.operations},
                    {"elapsed_seconds", seconds},
                    {"mean_latency_seconds", seconds * options.threads / operations},
                    {"operations_per_second", operations / seconds},
                    {"bytes_per_second", static_cast<double>(row.bytes) / seconds}});
  }
  PrintRows(args.json, json,
            {{"WORKLOAD", "name"},
             {"OPS/S", "operations_per_second"},
             {"THROUGHPUT", "bytes_per_second"},
             {"TIME/OP", "mean_latency_seconds"},
             {"COUNT", "operations"}});
  return {};
}

Command& AddLiveCommand(
    Command& parent, const char* name, const char* summary, const std::shared_ptr<LiveArgs>& args,
    Status (*run)(const LiveArgs&),
    const char* help = "A path in a mount, or a file system that is mounted once on this machine.") {
  Command& command = parent.AddCommand(name, summary);
  command.AddPositional("MNT", &args->path, help).Required();
  AddJsonFlag(command, &args->json);
  AddMdsAddressOption(command, &args->mds);
  command.AddOption("--timeout", "TIME", &args->timeout, "How long to wait for a mount that does not reply.");
  command.SetAction([args, run]() -> Status {
    ASSIGN_OR_RETURN(args->path, ResolveAndWatchMount(args->path, args->mds, args->timeout));
    return run(*args);
  });
  return command;
}

constexpr char kTraceNote[] =
    "Operations that the kernel serves from its caches do not appear. Only root and the user who mounted the "
    "file system can run this command.";

}  // namespace

void AddStatsCommand(Command& parent) {
  auto args = std::make_shared<LiveArgs>();
  Command& command =
      AddLiveCommand(parent, "stats", "Show the load of a mount, one line per second", args, &RunStats);
  command.SetDescription(
      "The columns show the operations that reach the mount's process with their mean latency and data "
      "rates, metadata "
      "requests, the hit rate of the data caches, requests to the data store with their data rates, errors, "
      "data that is not "
      "in the store yet, delegations, and the CPU and memory use of the process.");
  AddLiveOptions(command, &args->interval, &args->count);
  command.AddExample("curvefs stats /mnt");
}

void AddProfileCommand(Command& parent) {
  auto args = std::make_shared<LiveArgs>();
  args->interval = std::chrono::seconds(2);
  Command& command = AddLiveCommand(
      parent, "profile", "Show where a mount's time goes, by operation, process and path", args, &RunProfile);
  command.SetDescription(kTraceNote);
  AddLiveOptions(command, &args->interval, &args->count);
  command.AddOption("--rows", "N", &args->rows, "Number of rows per table.").InRange(1, 1000);
  command.AddExample("curvefs profile /mnt");
  command.AddExample("curvefs profile /mnt --interval 1m --count 1", "Summarize one minute.");
}

void AddTraceCommand(Command& parent) {
  auto args = std::make_shared<LiveArgs>();
  Command& command =
      AddLiveCommand(parent, "trace", "Show each operation of a mount as it completes", args, &RunTrace);
  command.SetDescription(
      fmt::format("A line has the process, the operation, its path, its result and its duration. It also has "
                  "the time that the operation "
                  "waited for the metadata, for the data store, and for other mounts to return leases or "
                  "delegations.\n\n{}",
                  kTraceNote));
  command.AddOption("--slower-than", "TIME", &args->slower_than,
                    "Show only operations that take at least this long.");
  command.AddOption("--duration", "TIME", &args->duration, "Stop after this time.");
  command.AddExample("curvefs trace /mnt --slower-than 10ms");
}

void AddLocksCommand(Command& parent) {
  auto args = std::make_shared<LiveArgs>();
  Command& command =
      parent.AddCommand("locks", "Show who holds or waits for the locks on a file, on all machines");
  command.AddPositional("PATH", &args->path, "A file in a mount, or its URL.").Required();
  AddJsonFlag(command, &args->json);
  command.AddExample("curvefs locks /mnt/app.db");
  Connections::SetAction(command, [args](Connections& connections) { return RunLocks(connections, *args); });
}

void AddBenchCommand(Command& parent) {
  auto args = std::make_shared<LiveArgs>();
  Command& command =
      AddLiveCommand(parent, "bench", "Measure large files, small files and metadata for a minute", args,
                     &RunBench, "A writable directory. It may be in any file system, for comparison.");
  command.SetDescription(
      "The benchmark writes up to 5 GiB, but at most a quarter of the free space, and removes it afterwards. "
      "The time of a "
      "write includes a final sync. Reads bypass the kernel's cache, but the mount's own caches may serve "
      "them.");
  command.AddOption("--time", "TIME", &args->bench.time, "Approximate limit on the duration.");
  command.AddOption("--threads", "N", &args->bench.threads, "Number of threads.").InRange(1, 256);
  command.AddExample("curvefs bench /mnt");
}

}  // namespace curvefs::cli
