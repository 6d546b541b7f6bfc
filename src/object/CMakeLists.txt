find_package(CURL REQUIRED)
find_package(OpenSSL REQUIRED)
find_package(pugixml REQUIRED)
curvefs_folder(object USES curvefs_base CURL::libcurl OpenSSL::SSL OpenSSL::Crypto pugixml::pugixml lz4 zstd
               TEST_USES curvefs_test_support)
if(TARGET object_test)
  target_compile_definitions(object_test PRIVATE CURVEFS_GOLDEN_DIR="${CMAKE_SOURCE_DIR}/test/support/golden")
endif()
