curvefs_folder(mount USES curvefs_fuse curvefs_http curvefs_setup)
target_compile_definitions(curvefs_mount PRIVATE CURVEFS_VERSION="${PROJECT_VERSION}")
