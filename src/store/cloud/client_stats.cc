#include "store/cloud/client_stats.h"

namespace curvefs::store::cloud {
namespace {

void Line(std::string* text, std::string_view group, std::string_view name, uint64_t value) {
  text->append("s3_").append(group).append(name).append(" ").append(std::to_string(value)).append("\n");
}

}  // namespace

ClientStats& ClientStats::operator+=(const ClientStats& other) {
  using T = TransportStats;
  for (const auto field :
       {&T::exchanges, &T::connections, &T::sent_bytes, &T::received_bytes, &T::in_flight, &T::waiting})
    transport.*field += other.transport.*field;
  for (size_t i = 0; i < requests.size(); ++i) requests[i] += other.requests[i];
  for (size_t i = 0; i < errors.size(); ++i) errors[i] += other.errors[i];
  retries += other.retries;
  failures += other.failures;
  return *this;
}

std::string StatsText(const ClientStats& s) {
  std::string text;
  for (size_t i = 0; i < kKindNames.size(); ++i) Line(&text, "requests_", kKindNames[i], s.requests[i]);
  // Index 0 is ErrorClass::kExpected, which is not an error.
  for (size_t i = 1; i < kErrorClassNames.size(); ++i)
    Line(&text, "errors_", kErrorClassNames[i], s.errors[i]);
  Line(&text, "", "retries", s.retries);
  Line(&text, "", "given_up", s.failures);
  Line(&text, "", "connections", s.transport.connections);
  Line(&text, "", "sent_bytes", s.transport.sent_bytes);
  Line(&text, "", "received_bytes", s.transport.received_bytes);
  Line(&text, "", "in_flight", s.transport.in_flight);
  Line(&text, "", "waiting", s.transport.waiting);
  return text;
}

}  // namespace curvefs::store::cloud
