find_package(absl REQUIRED)
find_package(fmt REQUIRED)
find_package(OpenSSL REQUIRED)
curvefs_folder(base USES absl::strings absl::time fmt::fmt isal xxhash OpenSSL::Crypto TEST_USES curvefs_test_support)
