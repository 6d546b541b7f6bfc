#include "client/control/control_server.h"

#include <algorithm>
#include <type_traits>
#include <utility>

#include "common/base/format.h"
#include "common/base/json.h"
#include "common/base/wording.h"

namespace curvefs::fs {
namespace {

using WireJson = nlohmann::json;

Result<ControlValue> ValueOf(const std::string& name, const WireJson& j) {
  auto numbers = [](const WireJson& item) { return item.is_number_unsigned(); };
  if (j.is_boolean()) return ControlValue(j.get<bool>());
  if (j.is_number_unsigned()) return ControlValue(j.get<uint64_t>());
  if (j.is_string()) return ControlValue(j.get<std::string>());
  if (j.is_array() && std::ranges::all_of(j, numbers)) return ControlValue(j.get<std::vector<uint64_t>>());
  return Fail(
      Code::kInvalid,
      fmt::format("the field '{}' must be an unsigned number, a string, a Boolean, or a list of numbers",
                  name));
}

Result<ControlFields> FieldsOf(const WireJson& j) {
  ControlFields fields;
  if (!j.is_object()) return Fail(Code::kInvalid, "the arguments must be a JSON object");
  for (const auto& [name, value] : j.items()) {
    ASSIGN_OR_RETURN(fields[name], ValueOf(name, value));
  }
  return fields;
}

WireJson ToJson(const ControlFields& fields) {
  WireJson j = WireJson::object();
  for (const auto& [name, value] : fields) std::visit([&](const auto& v) { j[name] = v; }, value);
  return j;
}

std::string EncodeLine(const char* kind, WireJson body) {
  return WireJson{{kind, std::move(body)}}.dump(-1, ' ', false, WireJson::error_handler_t::replace);
}

}  // namespace

Result<ControlRequest> DecodeControlRequest(std::string_view line) {
  const WireJson j = ParseJson(line);
  auto command = j.is_object() ? j.find("command") : j.end();
  if (!j.is_object() || command == j.end() || !command->is_string())
    return Fail(Code::kInvalid,
                "a request must be one line of JSON: {\"command\": NAME, \"arguments\": {...}}");
  ControlRequest request{.command = command->get<std::string>(), .arguments = {}};
  if (auto arguments = j.find("arguments"); arguments != j.end()) {
    ASSIGN_OR_RETURN(request.arguments, FieldsOf(*arguments));
  }
  return request;
}

std::string EncodeControlRequest(const ControlRequest& request) {
  return WireJson{{"command", request.command}, {"arguments", ToJson(request.arguments)}}.dump(
      -1, ' ', false, WireJson::error_handler_t::replace);
}

Result<ControlLine> DecodeControlLine(std::string_view text) {
  const WireJson j = ParseJson(text);
  const Status malformed(
      Code::kCorrupt,
      "the mount process sent a malformed reply; check that it runs the same version of curvefs");
  if (!j.is_object() || j.size() != 1) return Fail(malformed);
  const std::string kind = j.begin().key();
  const WireJson& body = *j.begin();
  ControlLine line;
  if (kind == "error") {
    line.kind = ControlLine::Kind::kError;
    auto code = body.find("code"), message = body.find("message");
    if (!body.is_object() || code == body.end() || !code->is_number_unsigned() || message == body.end() ||
        !message->is_string() || code->get<uint64_t>() == 0 ||
        code->get<uint64_t>() > static_cast<uint64_t>(kLastCode))
      return Fail(malformed);
    line.error = Status(static_cast<Code>(code->get<uint64_t>()), message->get<std::string>());
    return line;
  }
  if (kind != "result" && kind != "progress") return Fail(malformed);
  if (kind == "result") line.kind = ControlLine::Kind::kResult;
  auto fields = FieldsOf(body);
  if (!fields) return Fail(malformed);
  line.fields = *std::move(fields);
  return line;
}

Status ControlProgress::Report(const ControlFields& fields) {
  if (handler_) handler_(fields);
  return reply_ == nullptr || reply_->Send(EncodeLine("progress", ToJson(fields))) ? Code::kOk
                                                                                   : Code::kInterrupted;
}

Status ControlProgress::ReportPeriodically(const std::function<ControlFields()>& fields) {
  const SteadyTime now = Clock::System().Steady();
  if (now < next_report_) return CheckCancelled();
  next_report_ = now + std::chrono::milliseconds(200);
  return Report(fields());
}

void ServeControlRequest(
    const std::string& request, vfs::ControlReply& reply,
    const std::function<Result<ControlFields>(const ControlRequest&, ControlProgress&)>& run) {
  ControlProgress progress(reply);
  const Result<ControlRequest> decoded = DecodeControlRequest(request);
  const Result<ControlFields> result = decoded ? run(*decoded, progress) : Fail(decoded.error());
  if (result) {
    (void)reply.Send(EncodeLine("result", ToJson(*result)));
  } else {
    const Status& s = result.error();
    (void)reply.Send(
        EncodeLine("error", WireJson{{"code", static_cast<unsigned>(s.code())}, {"message", ErrorText(s)}}));
  }
}

}  // namespace curvefs::fs
