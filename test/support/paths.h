// Absolute paths of the files that tests use. Only paths.cc contains the location of the clone, so that
// ccache can share the objects of all tests between clones.
#pragma once

#include <string>

namespace curvefs::test {

// Returns the path of a file in the source tree. `name` is relative to the root of that tree.
std::string SourcePath(const std::string& name);

// Returns the path of a program of this build, such as "curvefs-mds".
std::string ProgramPath(const std::string& name);

}  // namespace curvefs::test
