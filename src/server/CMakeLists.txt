add_subdirectory(raft)
add_subdirectory(metaserver)
add_subdirectory(mds)
