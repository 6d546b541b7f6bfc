// The program curvefs-mds, which `curvefs mds` runs.
#pragma once

namespace curvefs::cmd {

// Runs the program and returns its exit code. Serves until SIGTERM or SIGINT.
int MdsMain(int argc, char** argv);

}  // namespace curvefs::cmd
