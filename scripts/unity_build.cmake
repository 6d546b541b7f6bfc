# Compiles the sources of each target as one translation unit. Most of the compile time goes into templates that every
# file instantiates again, so this shortens a cold build.
#
# The price is that names in anonymous namespaces must be unique within a target. The `debug` preset compiles files
# separately, which is faster for incremental builds and detects missing includes.
#
# Include this file last, after all targets are defined.

function(curvefs_unity_below directory)
  get_property(targets DIRECTORY ${directory} PROPERTY BUILDSYSTEM_TARGETS)
  set_property(TARGET ${targets} PROPERTY UNITY_BUILD ON)
  set_property(TARGET ${targets} PROPERTY UNITY_BUILD_BATCH_SIZE 0)
  # With the quick build's precompiled header, another unit costs little, so a large target gets several of equal size.
  if(CURVEFS_QUICK)
    foreach(target ${targets})
      get_property(sources TARGET ${target} PROPERTY SOURCES)
      list(LENGTH sources files)
      math(EXPR units "${files} / 33 + 1")
      math(EXPR batch "(${files} + ${units} - 1) / ${units}")
      set_property(TARGET ${target} PROPERTY UNITY_BUILD_BATCH_SIZE ${batch})
    endforeach()
  endif()
  get_property(subdirectories DIRECTORY ${directory} PROPERTY SUBDIRECTORIES)
  foreach(subdirectory ${subdirectories})
    curvefs_unity_below(${subdirectory})
  endforeach()
endfunction()

if(CURVEFS_UNITY)
  curvefs_unity_below(${CMAKE_SOURCE_DIR})
endif()
