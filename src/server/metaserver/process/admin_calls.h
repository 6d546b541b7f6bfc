// The handlers of CopysetService, with which the MDS and operators manage replicas. Like the handlers in
// handlers/handlers.h, they take an encoded request and produce an encoded reply.
#pragma once

#include <cstdint>
#include <span>
#include <string_view>

#include "server/metaserver/handlers/handlers.h"

namespace curvefs::metaserver {

class MetaServer;

inline constexpr uint16_t kSyncUsageMethod = 1090;  // Metaservers call it themselves.

struct AdminMethod {
  uint16_t number;        // The method id on the RPC transport. Never reuse one.
  std::string_view name;  // The method name in CopysetService.
  bool admin_only;        // The method modifies state or is expensive.
  void (*run)(MetaServer& server, std::string_view request, ReplyCallback reply);  // Thread-safe.
};
std::span<const AdminMethod> AdminMethods();
// Returns null if there is no such method.
const AdminMethod* FindAdminMethod(uint16_t number);
// Returns the id of a method of any service of the metaserver. The method must exist.
uint16_t MethodNumber(std::string_view name);
// Returns true if a peer with only a mount's certificate must not call the method (see net::MayServe).
bool IsForAdministrators(uint16_t number);

}  // namespace curvefs::metaserver
