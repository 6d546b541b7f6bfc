// The request and error counters of an S3 client, as shown in a mount's .stats file. See docs/operations.md.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

#include "store/cloud/errors.h"
#include "store/cloud/transport.h"

namespace curvefs::store::cloud {

// The kinds of request.
enum class Kind : uint8_t { kPut, kGet, kHead, kDelete, kDeleteMany, kList };
inline constexpr std::array<std::string_view, 6> kKindNames = {"put",    "get",         "head",
                                                               "delete", "delete_many", "list"};

struct ClientStats {
  TransportStats transport;
  std::array<uint64_t, kKindNames.size()> requests = {};      // Attempts, by Kind.
  std::array<uint64_t, kErrorClassNames.size()> errors = {};  // Failed attempts, by ErrorClass.
  uint64_t retries = 0;
  uint64_t failures = 0;  // Requests that still failed when their retry period ended.

  ClientStats& operator+=(const ClientStats& other);
  uint64_t of(Kind kind) const { return requests[static_cast<size_t>(kind)]; }
  uint64_t of(ErrorClass c) const { return errors[static_cast<size_t>(c)]; }
};

// Formats the counters as lines of the form "s3_NAME VALUE".
std::string StatsText(const ClientStats& stats);

}  // namespace curvefs::store::cloud
