# The end-to-end tests run under pytest, not ctest (see conftest.py). This builds their only compiled helper.
add_executable(crash_writer crash_writer.cc)
target_link_libraries(crash_writer PRIVATE Threads::Threads)
add_custom_target(e2e-tools DEPENDS crash_writer posix_conformance s3_test_server)
