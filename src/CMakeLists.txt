foreach(folder base net kv raft meta proto object data metaserver mds client vfs fuse config fs tools mount admin devcluster
               cli cmd)
  add_subdirectory(${folder})
endforeach()
