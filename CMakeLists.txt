cmake_minimum_required(VERSION 3.25)
project(curvefs VERSION 0.1.0 LANGUAGES CXX)

set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)

set(CURVEFS_SANITIZE "" CACHE STRING "Sanitizers to build with: address,undefined or thread")
option(CURVEFS_INJECTED_BUGS "Compile the deliberate bugs that mutation tests turn on (src/base/injected_bug.h)" OFF)
option(CURVEFS_FUZZ "Build the libFuzzer targets (clang only)" OFF)

find_program(CCACHE ccache)
if(CCACHE)
  set(CMAKE_CXX_COMPILER_LAUNCHER ${CMAKE_COMMAND} -E env
      CCACHE_BASEDIR=${CMAKE_SOURCE_DIR} CCACHE_NOHASHDIR=1
      CCACHE_SLOPPINESS=pch_defines,time_macros ${CCACHE})
endif()

add_compile_definitions(CURVEFS_INJECTED_BUGS=$<BOOL:${CURVEFS_INJECTED_BUGS}>)
add_compile_options(-Wall -Wextra -Wno-missing-field-initializers -fno-omit-frame-pointer)
if(CMAKE_CXX_COMPILER_ID STREQUAL "Clang")
  # The annotations of src/base/thread_annotations.h; beta: the lock order, ACQUIRED_BEFORE and _AFTER.
  add_compile_options(-Wthread-safety -Wthread-safety-beta -Werror=thread-safety -Werror=thread-safety-beta)
else()
  # KiB: the compiler collects no garbage before it has so much, which saves a tenth of its time.
  add_compile_options(--param=ggc-min-heapsize=600000)
endif()
if(CURVEFS_SANITIZE)
  add_compile_options(-fsanitize=${CURVEFS_SANITIZE} -fno-sanitize-recover=all)
  add_link_options(-fsanitize=${CURVEFS_SANITIZE})
endif()
if(CURVEFS_FUZZ)
  add_compile_options(-fsanitize=fuzzer-no-link)
endif()

find_package(Threads REQUIRED)
find_package(GTest REQUIRED)

# The Raft engine of a cluster's metaserver is written in Go. Without a Go compiler, or its sources, everything else is
# still built: the client, the standalone mount and the tools never link it.
option(CURVEFS_RAFT "Build the Raft engine, curvefs-metaserver and their tests (needs Go)" ON)
set(CURVEFS_RAFT_SOURCES ${CMAKE_SOURCE_DIR}/build/raft-engine/gocode CACHE PATH "GOPATH with the sources of the Raft engine")
find_program(CURVEFS_GO go)
if(CURVEFS_RAFT AND (NOT CURVEFS_GO OR NOT EXISTS ${CURVEFS_RAFT_SOURCES}/src/go.etcd.io/etcd/raft))
  message(STATUS "CURVEFS_RAFT is off: there is no Go compiler, or no ${CURVEFS_RAFT_SOURCES}. What a cluster's "
                 "metaserver needs is not built; scripts/deps.sh build gets both")
  set(CURVEFS_RAFT OFF)
endif()

# Each folder under src/ is one static library, made of its .cc files, and one test program,
# made of its *_test.cc files. What a folder may link is what it may include (docs/ARCHITECTURE.md).
# WITHOUT: a regular expression for files that are of neither.
function(curvefs_folder name)
  cmake_parse_arguments(ARG "" "WITHOUT" "USES;TEST_USES" ${ARGN})
  file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cc)
  if(ARG_WITHOUT)
    list(FILTER sources EXCLUDE REGEX ${ARG_WITHOUT})
  endif()
  set(tests ${sources})
  list(FILTER sources EXCLUDE REGEX "_(test|fuzz|main)\\.cc$")
  list(FILTER tests INCLUDE REGEX "_test\\.cc$")
  add_library(curvefs_${name} STATIC ${sources})
  target_include_directories(curvefs_${name} PUBLIC ${CMAKE_SOURCE_DIR}/src)
  target_link_libraries(curvefs_${name} PUBLIC ${ARG_USES} Threads::Threads)
  if(tests)
    add_executable(${name}_test ${tests})
    target_include_directories(${name}_test PRIVATE ${CMAKE_SOURCE_DIR})
    target_link_libraries(${name}_test PRIVATE curvefs_${name} ${ARG_TEST_USES} GTest::gtest_main)
    add_test(NAME ${name} COMMAND ${name}_test)
    set_tests_properties(${name} PROPERTIES TIMEOUT 600)
  endif()
endfunction()

enable_testing()
add_subdirectory(src)
add_subdirectory(test)
add_subdirectory(bench)
include(scripts/unity_build.cmake)
