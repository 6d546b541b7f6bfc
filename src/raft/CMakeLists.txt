# curvefs_raft: log store, driver, messages. It knows the engine as an interface only, and so does whoever links it.
#
# curvefs_raft_etcd: the engine, with a Go runtime; for curvefs-metaserver and the tests. The shim is built offline, from
# golang-go and the sources that scripts/raft_engine.sh has put below build/raft-engine.
file(GLOB sources CONFIGURE_DEPENDS *.cc)
set(tests ${sources})
list(FILTER sources EXCLUDE REGEX "_(test|fuzz|main)\\.cc$")
list(FILTER tests INCLUDE REGEX "_test\\.cc$")
add_library(curvefs_raft STATIC ${sources})
target_include_directories(curvefs_raft PUBLIC ${CMAKE_SOURCE_DIR}/src)
target_link_libraries(curvefs_raft PUBLIC curvefs_kv curvefs_net Threads::Threads)

find_package(Protobuf REQUIRED)
protobuf_generate_cpp(RAFT_PROTO_CC RAFT_PROTO_H ${CMAKE_SOURCE_DIR}/src/proto/raft.proto)
add_executable(raft_test ${tests} ${RAFT_PROTO_CC})
target_include_directories(raft_test PRIVATE ${CMAKE_SOURCE_DIR} ${CMAKE_CURRENT_BINARY_DIR})
target_link_libraries(raft_test PRIVATE curvefs_raft curvefs_test_support protobuf::libprotobuf GTest::gtest_main)
target_compile_definitions(raft_test PRIVATE CURVEFS_GOLDEN_DIR="${CMAKE_SOURCE_DIR}/test/support/golden")
add_test(NAME raft COMMAND raft_test)
set_tests_properties(raft PROPERTIES TIMEOUT 600)

if(NOT CURVEFS_RAFT)
  return()
endif()

set(shim_dir ${CMAKE_CURRENT_BINARY_DIR}/shim)
set(shim ${shim_dir}/libcurvefs_raft_shim.a)
file(GLOB shim_sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/shim/*.go)
file(MAKE_DIRECTORY ${shim_dir})
add_custom_command(
  OUTPUT ${shim} ${shim_dir}/libcurvefs_raft_shim.h
  # Nothing is fetched: GO111MODULE=off looks in GOPATH only.
  COMMAND ${CMAKE_COMMAND} -E env GO111MODULE=off GOFLAGS= CGO_ENABLED=1
          GOPATH=${CURVEFS_RAFT_SOURCES} GOCACHE=${CMAKE_SOURCE_DIR}/build/raft-engine/cache
          ${CURVEFS_GO} build -buildmode=c-archive -trimpath -o ${shim} .
  WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}/shim
  DEPENDS ${shim_sources}
  COMMENT "Building the Raft engine (Go)"
  VERBATIM)
add_custom_target(curvefs_raft_shim DEPENDS ${shim})

file(GLOB etcd_sources CONFIGURE_DEPENDS etcd/*.cc)
set(etcd_tests ${etcd_sources})
list(FILTER etcd_sources EXCLUDE REGEX "_(test|bench)\\.cc$")
list(FILTER etcd_tests INCLUDE REGEX "_test\\.cc$")
add_library(curvefs_raft_etcd STATIC ${etcd_sources})
add_dependencies(curvefs_raft_etcd curvefs_raft_shim)
target_include_directories(curvefs_raft_etcd PRIVATE ${shim_dir})
target_link_libraries(curvefs_raft_etcd PUBLIC curvefs_raft PRIVATE ${shim})

add_executable(raft_engine_test ${etcd_tests})
target_include_directories(raft_engine_test PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(raft_engine_test PRIVATE curvefs_raft_etcd curvefs_test_support GTest::gtest_main)
add_test(NAME raft_engine COMMAND raft_engine_test)
set_tests_properties(raft_engine PROPERTIES TIMEOUT 600)
