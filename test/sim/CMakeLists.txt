# The simulator. See docs/simulation.md.
if(NOT CURVEFS_RAFT)
  return()
endif()
# It replaces Disk::Posix() for all libraries but curvefs_base, which therefore has to be one translation unit.
if(CURVEFS_UNITY)
  add_subdirectory(system)
endif()
