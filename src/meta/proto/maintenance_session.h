// Identifies the metaserver sessions of the maintenance service by their description
// (OpenSessionRequest.owner).
#pragma once

#include <string_view>

namespace curvefs::proto {

// The description begins with this text, also in version 0.1.0. Such a session takes no advisory locks.
inline constexpr std::string_view kMaintenanceOwnerPrefix = "maintenance by ";

}  // namespace curvefs::proto
