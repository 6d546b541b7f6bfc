#include "cmd/mds_program.h"

int main(int argc, char** argv) {
  return curvefs::cmd::MdsMain(argc, argv);
}
