// The program curvefs-metaserver, which `curvefs metaserver` runs.
#pragma once

#include <functional>
#include <memory>

#include "server/raft/engine.h"

namespace curvefs::cmd {

// The Raft engine. main supplies it, so that this code does not depend on the Go runtime.
struct EngineParts {
  std::function<std::unique_ptr<raft::Engine>()> make_engine;
  std::function<void(std::function<void()>)> start_thread;
};

// Runs the program and returns its exit code. Serves until SIGTERM or SIGINT, unless an offline operation is
// requested.
int MetaserverMain(int argc, char** argv, const EngineParts& engine);

}  // namespace curvefs::cmd
