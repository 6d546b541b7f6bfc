add_subdirectory(raft)
add_subdirectory(metaserver)
curvefs_optimize_lightly()
add_subdirectory(mds)
