# Entire Raft groups in one thread, with the real driver, log store and engine. See docs/testing.md.
if(NOT CURVEFS_RAFT)
  return()
endif()
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cc)
add_executable(raft_group_test ${sources})
target_link_libraries(raft_group_test PRIVATE curvefs_raft_etcd curvefs_metaserver_process curvefs_test_support
                      GTest::gtest_main)
add_test(NAME raft_group COMMAND raft_group_test)
add_test(NAME raft_group_full COMMAND raft_group_test --gtest_filter=Random.*)
if(CURVEFS_INJECTED_BUGS)
  add_test(NAME raft_group_mutation COMMAND raft_group_test --gtest_filter=RaftMutation.*:*/*)
endif()
set_tests_properties(raft_group PROPERTIES LABELS long TIMEOUT ${CURVEFS_TEST_TIMEOUT})
set_tests_properties(raft_group_full PROPERTIES TIMEOUT 3600 LABELS full ENVIRONMENT CURVEFS_SIM_SEEDS=1500)
# curvefs must not contain a Go runtime (docs/design/metadata.md). The check of raft_group_test shows that the search
# would find one.
foreach(name curvefs raft_group_test)
  add_test(NAME go_in_${name} COMMAND sh -c "nm '$<TARGET_FILE:${name}>' | grep -q 'runtime\\.gopanic'")
endforeach()
set_tests_properties(go_in_curvefs PROPERTIES WILL_FAIL ON)
set_tests_properties(go_in_raft_group_test PROPERTIES LABELS long)
