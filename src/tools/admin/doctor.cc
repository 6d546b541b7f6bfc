#include "tools/admin/doctor.h"

#include <absl/strings/ascii.h>
#include <absl/strings/str_replace.h>
#include <absl/strings/str_split.h>
#include <fcntl.h>
#include <spawn.h>
#include <sys/timex.h>
#include <sys/utsname.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <future>
#include <sstream>
#include <thread>

#include "client/assembly/mount_meters.h"
#include "client/control/control_client.h"
#include "client/local_state/mount_source.h"
#include "client/local_state/mount_table.h"
#include "client/vfs/virtual_names.h"
#include "common/base/format.h"
#include "common/base/wording.h"
#include "tools/admin/json.h"

namespace curvefs::admin {
namespace {

// What a kernel before each version lacks. docs/install.md has the same list.
constexpr std::pair<std::pair<int, int>, const char*> kKernelLimits[] = {
    {{4, 20},
     "requests are limited to 128 KiB, so large transfers are slower and larger appends can interleave"},
    {{4, 20}, "copy_file_range copies the data instead of sharing it"},
    {{4, 20}, "the kernel does not cache directory listings"},
    {{5, 7}, "an entry named .snapshots cannot be created in a directory that has snapshots"},
    {{5, 11}, "each write costs an additional request"},
    {{5, 11}, "a write does not clear the setgid bit of a file without group execute permission"},
    {{6, 1}, "O_TMPFILE is not supported"},
    {{6, 6}, "files have no birth time, and --direct-io prevents shared mappings"},
    {{6, 9}, "all requests in progress fail if the mount process crashes"},
    {{7, 4}, "sync and syncfs do not wait for the mount"}};
constexpr std::pair kOldestKernel{4, 18};
constexpr Duration kSlowRoundTrip = std::chrono::milliseconds(200), kSlowStoreProbe = std::chrono::seconds(2);
constexpr std::streamoff kMaxLogTailBytes = 2 << 20;
constexpr std::string_view kRedacted = "[redacted]";

// Unlike Disk, this also reads files that report no size. Returns an empty string on failure.
std::string ReadText(const std::string& path, std::streamoff tail_bytes = 0) {
  std::ifstream in(path);
  if (tail_bytes > 0 && in && !in.seekg(-tail_bytes, std::ios::end)) in = std::ifstream(path);
  std::ostringstream text;
  text << in.rdbuf();
  return text.str();
}

HealthCheck& AddCheck(Diagnosis* diagnosis, std::string name, std::string evidence) {
  return diagnosis->checks.emplace_back(HealthCheck{std::move(name), std::move(evidence)});
}

void ExamineMachine(Diagnosis* diagnosis) {
  utsname system{};
  ::uname(&system);
  std::pair version{0, 0};
  std::sscanf(system.release, "%d.%d", &version.first, &version.second);
  HealthCheck& kernel = AddCheck(diagnosis, "kernel", fmt::format("Linux {}", system.release));
  if (version < kOldestKernel)
    kernel.Add(Severity::kError, "this machine", "its kernel is too old to mount",
               "upgrade to Linux 4.18 or later");
  for (const auto& [since, limit] : kKernelLimits) {
    if (version < since)
      kernel.Add(Severity::kNotice, "this kernel", limit,
                 fmt::format("Linux {}.{} removes this limit", since.first, since.second));
  }

  HealthCheck& fuse = AddCheck(diagnosis, "fuse", "/dev/fuse can be opened");
  if (const int fd = ::open("/dev/fuse", O_RDWR | O_CLOEXEC); fd >= 0) {
    ::close(fd);
  } else {
    const int error = errno;
    fuse.evidence = "mounting is not possible";
    fuse.Add(
        Severity::kError, "/dev/fuse", std::strerror(error),
        error == EACCES
            ? "run as root, or give your user read and write access to it"
            : "run 'modprobe fuse', or start the container with '--device /dev/fuse --cap-add SYS_ADMIN'");
  }
  if (::geteuid() != 0 && ::access("/usr/bin/fusermount3", X_OK) != 0 &&
      ::access("/bin/fusermount3", X_OK) != 0)
    fuse.Add(Severity::kError, "fusermount3", "it is missing, so only root can mount",
             "install the package fuse3");

  timex time{};
  const bool synchronized = ::adjtimex(&time) >= 0 && (time.status & STA_UNSYNC) == 0;
  HealthCheck& clock =
      AddCheck(diagnosis, "clock", synchronized ? "synchronized by NTP" : "not synchronized by NTP");
  if (!synchronized)
    clock.Add(Severity::kNotice, "this machine", "its kernel reports no time synchronization",
              "enable NTP, unless a hypervisor sets the clock");

  diagnosis->files["system.txt"] = ReadText("/proc/version") + ReadText("/etc/os-release") +
                                   ReadText("/proc/loadavg") + ReadText("/proc/meminfo");
  for (const fs::MountEntry& m : fs::CurrentMounts()) {
    if (m.type == fs::kFsType)
      diagnosis->files["mounts.txt"] += fmt::format("{} {} {}\n", m.source, m.mount_point, m.options);
  }
}

// What the mount process reports about itself.
struct MountFacts {
  std::string config, stats;
  int error = 0;  // The errno of reading them.
  Result<fs::ControlFields> probe = Fail(Code::kTimedOut);
  Result<std::vector<HealthCheck>> checks = Fail(Code::kTimedOut);
};

// Returns nullopt if the mount does not reply.
std::optional<MountFacts> QueryMount(const std::string& mount_point) {
  std::packaged_task<MountFacts()> query([mount_point] {
    MountFacts facts;
    facts.config = ReadText(fmt::format("{}/{}", mount_point, vfs::kConfigName));
    if (facts.config.empty()) facts.error = errno != 0 ? errno : EIO;
    facts.stats = ReadText(fmt::format("{}/{}", mount_point, vfs::kStatsName));
    facts.probe = fs::ControlClient(mount_point).Call({"probe", {}});
    facts.checks = CheckMount(mount_point);
    return facts;
  });
  auto facts = query.get_future();
  std::thread(std::move(query)).detach();
  return facts.wait_for(std::chrono::seconds(15)) == std::future_status::ready ? std::optional(facts.get())
                                                                               : std::nullopt;
}

// Returns the value of a line `KEY = "VALUE"` of .curvefs.config, or an empty string.
std::string ConfigValue(const std::string& config, const std::string& key) {
  for (const absl::string_view line : absl::StrSplit(config, '\n')) {
    std::string value(line);
    if (!value.starts_with(key + " = ")) continue;
    value.erase(0, key.size() + 3);
    return value.starts_with('"') ? value.substr(1, value.size() - 2) : value;
  }
  return {};
}

void ExamineProbe(const fs::ControlFields& probe, Diagnosis* diagnosis) {
  for (const std::string name : {"metadata", "store"}) {
    const bool store = name == "store";
    const Duration took(fs::FieldOr<uint64_t>(probe, name + "_ns", 0));
    std::string error = fs::FieldOr<std::string>(probe, name + "_error", "");
    HealthCheck& check =
        AddCheck(diagnosis, name, error.empty() ? "a probe took " + FormatDuration(took) : "a probe failed");
    if (error.empty() && store) error = fs::FieldOr<std::string>(probe, "store_problem", "");
    const char* object = store ? "the data store" : "the metadata";
    if (!error.empty()) {
      check.Add(
          Severity::kError, object, error,
          store ? "check that the store runs, that this machine reaches it, and the credentials"
                : "check the metaservers with 'curvefs status'; if the mount was evicted, mount it again");
    } else if (took > (store ? kSlowStoreProbe : kSlowRoundTrip)) {
      check.Add(Severity::kWarning, object, "it is slow", "check the network and the load of the server");
    }
    // S3 rejects requests that are signed more than 15 minutes off.
    if (const auto skew_s = fs::FieldOr<uint64_t>(probe, "store_clock_skew_s", 0); store && skew_s > 60)
      check.Add(Severity::kWarning, object,
                fmt::format("its clock differs from this machine's by {}",
                            FormatDuration(std::chrono::seconds(skew_s))),
                "synchronize both with NTP");
  }
}

void ExamineMount(const fs::MountEntry& entry, ClusterOptions* cluster, Diagnosis* diagnosis) {
  const std::string& path = entry.mount_point;
  if (const auto source = fs::ParseMountSource(entry.source); source && cluster->mds.empty()) {
    for (const net::Address& address : source->servers)
      cluster->mds += (cluster->mds.empty() ? "" : ",") + address.ToString();
  }
  const std::optional<MountFacts> facts = QueryMount(path);
  HealthCheck& mount = AddCheck(diagnosis, "mount", fmt::format("{} on {}", entry.source, path));
  std::string log = fs::IsClusterSource(entry.source) ? "" : entry.source + "/curvefs.log";
  if (facts && !ConfigValue(facts->config, "mount.log-file").empty())
    log = ConfigValue(facts->config, "mount.log-file");
  if (std::error_code ignored; std::filesystem::is_regular_file(log, ignored))
    diagnosis->files["mount.log"] = ReadText(log, kMaxLogTailBytes);
  if (!facts)
    return mount.Add(Severity::kError, path, "its process does not reply",
                     "check whether the process is stopped, and read its log");
  if (facts->error != 0) {
    return mount.Add(
        Severity::kError, path, std::strerror(facts->error),
        facts->error == ENOTCONN
            ? fmt::format("its process has died; run 'curvefs umount {}', and mount it again", path)
            : "run this command as the user who mounted it");
  }
  diagnosis->files["mount-config.txt"] = facts->config;
  diagnosis->files["mount-stats.txt"] = facts->stats;
  if (cluster->name.empty()) cluster->name = ConfigValue(facts->config, "mount.cluster");
  if (!cluster->tls.given())
    cluster->tls = {ConfigValue(facts->config, "mount.tls-ca"), ConfigValue(facts->config, "mount.tls-cert"),
                    ConfigValue(facts->config, "mount.tls-key")};
  std::map<std::string, uint64_t> stats = fs::ParseStats(facts->stats);
  const std::pair<const char*, const char*> alarms[] = {
      {"cache_lost_objects", "objects were lost before their upload"},
      {"cache_disks_out", "cache disks have failed, hang or are slow"},
      {"journal_failures", "writes to the metadata journal have failed"}};
  for (const auto& [counter, meaning] : alarms) {
    if (stats[counter] > 0)
      mount.Add(Severity::kWarning, path, fmt::format("{} ({} is {})", meaning, counter, stats[counter]),
                "read the mount's log");
  }
  if (!facts->probe) {
    return mount.Add(Severity::kUnknown, path,
                     "its servers cannot be probed: " + facts->probe.error().message(),
                     "run this command as root");
  }
  if (facts->checks) diagnosis->checks.push_back(facts->checks->front());  // The alarms cover the cache.
  ExamineProbe(*facts->probe, diagnosis);
}

void ExamineCluster(ClusterOptions options, Diagnosis* diagnosis) {
  options.timeout = std::min<Duration>(options.timeout, std::chrono::seconds(10));
  auto cluster = Cluster::Connect(options);
  const auto report =
      cluster ? CollectClusterReport(*cluster, Verification::kReplicas) : Fail(cluster.error());
  HealthCheck& network = AddCheck(diagnosis, "network", "the cluster is unreachable");
  if (!report)
    return network.Add(Severity::kError, "MDS " + options.mds, report.error().message(),
                       "check the route and the firewall");

  std::vector<Duration> offsets;
  Duration slowest{};
  for (const auto& [id, probed] : report->metaservers) {
    const std::string name = "metaserver " + report->AddressOf(id);
    if (!probed.reply) {
      network.Add(Severity::kWarning, name, "this machine cannot reach it",
                  "check that it runs, and the route and the firewall");
      continue;
    }
    if (probed.round_trip > kSlowRoundTrip)
      network.Add(Severity::kWarning, name,
                  "connecting and one request took " + FormatDuration(probed.round_trip),
                  "check the network and its load");
    slowest = std::max(slowest, probed.round_trip);
    offsets.push_back(probed.clock_offset);
  }
  network.evidence =
      fmt::format("{} within {}", CountOf(offsets.size(), "metaserver replies", "metaservers reply"),
                  FormatDuration(slowest));
  std::ranges::sort(offsets);
  if (const Duration skew = offsets.empty() ? Duration() : std::chrono::abs(offsets[offsets.size() / 2]);
      skew > std::chrono::seconds(2) + slowest) {
    HealthCheck& clock = *std::ranges::find(diagnosis->checks, "clock", &HealthCheck::name);
    clock.Add(Severity::kWarning, "this machine",
              "its clock differs from those of the servers by " + FormatDuration(skew),
              "synchronize it with NTP");
  }

  const Health health = EvaluateHealth(*report);
  HealthCheck& summary = AddCheck(diagnosis, "cluster", LevelName(health.level));
  for (const HealthCheck& check : health.checks) {
    if (!check.findings.empty()) summary.findings.push_back(check.findings.front());
  }
  std::ranges::stable_sort(summary.findings, std::greater(), &Finding::severity);
  const auto dump = [](const Json& json) {
    return json.dump(2, ' ', false, Json::error_handler_t::replace) + "\n";
  };
  diagnosis->files["status.json"] = dump(StatusToJson(*report, health));
  diagnosis->files["copysets.json"] = dump(CopysetsToJson(*report));
  if (const auto events = report->mds_leader().empty() ? Fail(Code::kNotLeader) : ListEvents(*cluster, 0))
    diagnosis->files["events.json"] = dump(*events);
}

// Replaces what follows each `marker`, up to the first of the characters in `ends`.
void RedactAfter(std::string* text, std::string_view marker, std::string_view ends) {
  const std::string lower = absl::AsciiStrToLower(*text);
  std::string result;
  size_t copied = 0;
  for (size_t at = lower.find(marker); at != lower.npos; at = lower.find(marker, copied)) {
    const size_t value = std::min(lower.find_first_not_of(" \"", at + marker.size()), lower.size());
    result.append(*text, copied, value - copied).append(kRedacted);
    copied = std::min(lower.find_first_of(ends, value), lower.size());
  }
  *text = result + text->substr(copied);
}

}  // namespace

Result<std::vector<HealthCheck>> CheckMount(const std::string& mount_point) {
  HealthCheck check{"lost-changes"};
  const auto add = [&](const fs::ControlFields& lost) {
    const bool reported = fs::FieldOr<bool>(lost, "reported", false);
    check.Add(reported ? Severity::kNotice : Severity::kWarning, fs::FieldOr<std::string>(lost, "path", ""),
              fmt::format("it lost unsynced changes because {}", fs::FieldOr<std::string>(lost, "cause", "")),
              reported ? "write it again, or delete it"
                       : fmt::format("write it again, or delete it; 'sync {}' acknowledges all losses",
                                     mount_point));
  };
  ASSIGN_OR_RETURN(const fs::ControlFields reply, fs::ControlClient(mount_point).Call({"losses", {}}, add));
  check.evidence = fmt::format("{} lost changes", CountOf(check.findings.size(), "path has", "paths have"));
  std::vector checks{check};
  if (const auto problem = fs::FieldOr<std::string>(reply, "cache_problem", ""); !problem.empty()) {
    checks.push_back({"disk-cache"});
    checks.back().evidence = "a cache disk is out of use";
    checks.back().Add(Severity::kWarning, "the disk cache", problem, "repair the disk, or mount without it");
  }
  if (const auto problem = fs::FieldOr<std::string>(reply, "backup_problem", ""); !problem.empty()) {
    checks.push_back({"backups"});
    checks.back().evidence = "the backups of a standalone file system are failing";
    checks.back().Add(Severity::kWarning, mount_point, problem,
                      "repair the store; the mount retries automatically");
  }
  return checks;
}

Result<Diagnosis> Diagnose(const std::string& mount_point, ClusterOptions cluster) {
  Diagnosis diagnosis;
  ExamineMachine(&diagnosis);
  if (!mount_point.empty()) {
    ASSIGN_OR_RETURN(const fs::MountEntry entry, fs::FindMount(fs::AbsolutePath(mount_point)));
    ExamineMount(entry, &cluster, &diagnosis);
  }
  if (!cluster.mds.empty()) ExamineCluster(std::move(cluster), &diagnosis);
  return diagnosis;
}

std::string RedactSecrets(std::string text) {
  constexpr size_t kMinSecretBytes = 6;
  for (const char* name : {"AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN",
                           "AWS_CONTAINER_AUTHORIZATION_TOKEN", "AZURE_STORAGE_CONNECTION_STRING",
                           "AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN", "AZURE_CLIENT_SECRET",
                           "IDENTITY_HEADER", "CURVEFS_TOKEN", "CURVEFS_PASSPHRASE"}) {
    const char* value = std::getenv(name);
    if (value != nullptr && std::strlen(value) >= kMinSecretBytes)
      absl::StrReplaceAll({{value, std::string(kRedacted)}}, &text);
  }
  for (const std::string_view marker : {"cfs_", "credential=", "signature=", "security-token:",
                                        "security-token=", "password=", "secret=", "<awsaccesskeyid>"})
    RedactAfter(&text, marker, " \t\n\"',&<\\");
  RedactAfter(&text, "private key-----\n", "-");
  for (size_t at = text.find("://"); at != text.npos; at = text.find("://", at + 1)) {
    const size_t end = text.find_first_of("@/ \n\"", at + 3);
    if (end != text.npos && text[end] == '@') text.replace(at + 3, end - at - 3, kRedacted);
  }
  return text;
}

Status WriteSupportBundle(const std::string& path, const std::map<std::string, std::string>& files) {
  std::error_code error;
  std::string work = (std::filesystem::temp_directory_path(error) / "curvefs-support.XXXXXX").string();
  if (::mkdtemp(work.data()) == nullptr) return FromErrno(errno, "create a temporary directory");
  const Status written = [&]() -> Status {
    RETURN_IF_ERROR(Disk::Posix().MakeDir(work + "/curvefs-support"));
    for (const auto& [name, text] : files)
      RETURN_IF_ERROR(
          Disk::Posix().WriteFileAtomically(work + "/curvefs-support/" + name, RedactSecrets(text)));
    const int out = ::open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (out < 0) return FromErrno(errno, "create " + path);
    posix_spawn_file_actions_t actions;
    ::posix_spawn_file_actions_init(&actions);
    ::posix_spawn_file_actions_adddup2(&actions, out, STDOUT_FILENO);
    const char* command[] = {"tar", "-czf", "-", "-C", work.c_str(), "curvefs-support", nullptr};
    pid_t pid = 0;
    int status = ::posix_spawnp(&pid, "tar", &actions, nullptr, const_cast<char**>(command), environ);
    ::posix_spawn_file_actions_destroy(&actions);
    ::close(out);
    if (status == 0 && ::waitpid(pid, &status, 0) == pid && status == 0) return {};
    ::unlink(path.c_str());
    return {
        Code::kIo,
        fmt::format("failed to write {}; check that tar and gzip are installed and that the disk has space",
                    path)};
  }();
  std::filesystem::remove_all(work, error);
  return written;
}

}  // namespace curvefs::admin
