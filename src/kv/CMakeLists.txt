find_package(absl REQUIRED)
curvefs_folder(kv USES curvefs_base absl::btree rocksdb TEST_USES curvefs_test_support)
target_compile_definitions(kv_test PRIVATE CURVEFS_GOLDEN_DIR="${CMAKE_CURRENT_SOURCE_DIR}/../../test/support/golden")
