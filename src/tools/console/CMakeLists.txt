# The web console. assets.cc embeds the files in assets/ and Debian's build of Chart.js.
find_file(CURVEFS_CHART_JS chart.min.js PATHS /usr/share/javascript/chart.js REQUIRED)
curvefs_folder(console USES curvefs_admin curvefs_http)
file(GLOB assets CONFIGURE_DEPENDS assets/*)
set_source_files_properties(assets.cc PROPERTIES
                            SKIP_UNITY_BUILD_INCLUSION ON
                            OBJECT_DEPENDS "${assets};${CURVEFS_CHART_JS}"
                            COMPILE_DEFINITIONS "ASSET_DIR=\"${CMAKE_CURRENT_SOURCE_DIR}/assets/\";CHART_JS=\"${CURVEFS_CHART_JS}\"")
