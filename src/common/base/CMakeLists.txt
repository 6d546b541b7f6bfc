curvefs_folder(base USES absl::strings absl::time fmt::fmt isal prometheus-cpp-core xxhash OpenSSL::Crypto)
