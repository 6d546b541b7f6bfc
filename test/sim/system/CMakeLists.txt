# The simulator of the whole system. See docs/simulation.md.
curvefs_sources(os_sources ../os)
add_library(sim_os OBJECT ${os_sources})
# It replaces functions of std::thread whose parameters have private types.
target_compile_options(sim_os PRIVATE -O2 -fno-access-control)
target_link_libraries(sim_os PUBLIC curvefs_test_support)
add_library(sim_services OBJECT data_store.cc grpc.cc servers.cc)
target_link_libraries(sim_services PUBLIC curvefs_fake_etcd curvefs_mds_process curvefs_metaserver_process curvefs_raft_etcd)
add_executable(simulate accountant.cc administration.cc backups.cc cached_file.cc call_history.cc deployment.cc disasters.cc faults.cc
               final_checks.cc forks.cc host.cc importer.cc kernel.cc main.cc mount.cc oracle.cc programs.cc racer.cc relay.cc
               releaser.cc scenario.cc tinkerer.cc)
target_link_libraries(simulate PRIVATE sim_os sim_services curvefs_cli)
curvefs_link_first(simulate vfs client data fs tools metaserver metaserver_process raft)
set_target_properties(simulate PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
foreach(target sim_os sim_services simulate)
  curvefs_use_headers(${target} common_headers)
endforeach()

# The linker redirects the calls of each function that SIM_REPLACE defines. Fixed addresses make runs repeatable.
set(replaced ${CMAKE_CURRENT_BINARY_DIR}/replaced.txt)
add_custom_command(TARGET simulate PRE_LINK
  COMMAND ${CMAKE_NM} $<TARGET_OBJECTS:sim_os> $<TARGET_OBJECTS:sim_services> | sed -n "s/.* T __wrap_/-Wl,--wrap=/p" > ${replaced}
  COMMAND_EXPAND_LISTS VERBATIM)
target_link_options(simulate PRIVATE -no-pie @${replaced})

add_executable(call_history_test call_history.cc call_history_test.cc)
target_link_libraries(call_history_test PRIVATE curvefs_test_support GTest::gtest_main)
curvefs_use_headers(call_history_test common_headers)
add_test(NAME call_history COMMAND call_history_test)
add_dependencies(quick-tests call_history_test)

if(CURVEFS_SANITIZE MATCHES thread)
  add_test(NAME simulation_detects_races COMMAND simulate 1 sabotage_locks=1)
  set_tests_properties(simulation_detects_races PROPERTIES ENVIRONMENT "TSAN_OPTIONS=;UBSAN_OPTIONS="
                       PASS_REGULAR_EXPRESSION "SUMMARY: ThreadSanitizer: data race .*CauseDataRace")
endif()
# A sanitizer is too slow for the tests below, and for the time limit of soak.py.
if(CURVEFS_SANITIZE)
  foreach(seed 1 2 3 12)
    add_test(NAME simulation_seed_${seed} COMMAND simulate ${seed} duration_s=10)
    set_tests_properties(simulation_seed_${seed} PROPERTIES LABELS long TIMEOUT 600)
  endforeach()
  return()
endif()

set(soak ${CMAKE_SOURCE_DIR}/scripts/soak.py $<TARGET_FILE:simulate> --brief)
add_test(NAME simulation_repeats COMMAND ${soak} --first-seed 1 --runs 4 --twice duration_s=20)
add_test(NAME simulation_detects_lost_objects COMMAND ${soak} --first-seed 1 --runs 4 duration_s=20 sabotage_store=1 store=0)
add_test(NAME simulation_detects_ignored_syncs COMMAND ${soak} --first-seed 1 --runs 10 duration_s=20 sabotage_disk=1
         standalone=1 mount_faults=1 mount_power=1 no_torn_writes=1)
set_tests_properties(simulation_detects_lost_objects PROPERTIES PASS_REGULAR_EXPRESSION "violation .*object")
set_tests_properties(simulation_detects_ignored_syncs PROPERTIES PASS_REGULAR_EXPRESSION "violation at [0-9.]+ s: wrong")
get_directory_property(tests TESTS)
list(REMOVE_ITEM tests call_history)
set_tests_properties(${tests} PROPERTIES LABELS long TIMEOUT 600 RUN_SERIAL ON)
