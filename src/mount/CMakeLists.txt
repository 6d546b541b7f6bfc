curvefs_folder(mount USES curvefs_fs curvefs_fuse curvefs_http curvefs_config)
target_compile_definitions(curvefs_mount PRIVATE CURVEFS_VERSION="${PROJECT_VERSION}")
