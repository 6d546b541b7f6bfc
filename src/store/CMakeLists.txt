find_package(CURL REQUIRED)
find_package(pugixml REQUIRED)
curvefs_folder(object DIRS . cache codec s3 volume USES curvefs_base CURL::libcurl OpenSSL::SSL pugixml::pugixml lz4 zstd
               nbd blkid)

curvefs_label_cases(object long DiskCacheModel.* *Contract.ReadsEverySizeAndRange/* *Contract.EnforcesSizeLimits/*
                    *.ChangesToEncryptedObjectAreDetected *.RequestsAfterATimeoutFailFast*)
