find_package(OpenSSL REQUIRED)
curvefs_folder(base USES xxhash OpenSSL::Crypto TEST_USES curvefs_test_support)
