# Fakes and helpers shared by all tests, such as a simulated disk, fault injection and an S3 server.
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cc)
list(FILTER sources EXCLUDE REGEX "_main\\.cc$")
add_library(curvefs_test_support STATIC ${sources})
target_include_directories(curvefs_test_support PUBLIC ${CMAKE_SOURCE_DIR})
set_source_files_properties(paths.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON
  COMPILE_DEFINITIONS "CURVEFS_SOURCE_DIR=\"${CMAKE_SOURCE_DIR}\";CURVEFS_BINARY_DIR=\"${CMAKE_BINARY_DIR}\"")
find_package(OpenSSL REQUIRED)
target_link_libraries(curvefs_test_support PUBLIC curvefs_base curvefs_meta curvefs_object curvefs_net rocksdb PRIVATE OpenSSL::Crypto)
# The S3 server as a program, for the end-to-end tests.
add_executable(s3_test_server s3_server_main.cc)
target_link_libraries(s3_test_server PRIVATE curvefs_test_support)
# Runs real etcd servers. It is a separate library because it needs gRPC.
add_library(curvefs_test_etcd STATIC etcd/etcd_cluster.cc)
target_include_directories(curvefs_test_etcd PUBLIC ${CMAKE_SOURCE_DIR})
target_link_libraries(curvefs_test_etcd PUBLIC curvefs_test_support curvefs_proto PRIVATE CurveFS::grpc)
# A model of etcd in memory.
add_library(curvefs_fake_etcd STATIC etcd/memory_store.cc)
target_link_libraries(curvefs_fake_etcd PUBLIC curvefs_test_support curvefs_mds)
