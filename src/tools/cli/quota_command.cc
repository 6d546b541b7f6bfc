#include <grp.h>
#include <pwd.h>

#include <memory>
#include <optional>

#include "common/config/values.h"
#include "tools/cli/commands.h"
#include "tools/cli/common_options.h"
#include "tools/cli/connections.h"
#include "tools/cli/output.h"
#include "tools/cli/table.h"

namespace curvefs::cli {
namespace {

struct QuotaArgs {
  std::string path, user, group;
  std::optional<uint64_t> bytes, inodes;
  bool json = false, repair = false;
};

// `text` is a number or a name.
Result<uint64_t> OwnerId(const std::string& text, bool is_group) {
  if (const auto id = config::ParseCount(text); id && *id <= UINT32_MAX) return id;
  if (const ::group* found = is_group ? ::getgrnam(text.c_str()) : nullptr) return found->gr_gid;
  if (const passwd* found = is_group ? nullptr : ::getpwnam(text.c_str())) return found->pw_uid;
  return Fail(Code::kNotFound, fmt::format("this machine has no {} '{}'; give its number instead",
                                           is_group ? "group" : "user", text));
}

std::string SubjectText(const fs::ControlFields& quota) {
  if (!quota.contains("uid") && !quota.contains("gid")) return fs::FieldOr<std::string>(quota, "path", "?");
  const bool is_group = quota.contains("gid");
  const auto id = static_cast<uint32_t>(NumberIn(quota, is_group ? "gid" : "uid"));
  std::string name = std::to_string(id);
  if (const ::group* found = is_group ? ::getgrgid(id) : nullptr) name = found->gr_name;
  if (const passwd* found = is_group ? nullptr : ::getpwuid(id)) name = found->pw_name;
  return (is_group ? "group " : "user ") + name;
}

Json QuotaToJson(const fs::ControlFields& quota) {
  Json json = Json::object();
  for (const char* name : {"path", "inode", "uid", "gid", "bytes", "used_bytes", "inodes", "used_inodes"}) {
    if (auto found = quota.find(name); found != quota.end())
      std::visit([&](const auto& value) { json[name] = value; }, found->second);
  }
  return json;
}

void PrintQuotaTable(const std::vector<fs::ControlFields>& quotas) {
  Table table({{"MAX BYTES", Table::kRight},
               {"USED BYTES", Table::kRight},
               {"MAX INODES", Table::kRight},
               {"USED INODES", Table::kRight},
               {quotas.empty() || quotas.front().contains("path") ? "DIRECTORY" : "OWNER"}});
  for (const fs::ControlFields& quota : quotas) {
    const auto number = [&](const char* name) { return NumberIn(quota, name); };
    table.AddRow(number("bytes") == 0 ? "-" : config::FormatSize(number("bytes")),
                 config::RoundedSize(number("used_bytes")),
                 number("inodes") == 0 ? "-" : std::to_string(number("inodes")), number("used_inodes"),
                 SubjectText(quota));
  }
  table.Print();
}

// Sends a control command about args.path.
Result<fs::ControlFields> CallQuotaCommand(Connections& connections, const QuotaArgs& args,
                                           const std::string& command, fs::ControlFields fields,
                                           const fs::ProgressHandler& on_row = nullptr) {
  const auto access = command == "quota_set" || args.repair ? Connections::kWrite : Connections::kRead;
  ASSIGN_OR_RETURN(const FilePath target, connections.Open(args.path, access));
  ASSIGN_OR_RETURN(const auto st, target.Stat(/*follow_link=*/false));
  if (command == "quota_get" || command == "quota_set") fields["inode"] = st.st_ino;
  if (const bool is_group = !args.group.empty(); is_group || !args.user.empty()) {
    ASSIGN_OR_RETURN(const uint64_t id, OwnerId(is_group ? args.group : args.user, is_group));
    fields[is_group ? "gid" : "uid"] = id;
  }
  return target.Call({command, std::move(fields)}, on_row);
}

Result<int> CallAndPrintQuota(Connections& connections, const QuotaArgs& args, const std::string& command,
                              fs::ControlFields fields) {
  ASSIGN_OR_RETURN(const fs::ControlFields quota,
                   CallQuotaCommand(connections, args, command, std::move(fields)));
  if (args.json) {
    PrintJson(QuotaToJson(quota));
  } else {
    PrintQuotaTable(std::vector<fs::ControlFields>(1, quota));
  }
  return kExitOk;
}

Result<int> RunQuotaSet(Connections& connections, const QuotaArgs& args) {
  fs::ControlFields limits;
  if (args.bytes) limits["bytes"] = *args.bytes;
  if (args.inodes) limits["inodes"] = *args.inodes;
  if (limits.empty())
    return Fail(Code::kInvalid, "give --bytes or --inodes; a value of 0 removes that limit");
  return CallAndPrintQuota(connections, args, "quota_set", std::move(limits));
}

Result<int> RunQuotaRemove(Connections& connections, const QuotaArgs& args) {
  fs::ControlFields no_limits = {{"bytes", uint64_t{0}}, {"inodes", uint64_t{0}}};
  if (args.json) return CallAndPrintQuota(connections, args, "quota_set", std::move(no_limits));
  RETURN_IF_ERROR(StatusOnly(CallQuotaCommand(connections, args, "quota_set", std::move(no_limits))));
  return kExitOk;
}

Result<int> RunQuotaList(Connections& connections, const QuotaArgs& args, const std::string& command) {
  std::vector<fs::ControlFields> quotas;
  RETURN_IF_ERROR(StatusOnly(CallQuotaCommand(connections, args, command, {},
                                              [&](const fs::ControlFields& row) { quotas.push_back(row); })));
  if (args.json) {
    Json all = Json::array();
    for (const fs::ControlFields& quota : quotas) all.push_back(QuotaToJson(quota));
    PrintJson(all);
  } else {
    PrintQuotaTable(quotas);
  }
  return kExitOk;
}

Result<int> RunQuotaCheck(Connections& connections, const QuotaArgs& args) {
  Json paths = Json::array();
  const auto on_mismatch = [&](const fs::ControlFields& row) {
    const std::string path = fs::FieldOr<std::string>(row, "path", "?");
    if (args.json) {
      paths.push_back(path);
    } else {
      Print("incorrect usage counters: {}\n", path);
    }
  };
  ASSIGN_OR_RETURN(const fs::ControlFields result, CallQuotaCommand(connections, args, "quota_check",
                                                                    {{"repair", args.repair}}, on_mismatch));
  const uint64_t wrong = NumberIn(result, "wrong");
  const uint64_t files = NumberIn(result, "files");
  const uint64_t directories = NumberIn(result, "directories");
  const int exit_code = wrong == 0 ? kExitOk : args.repair ? kExitRepaired : kExitErrorsLeft;
  PrintResult(
      args.json,
      {{"exit_code", exit_code},
       {"files", files},
       {"directories", directories},
       {"wrong", wrong},
       {"repaired", args.repair ? wrong : 0},
       {"wrong_directories", std::move(paths)}},
      fmt::format("{}, {}: {}", CountOf(files, "file"), CountOf(directories, "directory", "directories"),
                  wrong == 0    ? "the usage counters are correct"
                  : args.repair ? "the usage counters have been repaired"
                                : "some usage counters are incorrect; repair them with --repair"));
  return exit_code;
}

}  // namespace

void AddQuotaCommand(Command& parent) {
  auto args = std::make_shared<QuotaArgs>();
  Command& quota =
      parent.AddCommand("quota", "Limit the space of a directory, a user, a group or a file system");
  quota.SetDescription(
      "Operations fail with EDQUOT if they exceed a quota, and with ENOSPC if they exceed the "
      "file system's. Only root and the user who mounted the file system can run these commands.");
  quota.AddExample("curvefs quota set /mnt/home/ann --bytes 10G");
  quota.AddExample("curvefs quota list /mnt");
  using Run = Result<int> (*)(Connections&, const QuotaArgs&);
  const auto add = [&](const char* name, const char* summary, const char* example, Run run) -> Command& {
    Command& command = quota.AddCommand(name, summary);
    command.AddPositional("PATH", &args->path, kAnyPathHelp).Required();
    AddJsonFlag(command, &args->json);
    command.AddExample(example);
    Connections::SetActionWithExitCode(
        command, [args, run](Connections& connections) { return run(connections, *args); });
    return command;
  };

  const auto add_with_owner = [&](const char* name, const char* summary, const char* example,
                                  Run run) -> Command& {
    Command& command = add(name, summary, example, run);
    command.AddOption("--user", "USER", &args->user,
                      "Apply to this user's files in the whole file system of PATH.");
    command
        .AddOption("--group", "GROUP", &args->group,
                   "Apply to this group's files in the whole file system of PATH.")
        .Excludes("--user");
    return command;
  };
  Command& set = add_with_owner("set", "Set the limits of a directory, a user or a group",
                                "curvefs quota set /mnt/home/ann --bytes 10G --inodes 100000", &RunQuotaSet);
  set.SetDescription("A limit that is not given remains unchanged.");
  set.AddOption("--bytes", "SIZE", config::ValueSink::Size(&args->bytes),
                "Limit on the total length of the files below the directory; 0 means no limit.");
  set.AddOption("--inodes", "N", &args->inodes,
                "Limit on the number of files and directories below the directory; 0 means no limit.");
  set.AddExample("curvefs quota set /mnt --bytes 1T", "Limit the whole file system.");
  set.AddExample("curvefs quota set /mnt --user ann --bytes 100G", "Limit a user.");

  add_with_owner("get", "Show the limits and the usage of a directory, a user or a group",
                 "curvefs quota get /mnt/home/ann", [](Connections& connections, const QuotaArgs& given) {
                   return CallAndPrintQuota(connections, given, "quota_get", {});
                 });
  add("list", "List all directory quotas", "curvefs quota list /mnt",
      [](Connections& connections, const QuotaArgs& given) {
        return RunQuotaList(connections, given, "quota_list");
      });
  add("report", "Show the usage and the limits of all users and groups", "curvefs quota report /mnt",
      [](Connections& connections, const QuotaArgs& given) {
        return RunQuotaList(connections, given, "quota_report");
      });
  add_with_owner("remove", "Remove all limits of a directory, a user or a group",
                 "curvefs quota remove /mnt/home/ann", &RunQuotaRemove);

  Command& check = add("check", "Recount the usage and compare it with the stored counters",
                       "curvefs quota check /mnt --repair", &RunQuotaCheck);
  check.SetDescription("Exit codes: 0 correct, 1 repaired, 4 incorrect, 8 the check failed, 16 usage error.");
  check.AddFlag("--repair", &args->repair, "Replace incorrect counters.");
}

}  // namespace curvefs::cli
