# curvefs_proto: the generated classes of the wire protocols, and their conversion to the structs of src/meta/model.
# The other .proto files document formats with hand-written codecs; only their tests generate classes.
set(generated_dir ${CMAKE_BINARY_DIR}/generated)
set(generated)
foreach(name metaserver backup copyset etcd heartbeat mds monitor mount space topology)
  set(out ${generated_dir}/meta/proto/${name}.pb)
  add_custom_command(
    OUTPUT ${out}.cc ${out}.h
    COMMAND ${CMAKE_COMMAND} -E make_directory ${generated_dir}
    COMMAND protobuf::protoc --cpp_out=${generated_dir} -I ${CMAKE_SOURCE_DIR}/src ${CMAKE_SOURCE_DIR}/src/meta/proto/${name}.proto
    DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/metaserver.proto ${CMAKE_CURRENT_SOURCE_DIR}/copyset.proto ${CMAKE_CURRENT_SOURCE_DIR}/topology.proto
            ${CMAKE_CURRENT_SOURCE_DIR}/monitor.proto ${CMAKE_CURRENT_SOURCE_DIR}/${name}.proto
    VERBATIM)
  list(APPEND generated ${out}.cc ${out}.h)
  if(NOT name STREQUAL metaserver)  # The other messages serve no file operations.
    set_source_files_properties(${out}.cc PROPERTIES COMPILE_OPTIONS $<$<CONFIG:RelWithDebInfo>:-Og>)
  endif()
endforeach()
curvefs_folder(proto USES curvefs_meta protobuf::libprotobuf)
target_sources(curvefs_proto PRIVATE ${generated})
target_include_directories(curvefs_proto SYSTEM PUBLIC ${generated_dir})
