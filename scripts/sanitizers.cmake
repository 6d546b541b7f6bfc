# Builds all targets with clang's sanitizers in CURVEFS_SANITIZE.
add_compile_options(-fsanitize=${CURVEFS_SANITIZE} -fno-sanitize-recover=all)
add_link_options(-fsanitize=${CURVEFS_SANITIZE})

if(CURVEFS_SANITIZE MATCHES thread)
  set(runtime tsan)
  add_compile_definitions(CURVEFS_TSAN)
  # With __SANITIZE_THREAD__, protobuf's map fields have more members than they have in Debian's compiled library.
  add_compile_options(-U__SANITIZE_THREAD__)
else()
  set(runtime asan)
  add_compile_definitions(CURVEFS_ASAN)
endif()

# The runtime must be a shared library, because the simulator swaps the thread-local variables of its program and
# redirects the program's calls to the C library.
if(NOT CURVEFS_FUZZ)
  execute_process(COMMAND ${CMAKE_CXX_COMPILER} -print-file-name=libclang_rt.${runtime}-${CMAKE_SYSTEM_PROCESSOR}.so
                  OUTPUT_VARIABLE runtime_file)
  cmake_path(GET runtime_file PARENT_PATH runtime_directory)
  add_link_options(-shared-libsan -Wl,-rpath,${runtime_directory})
endif()
