# Compiles the sources of each directory of a target as one translation unit. Most of the compile time goes into
# templates that every file instantiates again, so this shortens a cold build.
#
# The price is that names in anonymous namespaces must be unique within a directory. The `debug` preset compiles files
# separately, which is faster for incremental builds and detects missing includes.
#
# Include this file last, after all targets are defined.
option(CURVEFS_UNITY "Compile each source directory as one translation unit" ON)

function(curvefs_unity target)
  get_property(sources TARGET ${target} PROPERTY SOURCES)
  get_property(source_dir TARGET ${target} PROPERTY SOURCE_DIR)
  list(FILTER sources INCLUDE REGEX "\\.cc$")
  list(FILTER sources EXCLUDE REGEX "\\.pb\\.cc$")
  list(LENGTH sources count)
  if(count LESS 2)
    return()
  endif()
  foreach(source ${sources})
    cmake_path(ABSOLUTE_PATH source BASE_DIRECTORY ${source_dir})
    cmake_path(GET source PARENT_PATH directory)
    cmake_path(GET directory FILENAME group)
    set_source_files_properties(${source} TARGET_DIRECTORY ${target} PROPERTIES UNITY_GROUP ${group})
  endforeach()
  set_target_properties(${target} PROPERTIES UNITY_BUILD ON UNITY_BUILD_MODE GROUP)
endfunction()

function(curvefs_unity_below directory)
  get_property(targets DIRECTORY ${directory} PROPERTY BUILDSYSTEM_TARGETS)
  foreach(target ${targets})
    curvefs_unity(${target})
  endforeach()
  get_property(subdirectories DIRECTORY ${directory} PROPERTY SUBDIRECTORIES)
  foreach(subdirectory ${subdirectories})
    curvefs_unity_below(${subdirectory})
  endforeach()
endfunction()

if(CURVEFS_UNITY)
  curvefs_unity_below(${CMAKE_SOURCE_DIR})
endif()
