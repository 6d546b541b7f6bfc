add_subdirectory(base)
add_subdirectory(net)
curvefs_optimize_lightly()
add_subdirectory(config)
