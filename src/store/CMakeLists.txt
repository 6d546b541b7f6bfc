find_package(CURL REQUIRED)
curvefs_folder(object DIRS . cache cloud codec volume USES curvefs_base CURL::libcurl OpenSSL::SSL pugixml lz4 zstd)
# The simulator has its own definition of this class.
set_source_files_properties(cloud/transport.cc PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)

curvefs_label_cases(object long DiskCacheModel.* *Contract.ReadsEverySizeAndRange/* *Contract.EnforcesSizeLimits/*
                    *.ChangesToEncryptedObjectAreDetected *.RequestsAfterATimeoutFailFast*)
if(CMAKE_CROSSCOMPILING_EMULATOR)
  curvefs_label_cases(object native VolumeStoreTest.*)  # The sysroot lacks libblkid.
endif()
