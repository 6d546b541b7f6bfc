# The end-to-end tests run under pytest, not ctest (see conftest.py). This builds their compiled helpers.
add_executable(crash_writer crash_writer.cc)
target_link_libraries(crash_writer PRIVATE Threads::Threads)
add_library(old_kernel MODULE old_kernel.cc)
set_target_properties(old_kernel PROPERTIES PREFIX "" LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
add_custom_target(e2e-tools DEPENDS crash_writer old_kernel posix_conformance s3_test_server)
