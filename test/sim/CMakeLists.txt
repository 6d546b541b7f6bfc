# The simulator. See docs/simulation.md.
if(NOT CURVEFS_RAFT)
  return()
endif()
# It replaces Disk::Posix() for all libraries but curvefs_base, which therefore has to be one translation unit.
# It does not work with the static libraries of the portable build.
if(CURVEFS_UNITY AND NOT CURVEFS_ARCH)
  add_subdirectory(system)
endif()
