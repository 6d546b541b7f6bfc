# fsbench measures any mounted file system and uses no CurveFS code. bench/run.sh builds and runs it.
add_executable(fsbench fsbench.cc)
target_link_libraries(fsbench PRIVATE Threads::Threads)

# s3_limit measures the raw throughput of an S3 server, as a baseline for bench/s3.sh.
add_executable(s3_limit s3_limit.cc)
target_link_libraries(s3_limit PRIVATE curvefs_object)

# create_files loads the metaservers without FUSE, for bench/scale_up.py.
add_executable(create_files create_files.cc)
target_link_libraries(create_files PRIVATE curvefs_client)
set_target_properties(fsbench s3_limit create_files PROPERTIES EXCLUDE_FROM_ALL TRUE)

# net_bench compares the RPC transport with gRPC. It needs libgrpc++-dev and protobuf-compiler-grpc.
find_program(CURVEFS_GRPC_PLUGIN grpc_cpp_plugin)
if(CURVEFS_GRPC_PLUGIN)
  set(echo ${CMAKE_CURRENT_BINARY_DIR}/generated/bench/echo)
  add_custom_command(
    OUTPUT ${echo}.pb.cc ${echo}.pb.h ${echo}.grpc.pb.cc ${echo}.grpc.pb.h
    COMMAND ${CMAKE_COMMAND} -E make_directory ${CMAKE_CURRENT_BINARY_DIR}/generated
    COMMAND protoc -I ${CMAKE_SOURCE_DIR} --cpp_out=${CMAKE_CURRENT_BINARY_DIR}/generated
            --grpc_out=${CMAKE_CURRENT_BINARY_DIR}/generated --plugin=protoc-gen-grpc=${CURVEFS_GRPC_PLUGIN}
            ${CMAKE_CURRENT_SOURCE_DIR}/echo.proto
    DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/echo.proto
    VERBATIM)
  add_executable(net_bench net_bench.cc ${echo}.pb.cc ${echo}.grpc.pb.cc)
  target_include_directories(net_bench PRIVATE ${CMAKE_SOURCE_DIR} ${CMAKE_CURRENT_BINARY_DIR}/generated)
  target_link_libraries(net_bench PRIVATE curvefs_net curvefs_test_support CurveFS::grpc protobuf::libprotobuf)
  set_target_properties(net_bench PROPERTIES EXCLUDE_FROM_ALL TRUE)
endif()
