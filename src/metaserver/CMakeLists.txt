# curvefs_metaserver: copysets, and the calls on them. It knows no transport, and the Raft engine as an interface only.
find_package(absl REQUIRED)
curvefs_folder(metaserver USES curvefs_raft curvefs_net curvefs_meta curvefs_proto curvefs_object absl::flat_hash_map
               absl::flat_hash_set absl::inlined_vector TEST_USES curvefs_test_support
               WITHOUT "(/process/|/handlers/.*_test\\.cc$)")

if(NOT CURVEFS_RAFT)
  return()
endif()
# Over a real group, so with the engine.
file(GLOB handler_tests CONFIGURE_DEPENDS handlers/*_test.cc)
add_executable(metaserver_calls_test ${handler_tests})
target_include_directories(metaserver_calls_test PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(metaserver_calls_test PRIVATE curvefs_metaserver curvefs_raft_etcd curvefs_test_support GTest::gtest_main)
add_test(NAME metaserver_calls COMMAND metaserver_calls_test)
set_tests_properties(metaserver_calls PROPERTIES TIMEOUT 600)

# The process: what curvefs-metaserver is made of but for its command line and the engine. A library of its own, so that the client
# and the tools, which link copysets, link neither gRPC nor an HTTP server.
find_package(PkgConfig REQUIRED)
pkg_check_modules(CURVEFS_GRPC REQUIRED IMPORTED_TARGET grpc++)
pkg_check_modules(CURVEFS_HTTPLIB REQUIRED IMPORTED_TARGET cpp-httplib)  # its test is a client
file(GLOB process CONFIGURE_DEPENDS process/*.cc)
set(process_tests ${process})
list(FILTER process EXCLUDE REGEX "_test\\.cc$")
list(FILTER process_tests INCLUDE REGEX "_test\\.cc$")
add_library(curvefs_metaserver_process STATIC ${process})
target_link_libraries(curvefs_metaserver_process PUBLIC curvefs_metaserver curvefs_net curvefs_http
                      PRIVATE curvefs_grpc_port)
add_executable(metaserver_process_test ${process_tests})
target_include_directories(metaserver_process_test PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(metaserver_process_test PRIVATE curvefs_metaserver_process curvefs_raft_etcd curvefs_test_support
                      PkgConfig::CURVEFS_GRPC PkgConfig::CURVEFS_HTTPLIB GTest::gtest_main)
add_test(NAME metaserver_process COMMAND metaserver_process_test)
set_tests_properties(metaserver_process PROPERTIES TIMEOUT 600)
