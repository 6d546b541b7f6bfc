# Fault tests and a benchmark with real metaserver processes on this machine. See docs/testing.md.
if(NOT CURVEFS_RAFT)
  return()
endif()
add_library(curvefs_test_cluster STATIC client.cc servers.cc cluster.cc load.cc workers.cc ${CMAKE_SOURCE_DIR}/test/integration/raft/history.cc)
target_include_directories(curvefs_test_cluster PUBLIC ${CMAKE_SOURCE_DIR})
target_link_libraries(curvefs_test_cluster PUBLIC curvefs_metaserver_process)
add_executable(cluster_bench cluster_bench.cc)
target_link_libraries(cluster_bench PRIVATE curvefs_test_cluster)
add_dependencies(cluster_bench curvefs-metaserver)

# Metadata clients against three in-process metaservers.
add_executable(cluster_meta_test large_files_test.cc reserved_inodes_test.cc)
target_include_directories(cluster_meta_test PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(cluster_meta_test PRIVATE curvefs_vfs curvefs_metaserver_process curvefs_raft_etcd curvefs_test_support
                      GTest::gtest_main)
add_test(NAME cluster_meta COMMAND cluster_meta_test)
set_tests_properties(cluster_meta PROPERTIES LABELS long TIMEOUT ${CURVEFS_TEST_TIMEOUT} RUN_SERIAL ON)
if(CURVEFS_SANITIZE)
  set_tests_properties(cluster_meta PROPERTIES ENVIRONMENT GTEST_FILTER=-*ManyExtents)  # It would take many minutes.
endif()

add_executable(cluster_test cluster_test.cc fsck_test.cc recover_test.cc signals_test.cc tls_test.cc)
target_link_libraries(cluster_test PRIVATE curvefs_test_cluster curvefs_tools curvefs_test_support GTest::gtest_main)
add_dependencies(cluster_test curvefs-metaserver curvefs)
add_test(NAME cluster COMMAND cluster_test)
set_tests_properties(cluster PROPERTIES LABELS long TIMEOUT ${CURVEFS_TEST_TIMEOUT} RUN_SERIAL ON)
add_test(NAME cluster_full COMMAND cluster_test --gtest_filter=*AnyOfThree*)
set_tests_properties(cluster_full PROPERTIES TIMEOUT 1200 LABELS full ENVIRONMENT CURVEFS_CLUSTER_SECONDS=300)
