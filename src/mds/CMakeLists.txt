# curvefs_mds: gRPC is seen by etcd_*.cc alone.
find_package(PkgConfig REQUIRED)
pkg_check_modules(CURVEFS_GRPC REQUIRED IMPORTED_TARGET grpc++)
curvefs_folder(mds USES curvefs_base curvefs_net curvefs_proto TEST_USES curvefs_test_support curvefs_test_etcd
               WITHOUT "/process/")
target_link_libraries(curvefs_mds PRIVATE curvefs_grpc_tls PkgConfig::CURVEFS_GRPC)

# The process: what curvefs-mds is made of but for its command line.
file(GLOB process CONFIGURE_DEPENDS process/*.cc)
add_library(curvefs_mds_process STATIC ${process})
target_link_libraries(curvefs_mds_process PUBLIC curvefs_mds curvefs_http PRIVATE curvefs_grpc_port)
# Elections on a real etcd have real time limits: alone, and not under the sanitizers.
if(TARGET mds_test)
  set_tests_properties(mds PROPERTIES ENVIRONMENT "GTEST_FILTER=-Etcd*:*/etcd")
  add_test(NAME mds_etcd COMMAND mds_test --gtest_filter=Etcd*:*/etcd)
  set_tests_properties(mds_etcd PROPERTIES LABELS real TIMEOUT 600 RUN_SERIAL ON)
endif()
