# The RPC transport. It uses standalone asio, which consists of headers only.
find_path(CURVEFS_ASIO_INCLUDE asio.hpp REQUIRED)
include_directories(SYSTEM ${CURVEFS_ASIO_INCLUDE})
add_compile_definitions(ASIO_STANDALONE ASIO_NO_DEPRECATED)
curvefs_folder(net USES curvefs_base OpenSSL::SSL)

# The client of the MDS. It does not link the gRPC library.
add_library(curvefs_grpc_client STATIC grpc/unary_client.cc)
target_link_libraries(curvefs_grpc_client PUBLIC curvefs_net nghttp2)

# TLS credentials and the server port for gRPC. They are separate libraries, so that curvefs_net does not link gRPC.
add_library(curvefs_grpc_tls STATIC grpc/credentials.cc)
target_link_libraries(curvefs_grpc_tls PUBLIC curvefs_grpc_client CurveFS::grpc)
add_library(curvefs_grpc_port STATIC grpc/port.cc)
target_link_libraries(curvefs_grpc_port PUBLIC curvefs_grpc_tls PRIVATE grpc++_reflection)
curvefs_test(grpc_port DIRS grpc USES curvefs_grpc_port)

# The HTTP server for metrics and the web console.
curvefs_folder(http DIRS http USES curvefs_net TEST_USES CurveFS::httplib)
