// The program curvefs-mds, which `curvefs mds` runs.
#pragma once

namespace curvefs::cmd {

// From arguments to exit code.
int MdsMain(int argc, char** argv);

}  // namespace curvefs::cmd
