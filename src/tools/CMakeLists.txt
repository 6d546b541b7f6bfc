curvefs_folder(tools DIRS backup bench cluster fsck gc USES curvefs_fs)

curvefs_optimize_lightly()
curvefs_folder(cli DIRS admin cli console devcluster maintenance server USES curvefs_library curvefs_mount curvefs_tools)
target_compile_definitions(curvefs_cli PRIVATE CURVEFS_BUILD_TYPE="${CMAKE_BUILD_TYPE}")

# The web console embeds the files in console/assets and Debian's build of Chart.js.
find_file(CURVEFS_CHART_JS chart.min.js PATHS /usr/share /share PATH_SUFFIXES javascript/chart.js REQUIRED)
file(GLOB assets CONFIGURE_DEPENDS console/assets/*)
# ccache does not see embedded files, so their hashes are part of the command line.
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${assets} ${CURVEFS_CHART_JS})
set(asset_hash "")
foreach(asset IN LISTS assets CURVEFS_CHART_JS)
  file(MD5 ${asset} hash)
  string(MD5 asset_hash "${asset_hash}${hash}")
endforeach()
set_source_files_properties(console/assets.cc PROPERTIES
  SKIP_UNITY_BUILD_INCLUSION ON
  SKIP_PRECOMPILE_HEADERS ON
  COMPILE_OPTIONS "-DASSET_HASH=\"${asset_hash}\""
  COMPILE_DEFINITIONS "ASSET_DIR=\"${CMAKE_CURRENT_SOURCE_DIR}/console/assets/\";CHART_JS=\"${CURVEFS_CHART_JS}\"")
