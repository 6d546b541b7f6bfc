# Precompiles the third-party headers that most files include. Only the release build with GCC does so; the other
# presets detect missing includes.
if(NOT CMAKE_BUILD_TYPE STREQUAL "RelWithDebInfo" OR NOT CMAKE_CXX_COMPILER_ID STREQUAL "GNU")
  function(curvefs_use_headers)
  endfunction()
  return()
endif()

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
