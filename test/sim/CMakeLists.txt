# The simulator. See docs/simulation.md.
if(NOT CURVEFS_RAFT)
  return()
endif()
# It replaces Disk::Posix() for all libraries but curvefs_base, which therefore has to be one translation unit.
# Its coroutines do not notify the sanitizers of their stacks.
if(CURVEFS_UNITY AND NOT CURVEFS_SANITIZE)
  add_subdirectory(system)
endif()
