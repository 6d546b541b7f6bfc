curvefs_folder(cli USES curvefs_admin curvefs_console curvefs_devcluster curvefs_maintenance curvefs_mount curvefs_tools)
target_compile_definitions(curvefs_cli PRIVATE CURVEFS_VERSION="${PROJECT_VERSION}" CURVEFS_BUILD_TYPE="${CMAKE_BUILD_TYPE}")
