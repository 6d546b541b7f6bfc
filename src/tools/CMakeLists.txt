curvefs_folder(tools DIRS backup bench cluster fsck gc USES curvefs_fs)

curvefs_optimize_lightly()
curvefs_folder(admin DIRS admin USES curvefs_fs curvefs_config)
curvefs_folder(maintenance DIRS maintenance USES curvefs_admin)
curvefs_folder(devcluster DIRS devcluster USES curvefs_admin)
add_subdirectory(console)
curvefs_folder(cli DIRS cli USES curvefs_admin curvefs_console curvefs_devcluster curvefs_library curvefs_maintenance curvefs_mount curvefs_tools)
target_compile_definitions(curvefs_cli PRIVATE CURVEFS_BUILD_TYPE="${CMAKE_BUILD_TYPE}")
