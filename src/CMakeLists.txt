# Fails the build if production code in `folder` includes a folder other than itself and the remaining arguments.
add_custom_target(curvefs-layers)
function(curvefs_may_include folder)
  add_custom_command(TARGET curvefs-layers POST_BUILD COMMAND scripts/lint/includes.sh ${folder} ${ARGN}
                     WORKING_DIRECTORY ${CMAKE_SOURCE_DIR})
endfunction()
curvefs_may_include(common)
curvefs_may_include(store common)
curvefs_may_include(meta common store)
curvefs_may_include(client common store meta)
curvefs_may_include(server common store meta)
curvefs_may_include(tools common store meta client)

foreach(folder common store meta client server tools cmd)
  add_subdirectory(${folder})
endforeach()
