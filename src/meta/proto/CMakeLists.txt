# curvefs_proto: the generated classes of the wire protocols, and their conversion to the structs of src/meta/model.
# The other .proto files document formats with hand-written codecs; only their tests generate classes.
set(generated_dir ${CMAKE_BINARY_DIR}/generated)
set(generated)
foreach(name metaserver backup cache copyset etcd heartbeat mds membership monitor mount space topology)
  set(out ${generated_dir}/meta/proto/${name}.pb)
  add_custom_command(
    OUTPUT ${out}.cc ${out}.h
    COMMAND ${CMAKE_COMMAND} -E make_directory ${generated_dir}
    COMMAND protobuf::protoc --cpp_out=${generated_dir} -I ${CMAKE_SOURCE_DIR}/src ${CMAKE_SOURCE_DIR}/src/meta/proto/${name}.proto
    DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/metaserver.proto ${CMAKE_CURRENT_SOURCE_DIR}/copyset.proto ${CMAKE_CURRENT_SOURCE_DIR}/topology.proto
            ${CMAKE_CURRENT_SOURCE_DIR}/monitor.proto ${CMAKE_CURRENT_SOURCE_DIR}/${name}.proto
    VERBATIM)
  if(name STREQUAL metaserver)
    list(APPEND generated ${out}.cc)
  else()
    # Every generated file defines these two static variables.
    string(APPEND admin_messages "#define schemas ${name}_schemas\n#define file_default_instances ${name}_instances\n"
           "#include \"meta/proto/${name}.pb.cc\"\n#undef schemas\n#undef file_default_instances\n")
  endif()
  list(APPEND generated_headers ${out}.h)
endforeach()
add_custom_target(curvefs_generated DEPENDS ${generated_headers})
# The messages that serve no file operations form one lightly optimized translation unit.
file(CONFIGURE OUTPUT ${generated_dir}/admin_messages.pb.cc CONTENT "${admin_messages}")
set_source_files_properties(${generated_dir}/admin_messages.pb.cc PROPERTIES COMPILE_OPTIONS "${CURVEFS_LIGHT_OPTIMIZATION}")
list(APPEND generated ${generated_dir}/admin_messages.pb.cc)
set_source_files_properties(${generated} PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
curvefs_folder(proto USES curvefs_meta protobuf::libprotobuf)
target_sources(curvefs_proto PRIVATE ${generated})
add_dependencies(curvefs_proto curvefs_generated)
target_include_directories(curvefs_proto SYSTEM PUBLIC ${generated_dir})
