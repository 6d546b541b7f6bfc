# Fully optimizing test code takes longer than running it.
curvefs_optimize_lightly()

add_subdirectory(support)
add_subdirectory(posix)
add_subdirectory(model)
add_subdirectory(sim)
add_subdirectory(fuzz)
add_subdirectory(e2e)
add_subdirectory(integration/cluster)
add_subdirectory(integration/mds)
add_subdirectory(integration/raft)
add_subdirectory(integration/wire)

foreach(directory support model fuzz integration/cluster integration/mds integration/raft integration/wire)
  get_property(targets DIRECTORY ${directory} PROPERTY BUILDSYSTEM_TARGETS)
  list(REMOVE_ITEM targets fuzzers)
  foreach(target ${targets})
    curvefs_use_headers(${target} common_headers)
  endforeach()
endforeach()

# A client-only build has no cluster tests. Report that as a skip.
if(NOT CURVEFS_RAFT)
  add_test(NAME cluster_tests COMMAND sh -c "echo 'SKIP: the Raft engine is not built'; exit 77")
  set_tests_properties(cluster_tests PROPERTIES SKIP_RETURN_CODE 77)
endif()
