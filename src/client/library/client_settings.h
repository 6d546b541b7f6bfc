// Turns the arguments of curvefs_connect into the settings of a client.
#pragma once

#include <string>
#include <vector>

#include "client/library/context.h"
#include "client/options/mount_request.h"
#include "curvefs/curvefs.h"

namespace curvefs::library {

// Everything that is needed to open a session, in this process or in a child. All paths are absolute.
struct ClientSettings {
  setup::MountRequest request;  // It has no mount point.
  setup::Credentials credentials;
  ContextOptions context;
};

// Reads the environment and the files with secrets. `identity` may be null. Returns kInvalid if an option is
// unknown, has an invalid value, or does not apply to the library or to this kind of file system.
Result<ClientSettings> MakeClientSettings(std::string source, std::vector<std::string> options,
                                          const curvefs_identity* identity);

}  // namespace curvefs::library
