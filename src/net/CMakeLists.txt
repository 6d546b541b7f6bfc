# curvefs_net: the hot wire. asio has headers only, and only our .cc files see them; so is OpenSSL.
find_package(OpenSSL REQUIRED)
find_path(CURVEFS_ASIO_INCLUDE asio.hpp REQUIRED)
curvefs_folder(net USES curvefs_base TEST_USES curvefs_test_support WITHOUT "/(http|grpc)/")
target_include_directories(curvefs_net SYSTEM PRIVATE ${CURVEFS_ASIO_INCLUDE})
target_compile_definitions(curvefs_net PRIVATE ASIO_STANDALONE ASIO_NO_DEPRECATED)
target_link_libraries(curvefs_net PRIVATE OpenSSL::SSL OpenSSL::Crypto)
target_compile_definitions(net_test PRIVATE CURVEFS_GOLDEN_DIR="${CMAKE_SOURCE_DIR}/test/golden")

# TLS for gRPC, by the same files and rules. A library of its own: the hot wire links no gRPC.
find_package(PkgConfig REQUIRED)
pkg_check_modules(CURVEFS_GRPC REQUIRED IMPORTED_TARGET grpc++)
add_library(curvefs_grpc_tls STATIC grpc/credentials.cc)
target_link_libraries(curvefs_grpc_tls PUBLIC curvefs_net PkgConfig::CURVEFS_GRPC)

# What servers show by HTTP. A library of its own, so that the client does not link an HTTP server.
add_library(curvefs_http STATIC http/http_service.cc)
target_link_libraries(curvefs_http PUBLIC curvefs_net)
pkg_check_modules(CURVEFS_HTTPLIB REQUIRED IMPORTED_TARGET cpp-httplib)  # its test is a client
add_executable(http_test http/http_service_test.cc)
target_include_directories(http_test PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(http_test PRIVATE curvefs_http curvefs_test_support OpenSSL::SSL PkgConfig::CURVEFS_HTTPLIB GTest::gtest_main)
add_test(NAME http COMMAND http_test)
set_tests_properties(http PROPERTIES TIMEOUT 600)
foreach(target curvefs_http http_test)
  target_include_directories(${target} SYSTEM PRIVATE ${CURVEFS_ASIO_INCLUDE})
  target_compile_definitions(${target} PRIVATE ASIO_STANDALONE ASIO_NO_DEPRECATED)
endforeach()
