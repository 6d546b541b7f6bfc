# The simulator of mounts. It runs the real client and the real request handlers in the world of test/sim. See
# docs/testing.md.
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cc)
add_executable(sim_client_test ${sources})
target_link_libraries(sim_client_test PRIVATE curvefs_sim_world curvefs_vfs GTest::gtest_main)
add_test(NAME sim_client COMMAND sim_client_test --gtest_filter=-DelegationMutation.*)
add_test(NAME sim_client_full COMMAND sim_client_test --gtest_filter=RandomMounts.*)
if(CURVEFS_INJECTED_BUGS)
  add_test(NAME sim_client_mutation COMMAND sim_client_test --gtest_filter=DelegationMutation.*)
endif()
set_tests_properties(sim_client PROPERTIES LABELS long TIMEOUT 600)
set_tests_properties(sim_client_full PROPERTIES TIMEOUT 3600 LABELS full ENVIRONMENT CURVEFS_SIM_SEEDS=100)
