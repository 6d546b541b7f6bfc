# Precompiles the headers that most files include. This applies to the quick build, the release build with GCC and the
# sanitizers. The other presets detect missing includes.
if(NOT (CURVEFS_QUICK OR CURVEFS_SANITIZE OR (CMAKE_BUILD_TYPE STREQUAL RelWithDebInfo AND CMAKE_CXX_COMPILER_ID STREQUAL GNU)))
  function(curvefs_use_headers)
  endfunction()
  # Debian's Abseil uses uintptr_t without including its header.
  add_compile_options("SHELL:-include cstdint")
  return()
endif()

set(headers <algorithm> <atomic> <chrono> <condition_variable> <deque> <expected> <filesystem> <fstream> <functional> <list>
  <map> <memory> <optional> <random> <ranges> <set> <shared_mutex> <span> <thread> <variant>
  <absl/container/flat_hash_map.h> <fmt/format.h> <google/protobuf/extension_set.h> <google/protobuf/message.h>)
# Clang loads only the declarations that a unit uses, and instantiates the templates of a precompiled header once. It therefore
# also gains from headers that only a third of the units include, such as those of our lower layers.
if(CURVEFS_QUICK)
  list(APPEND headers <future> <sstream> <unordered_map> <absl/container/flat_hash_set.h> <absl/container/inlined_vector.h>
    <absl/strings/str_split.h>)
  foreach(header common/base/blocking common/base/cancellation common/base/deferred_task common/base/format common/base/log
      common/base/metrics common/base/thread common/base/timed_disk common/net/client store/cache/disk_cache_store
      store/object_format store/volume/volume_store meta/copyset/engine meta/copyset/usage_tracker meta/model/extents
      meta/model/snapshots meta/model/ops/operations meta/proto/meta_wire)
    list(APPEND headers ${CMAKE_SOURCE_DIR}/src/${header}.h)
  endforeach()
  list(APPEND headers <meta/proto/copyset.pb.h> <meta/proto/mds.pb.h>)
endif()
# ccache cannot reuse a precompiled header that contains a timestamp. Without validation, clang accepts one from another
# optimization level.
add_compile_options("$<$<CXX_COMPILER_ID:Clang>:SHELL:-Xclang -fno-pch-timestamp -Xclang -fno-validate-pch>")

file(CONFIGURE OUTPUT empty.cc CONTENT "")
function(curvefs_precompile name)
  add_library(${name} OBJECT ${CMAKE_BINARY_DIR}/empty.cc)
  target_link_libraries(${name} PRIVATE fmt::fmt)
  target_precompile_headers(${name} PRIVATE ${headers} ${ARGN})
  if(CURVEFS_QUICK)
    target_include_directories(${name} PRIVATE ${CMAKE_SOURCE_DIR}/src)
    target_include_directories(${name} SYSTEM PRIVATE ${CMAKE_BINARY_DIR}/generated)
    add_dependencies(${name} curvefs_generated)
  endif()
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
