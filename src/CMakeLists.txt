foreach(folder base net kv raft meta proto object data metaserver mds client vfs fuse fs library tools)
  add_subdirectory(${folder})
endforeach()

# The remaining folders only start programs and run commands. Light optimization shortens their compile time.
add_compile_options($<$<CONFIG:RelWithDebInfo>:-Og>)
foreach(folder config setup mount admin maintenance console devcluster cli cmd)
  add_subdirectory(${folder})
endforeach()
