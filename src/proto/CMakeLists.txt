# curvefs_proto: the generated classes of what goes over the wire, and their conversion to the structs of meta. The other .proto
# files here describe formats that small codecs of our own read and write; their tests generate the classes.
find_package(Protobuf REQUIRED)
set(generated_dir ${CMAKE_BINARY_DIR}/generated)
set(generated)
foreach(name metaserver copyset etcd heartbeat mds topology)
  set(out ${generated_dir}/proto/${name}.pb)
  add_custom_command(
    OUTPUT ${out}.cc ${out}.h
    COMMAND ${CMAKE_COMMAND} -E make_directory ${generated_dir}
    COMMAND protobuf::protoc --cpp_out=${generated_dir} -I ${CMAKE_SOURCE_DIR}/src ${CMAKE_SOURCE_DIR}/src/proto/${name}.proto
    DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/metaserver.proto ${CMAKE_CURRENT_SOURCE_DIR}/copyset.proto ${CMAKE_CURRENT_SOURCE_DIR}/topology.proto
            ${CMAKE_CURRENT_SOURCE_DIR}/${name}.proto
    VERBATIM)
  list(APPEND generated ${out}.cc ${out}.h)
endforeach()
add_library(curvefs_proto STATIC meta_wire.cc request_size.cc ${generated})
target_include_directories(curvefs_proto PUBLIC ${CMAKE_SOURCE_DIR}/src)
target_include_directories(curvefs_proto SYSTEM PUBLIC ${generated_dir})
target_link_libraries(curvefs_proto PUBLIC curvefs_meta protobuf::libprotobuf)

add_executable(proto_test meta_wire_test.cc request_size_test.cc)
target_include_directories(proto_test PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(proto_test PRIVATE curvefs_proto GTest::gtest_main)
add_test(NAME proto COMMAND proto_test)
