# The command line on a real mount, and the demo on a small tree. Label "real": needs root and /dev/fuse.
add_test(NAME cli_mount COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/mount_test.sh $<TARGET_FILE:curvefs>)
add_test(NAME demo COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/demo_test.sh $<TARGET_FILE:curvefs>)
add_test(NAME cli_space COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/space_test.sh $<TARGET_FILE:curvefs>)
set_tests_properties(cli_mount cli_space demo PROPERTIES LABELS real SKIP_RETURN_CODE 77 TIMEOUT 300)
if(CURVEFS_RAFT)
  add_test(NAME demo_cluster COMMAND ${CMAKE_SOURCE_DIR}/scripts/demo_cluster.sh $<TARGET_FILE:curvefs>)
  set_tests_properties(demo_cluster PROPERTIES LABELS real SKIP_RETURN_CODE 77 TIMEOUT 300 RUN_SERIAL ON)
endif()
