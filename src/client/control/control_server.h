// The protocol for commands that tools send to a mount process. client/vfs/control.h is the
// transport, client/commands/control_commands.h has the commands, and client/control/control_client.h is
// the client.
//
// A request is one line of JSON, {"command": NAME, "arguments": {...}}. An argument is an unsigned number, a
// string, a Boolean, or a list of numbers. The reply consists of any number of lines
// {"progress": {...}}, followed by {"result": {...}} or {"error": {"code": N, "message": TEXT}}, where N is a
// Code from common/base/status.h. Empty lines are keepalives.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "client/vfs/control.h"
#include "common/base/clock.h"
#include "common/base/status.h"

namespace curvefs::fs {

using ControlValue = std::variant<bool, uint64_t, std::string, std::vector<uint64_t>>;
using ControlFields = std::map<std::string, ControlValue>;

// Returns the field `name`, or `otherwise` if it is missing or has another type.
template <typename T>
T FieldOr(const ControlFields& fields, const std::string& name, T otherwise) {
  auto found = fields.find(name);
  if (found == fields.end()) return otherwise;
  const T* value = std::get_if<T>(&found->second);
  return value != nullptr ? *value : otherwise;
}
inline uint64_t NumberIn(const ControlFields& fields, const std::string& name) {
  return FieldOr<uint64_t>(fields, name, 0);
}
inline std::string TextIn(const ControlFields& fields, const std::string& name) {
  return FieldOr<std::string>(fields, name, "");
}
inline bool FlagIn(const ControlFields& fields, const std::string& name) {
  return FieldOr<bool>(fields, name, false);
}

struct ControlRequest {
  std::string command;
  ControlFields arguments;
};
// Returns kInvalid if `line` is malformed.
Result<ControlRequest> DecodeControlRequest(std::string_view line);
std::string EncodeControlRequest(const ControlRequest& request);

// One line of a reply.
struct ControlLine {
  enum class Kind { kProgress, kResult, kError } kind = Kind::kProgress;
  ControlFields fields;  // Set for kProgress and kResult.
  Status error;
};
// Returns kCorrupt if `line` is malformed.
Result<ControlLine> DecodeControlLine(std::string_view line);

// Receives the progress lines of a command. May be null.
using ProgressHandler = std::function<void(const ControlFields&)>;

// Describes the sender of a request to its handler, and delivers progress lines to the sender.
class ControlProgress {
 public:
  explicit ControlProgress(vfs::ControlReply& reply) : reply_(&reply) {}
  // The sender is the process that has opened the file system. It has the rights of the user who mounted.
  explicit ControlProgress(ProgressHandler handler) : handler_(std::move(handler)) {}

  // These return kInterrupted if the sender has disconnected. The handler should then stop.
  Status Report(const ControlFields& fields);
  Status CheckCancelled() const { return cancelled() ? Code::kInterrupted : Code::kOk; }
  // Reports the result of `fields` only a few times per second. Calls must not overlap.
  Status ReportPeriodically(const std::function<ControlFields()>& fields);

  bool cancelled() const { return reply_ != nullptr && reply_->cancelled(); }
  std::optional<vfs::ControlUser> user() const { return reply_ != nullptr ? reply_->user() : std::nullopt; }
  bool opened_for_writing() const { return reply_ == nullptr || reply_->opened_for_writing(); }
  bool in_container() const { return reply_ != nullptr && reply_->in_container(); }
  void AllowInterruption() {
    if (reply_ != nullptr) reply_->AllowInterruption();
  }

 private:
  vfs::ControlReply* const reply_ = nullptr;
  const ProgressHandler handler_;
  SteadyTime next_report_{};
};

// Decodes `request`, calls `run`, and sends the result or the error.
void ServeControlRequest(
    const std::string& request, vfs::ControlReply& reply,
    const std::function<Result<ControlFields>(const ControlRequest&, ControlProgress&)>& run);

}  // namespace curvefs::fs
