# The deterministic simulator. It runs entire Raft groups in one thread, with the real driver, log store and engine on
# simulated disks, networks and clocks. See docs/testing.md.
if(NOT CURVEFS_RAFT)
  return()
endif()
set(world_sources copyset_machine.cc history.cc machine.cc world.cc)
add_library(curvefs_sim_world STATIC ${world_sources})
target_link_libraries(curvefs_sim_world PUBLIC curvefs_raft_etcd curvefs_metaserver curvefs_test_support)
# It replaces Disk::Posix() for all libraries but curvefs_base, which therefore has to be one translation unit.
# Its coroutines do not notify the sanitizers of their stacks.
if(CURVEFS_UNITY AND NOT CURVEFS_SANITIZE)
  add_subdirectory(system)
endif()

file(GLOB sources CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} ${CMAKE_CURRENT_SOURCE_DIR}/*.cc)
list(REMOVE_ITEM sources ${world_sources})
add_executable(sim_test ${sources})
target_include_directories(sim_test PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(sim_test PRIVATE curvefs_sim_world curvefs_metaserver_process curvefs_fake_etcd GTest::gtest_main)
add_test(NAME sim COMMAND sim_test)
add_test(NAME sim_full COMMAND sim_test --gtest_filter=Random.*)
add_test(NAME sim_cluster_full COMMAND sim_test --gtest_filter=RandomCluster.*)
if(CURVEFS_INJECTED_BUGS)
  add_test(NAME sim_mutation COMMAND sim_test --gtest_filter=RaftMutation.*:*/*)
endif()
set_tests_properties(sim PROPERTIES LABELS long TIMEOUT 600)
set_tests_properties(sim_full PROPERTIES TIMEOUT 3600 LABELS full ENVIRONMENT CURVEFS_SIM_SEEDS=1500)
set_tests_properties(sim_cluster_full PROPERTIES TIMEOUT 3600 LABELS full ENVIRONMENT CURVEFS_SIM_SEEDS=200)
# curvefs must not contain a Go runtime (ADR 0005). The check of sim_test shows that the search would find one.
foreach(name curvefs sim_test)
  add_test(NAME go_in_${name} COMMAND sh -c "nm '$<TARGET_FILE:${name}>' | grep -q 'runtime\\.gopanic'")
endforeach()
set_tests_properties(go_in_curvefs PROPERTIES WILL_FAIL ON)
set_tests_properties(go_in_sim_test PROPERTIES LABELS long)
