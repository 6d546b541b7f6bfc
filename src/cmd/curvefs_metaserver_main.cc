// The only program that contains the Go runtime, which must not fork. See ADR 0005.
#include "cmd/metaserver_program.h"
#include "server/raft/etcd/etcd_engine.h"

int main(int argc, char** argv) {
  return curvefs::cmd::MetaserverMain(
      argc, argv,
      {.make_engine = curvefs::raft::MakeEtcdEngine, .start_thread = curvefs::raft::StartEngineThread});
}
