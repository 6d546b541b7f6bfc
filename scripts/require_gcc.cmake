# Stops unless the build uses the C++ library of GCC 16 or later. The portable builds pin their own compilers.
if(CURVEFS_ARCH)
  return()
endif()

set(gcc ${CMAKE_CXX_COMPILER})
if(CMAKE_CXX_COMPILER_ID STREQUAL Clang)
  set(gcc c++)
endif()
execute_process(COMMAND ${gcc} -dumpfullversion OUTPUT_VARIABLE gcc_version ERROR_QUIET)
if(NOT gcc_version VERSION_GREATER_EQUAL 16)
  message(FATAL_ERROR "CurveFS needs GCC 16 or later as `c++`. Run `scripts/setup_tools.sh gcc`, put build/toolchain/bin first "
                      "on PATH, and delete ${CMAKE_BINARY_DIR}.")
endif()

execute_process(COMMAND ${gcc} -print-libgcc-file-name OUTPUT_VARIABLE libgcc COMMAND_ERROR_IS_FATAL ANY)
cmake_path(GET libgcc PARENT_PATH gcc_directory)
cmake_path(NORMAL_PATH gcc_directory)
# Clang would search for the library only below /usr.
if(CMAKE_CXX_COMPILER_ID STREQUAL Clang)
  add_compile_options(--gcc-install-dir=${gcc_directory})
  add_link_options(--gcc-install-dir=${gcc_directory})
endif()
# With the compiler of setup_tools.sh, the system's shared library is too old for our programs.
if(gcc_directory MATCHES /build/toolchain/)
  add_link_options(-static-libstdc++)
endif()
