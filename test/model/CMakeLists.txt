# A randomized test that compares an unmounted standalone file system with an in-memory model.
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cc)
add_executable(model_test ${sources})
target_include_directories(model_test PRIVATE ${CMAKE_SOURCE_DIR})
target_link_libraries(model_test PRIVATE curvefs_library curvefs_tools curvefs_test_support GTest::gtest_main)
add_test(NAME model COMMAND model_test)
add_dependencies(quick-tests model_test)
set_tests_properties(model PROPERTIES TIMEOUT 900)
# The same with the RocksDB engine. The packaged library is not instrumented, so ThreadSanitizer would report false races.
if(NOT CURVEFS_SANITIZE MATCHES thread)
  add_test(NAME model_rocksdb COMMAND model_test --gtest_filter=Model.Agrees*)
  set_tests_properties(model_rocksdb PROPERTIES LABELS long TIMEOUT 900 ENVIRONMENT CURVEFS_MODEL_ENGINE=rocksdb)
  add_test(NAME model_rocksdb_full COMMAND model_test --gtest_filter=Model.LongRun)
  set_tests_properties(model_rocksdb_full PROPERTIES TIMEOUT 900 LABELS full
                       ENVIRONMENT "CURVEFS_MODEL_ENGINE=rocksdb;CURVEFS_MODEL_SECONDS=300")
endif()
