curvefs_folder(cli USES curvefs_fuse curvefs_metaserver curvefs_net fmt spdlog TEST_USES curvefs_test_support WITHOUT "/server/")
target_compile_definitions(curvefs_cli PRIVATE
  CURVEFS_VERSION="${PROJECT_VERSION}" CURVEFS_BUILD_TYPE="${CMAKE_BUILD_TYPE}"
  SPDLOG_SHARED_LIB SPDLOG_COMPILED_LIB SPDLOG_FMT_EXTERNAL)
# CLI11 is compiled into each file that includes it, which takes seconds: those that do are compiled a few at a time.
function(curvefs_together group)
  list(TRANSFORM ARGN APPEND .cc)
  set_source_files_properties(${ARGN} PROPERTIES UNITY_GROUP ${group})
endfunction()
curvefs_together(clusters status_command topology_command copyset_command token_command keys_command server_commands)
curvefs_together(file_systems fs_command cluster/cluster_command mds_args checked_cluster)
curvefs_together(mounts version info umount config_command mount_command main)
curvefs_together(care dump_command quota_command warmup_command fsck_command gc_command compact_command takeover_command)
set_target_properties(curvefs_cli PROPERTIES UNITY_BUILD ON UNITY_BUILD_MODE GROUP)
add_executable(curvefs curvefs_main.cc)
target_link_libraries(curvefs PRIVATE curvefs_cli)
set_target_properties(curvefs PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
install(TARGETS curvefs RUNTIME DESTINATION bin)
if(TARGET cli_test)
  target_compile_definitions(cli_test PRIVATE CURVEFS_SOURCE_DIR="${CMAKE_SOURCE_DIR}")
endif()

# The metaserver is a program of its own: nothing else has the Go runtime in it. `curvefs metaserver` runs
# it, and finds it beside itself.
if(CURVEFS_RAFT)
  add_executable(curvefs-metaserver server/curvefs_metaserver_main.cc server/end_signals.cc server/metaserver_program.cc server/recover.cc server/state_dump.cc)
  target_compile_definitions(curvefs-metaserver PRIVATE CURVEFS_VERSION="${PROJECT_VERSION}")
  target_link_libraries(curvefs-metaserver PRIVATE curvefs_cli curvefs_metaserver_process curvefs_raft_etcd)
  set_target_properties(curvefs-metaserver PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
  install(TARGETS curvefs-metaserver RUNTIME DESTINATION bin)
endif()

# So is the MDS: it has an HTTP server in it, and no Go runtime.
add_executable(curvefs-mds server/curvefs_mds_main.cc server/end_signals.cc server/mds_program.cc)
target_compile_definitions(curvefs-mds PRIVATE CURVEFS_VERSION="${PROJECT_VERSION}")
target_link_libraries(curvefs-mds PRIVATE curvefs_cli curvefs_mds_process)
set_target_properties(curvefs-mds PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
install(TARGETS curvefs-mds RUNTIME DESTINATION bin)

# What is run and installed, and no tests.
add_custom_target(curvefs-programs DEPENDS curvefs curvefs-mds)
if(CURVEFS_RAFT)
  add_dependencies(curvefs-programs curvefs-metaserver)
endif()
