// Implements Engine with etcd's Raft library, go.etcd.io/raft/v3, through the Go shim in
// src/server/raft/shim. See docs/design/metadata.md.
//
// Using this header links a Go runtime, so only curvefs-metaserver and tests may do so. Such a process must
// not fork, because the runtime does not survive it.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>

#include "server/raft/engine.h"

namespace curvefs::raft {

std::unique_ptr<Engine> MakeEtcdEngine();

// Makes the election timeouts of all engines in the process reproducible, for simulations. No other thread
// may be using an engine during the call.
void SeedEtcdEngines(int64_t seed);

// Runs `main` on a new detached thread that the Go runtime owns. Engine::Run is cheaper on such a thread.
void StartEngineThread(std::function<void()> main);

// Makes the group panic during the next Run. `engine` must come from MakeEtcdEngine.
void PanicForTest(Engine& engine, GroupId group);

}  // namespace curvefs::raft
