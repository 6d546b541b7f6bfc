# The three programs. The servers link neither FUSE nor the client, and only curvefs-metaserver has the Go runtime.
add_custom_target(curvefs-programs)
curvefs_optimize_lightly()
function(curvefs_program name)
  cmake_parse_arguments(ARG "" "" "SOURCES;USES" ${ARGN})
  add_executable(${name} ${ARG_SOURCES})
  target_link_libraries(${name} PRIVATE ${ARG_USES})
  curvefs_use_headers(${name} common_headers)
  add_dependencies(${name} curvefs-layers)
  set_target_properties(${name} PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
  install(TARGETS ${name} RUNTIME DESTINATION bin)
  add_dependencies(curvefs-programs ${name})
endfunction()

add_dependencies(curvefs-programs libcurvefs)
curvefs_program(curvefs SOURCES curvefs_main.cc USES curvefs_cli)
curvefs_link_first(curvefs fuse vfs client data fs tools)
curvefs_program(curvefs-mds SOURCES mds_main.cc server_program.cc
                USES curvefs_config curvefs_mds_process)
if(CURVEFS_RAFT)
  curvefs_program(curvefs-metaserver
                  SOURCES metaserver_main.cc helper_process.cc offline.cc server_program.cc
                  USES curvefs_config curvefs_metaserver_process curvefs_raft_etcd)
  curvefs_link_first(curvefs-metaserver metaserver metaserver_process raft)
  # With glibc's malloc, short-lived objects scatter over the holes between the long-lived pages of the memory engine,
  # and requests get slower as the state grows. A sanitizer brings its own allocator.
  if(NOT CURVEFS_SANITIZE)
    target_link_libraries(curvefs-metaserver PRIVATE jemalloc)
  endif()
endif()

if(CURVEFS_TESTS AND CURVEFS_RAFT)
  # The search must find nothing in the servers. Finding the symbols in curvefs shows that it works.
  set(has_client "nm -C \"$0\" | grep -qE 'curvefs::(client|fuse|vfs)::'")
  foreach(program curvefs curvefs-mds curvefs-metaserver)
    add_test(NAME client_in_${program} COMMAND sh -c ${has_client} $<TARGET_FILE:${program}>)
  endforeach()
  set_tests_properties(client_in_curvefs-mds client_in_curvefs-metaserver PROPERTIES WILL_FAIL ON)
endif()
