#include "test/support/paths.h"

namespace curvefs::test {

std::string SourcePath(const std::string& name) {
  return CURVEFS_SOURCE_DIR "/" + name;
}

std::string ProgramPath(const std::string& name) {
  return CURVEFS_BINARY_DIR "/" + name;
}

}  // namespace curvefs::test
