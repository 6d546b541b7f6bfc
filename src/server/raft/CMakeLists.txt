# curvefs_raft holds the log store, the driver and the transport. It uses the engine only through server/raft/engine.h.
#
# curvefs_raft_etcd implements that interface with etcd's Raft library and contains a Go runtime. Only curvefs-metaserver
# and tests link it. scripts/setup_go.sh provides the Go compiler and modules.
curvefs_folder(raft USES curvefs_kv curvefs_net PROTO meta/proto/raft.proto)

if(NOT CURVEFS_RAFT)
  return()
endif()

set(shim_dir ${CMAKE_CURRENT_BINARY_DIR}/shim)
set(shim ${shim_dir}/libcurvefs_raft_shim.a)
file(GLOB shim_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/shim/*.go)
file(MAKE_DIRECTORY ${shim_dir})
add_custom_command(
  OUTPUT ${shim} ${shim_dir}/libcurvefs_raft_shim.h
  COMMAND ${CMAKE_COMMAND} -E env --unset=GOROOT GOTOOLCHAIN=local GOWORK=off GO111MODULE=on GOFLAGS=-mod=readonly
          CGO_ENABLED=1 ${CURVEFS_GO_ENVIRONMENT}
          ${CURVEFS_GO} build -buildmode=c-archive -buildvcs=false -trimpath -o ${shim} .
  WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}/shim
  DEPENDS ${shim_sources} ${CMAKE_CURRENT_SOURCE_DIR}/shim/go.mod ${CMAKE_CURRENT_SOURCE_DIR}/shim/go.sum
  COMMENT "Building the Raft engine (Go)"
  VERBATIM)
add_custom_target(curvefs_raft_shim DEPENDS ${shim})

curvefs_library(raft_etcd DIRS etcd USES curvefs_raft ${shim})
add_dependencies(curvefs_raft_etcd curvefs_raft_shim)
target_include_directories(curvefs_raft_etcd PRIVATE ${shim_dir})
curvefs_test(raft_engine DIRS etcd USES curvefs_raft_etcd)
