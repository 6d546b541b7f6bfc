# Precompiles the third-party headers that most files include, in the release build with GCC and under the sanitizers.
# The other presets detect missing includes.
if(NOT CURVEFS_SANITIZE AND (NOT CMAKE_BUILD_TYPE STREQUAL "RelWithDebInfo" OR NOT CMAKE_CXX_COMPILER_ID STREQUAL "GNU"))
  function(curvefs_use_headers)
  endfunction()
  return()
endif()

# ccache cannot reuse a precompiled header that contains a timestamp. Without validation, clang accepts one from another
# optimization level.
add_compile_options("$<$<CXX_COMPILER_ID:Clang>:SHELL:-Xclang -fno-pch-timestamp -Xclang -fno-validate-pch>")
file(CONFIGURE OUTPUT empty.cc CONTENT "")
function(curvefs_precompile name)
  add_library(${name} OBJECT ${CMAKE_BINARY_DIR}/empty.cc)
  target_link_libraries(${name} PRIVATE fmt::fmt)
  target_precompile_headers(${name} PRIVATE <algorithm> <atomic> <chrono> <condition_variable> <deque> <expected>
    <filesystem> <fstream> <functional> <list> <map> <memory> <optional> <random> <ranges> <set> <shared_mutex> <span>
    <thread> <variant> <absl/container/flat_hash_map.h> <fmt/format.h> <google/protobuf/extension_set.h>
    <google/protobuf/message.h> ${ARGN})
endfunction()
curvefs_precompile(common_headers)
if(CURVEFS_TESTS)
  curvefs_precompile(test_headers <gtest/gtest.h>)
  target_link_libraries(test_headers PRIVATE GTest::gtest)
  target_compile_options(test_headers PRIVATE -O0)
endif()

# `headers` is common_headers for an optimized target, and test_headers for one that is compiled with -O0.
function(curvefs_use_headers target headers)
  target_precompile_headers(${target} REUSE_FROM ${headers})
endfunction()
