# The simulator: whole groups of replicas in one process, with the real driver, log store and engine over simulated disks,
# network and clocks, by seed. See docs/TESTING.md.
if(NOT CURVEFS_RAFT)
  return()
endif()
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cc)
add_executable(sim_test ${sources})
target_include_directories(sim_test PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(sim_test PRIVATE curvefs_raft_etcd curvefs_metaserver_process curvefs_test_support GTest::gtest_main)
add_test(NAME sim COMMAND sim_test)
add_test(NAME sim_full COMMAND sim_test --gtest_filter=Random*)
set_tests_properties(sim PROPERTIES TIMEOUT 600)
set_tests_properties(sim_full PROPERTIES TIMEOUT 3600 LABELS full ENVIRONMENT CURVEFS_SIM_SEEDS=1500)
# Rule of docs/adr/0005: the client, the tools and the standalone mount have no Go runtime in them; the canary has.
foreach(name curvefs sim_test)
  add_test(NAME go_in_${name} COMMAND sh -c "nm '$<TARGET_FILE:${name}>' | grep -q 'runtime\\.gopanic'")
endforeach()
set_tests_properties(go_in_curvefs PROPERTIES WILL_FAIL ON)
