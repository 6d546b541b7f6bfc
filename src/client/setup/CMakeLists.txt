curvefs_folder(setup USES curvefs_fs curvefs_config)
target_compile_definitions(curvefs_setup PRIVATE CURVEFS_VERSION="${PROJECT_VERSION}")
