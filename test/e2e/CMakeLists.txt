# The end-to-end tests run under pytest, not ctest (see conftest.py). This builds their compiled helpers.
add_executable(crash_writer crash_writer.cc)
target_link_libraries(crash_writer PRIVATE Threads::Threads)
add_executable(hostile_tenant hostile_tenant.cc ../fuzz/random_messages.cc)
target_include_directories(hostile_tenant PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(hostile_tenant PRIVATE curvefs_metaserver curvefs_net GTest::gtest)
if(CURVEFS_RAFT AND NOT CURVEFS_SANITIZE)
  target_link_libraries(hostile_tenant PRIVATE jemalloc)
endif()
add_library(old_kernel MODULE old_kernel.cc)
set_target_properties(old_kernel PROPERTIES PREFIX "" LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
# Only a long test needs hostile_tenant.
add_custom_target(e2e-tools DEPENDS crash_writer old_kernel posix_conformance s3_test_server)
