cmake_minimum_required(VERSION 4.4)
project(curvefs VERSION 0.2.0 LANGUAGES CXX)

set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
include(scripts/require_gcc.cmake)

set(CURVEFS_SANITIZE "" CACHE STRING "Sanitizers to build with: address,undefined or thread (clang only)")
option(CURVEFS_TESTS "Build the tests and benchmarks" ON)
option(CURVEFS_INJECTED_BUGS "Compile the deliberate bugs that mutation tests turn on (src/common/base/injected_bug.h)" OFF)
option(CURVEFS_FUZZ "Build the libFuzzer targets (clang only)" OFF)
option(CURVEFS_UNITY "Compile each target as one translation unit" ON)

# The build type Quick, of the preset `quick`, is unoptimized and needs clang. See docs/architecture.md.
string(COMPARE EQUAL "${CMAKE_BUILD_TYPE}" Quick CURVEFS_QUICK)

find_program(CCACHE ccache)
if(CCACHE)
  set(sharing CCACHE_BASEDIR=${CMAKE_SOURCE_DIR} CCACHE_NOHASHDIR=1)
  # This precompiled header has the absolute paths of our headers, so clones cannot share objects. The depend mode saves a
  # run of the preprocessor.
  if(CURVEFS_QUICK)
    set(sharing CCACHE_BASEDIR= CCACHE_DEPEND=1)
  endif()
  # ccache does not recognize GCC behind a script named c++, and would then tie the precompiled header, and with it every
  # object, to one build directory.
  if(CMAKE_CXX_COMPILER_ID STREQUAL GNU)
    list(APPEND sharing CCACHE_COMPILERTYPE=gcc)
  endif()
  # With huge pages for its heap, the compiler takes fewer page faults.
  set(CMAKE_CXX_COMPILER_LAUNCHER ${CMAKE_COMMAND} -E env GLIBC_TUNABLES=glibc.malloc.hugetlb=1 ${sharing}
      CCACHE_SLOPPINESS=pch_defines,time_macros ${CCACHE})
endif()

add_compile_definitions(CURVEFS_VERSION="${PROJECT_VERSION}" CURVEFS_INJECTED_BUGS=$<BOOL:${CURVEFS_INJECTED_BUGS}>)
# Protobuf would seed its maps with the CPU's cycle counter, which the simulator cannot control.
add_compile_definitions(GOOGLE_PROTOBUF_NO_RDTSC)
add_compile_options(-Wall -Wextra -Wno-missing-field-initializers -fno-omit-frame-pointer)
# Debian's Abseil includes <ciso646>, which has a #warning.
add_compile_options(-Wno-cpp)
# Makes __FILE__ relative, so that ccache can share objects between clones.
add_compile_options(-fmacro-prefix-map=${CMAKE_SOURCE_DIR}/=)
# The programs and libcurvefs link the same static libraries. libcurvefs exports none of their symbols, so the compiler
# may inline as it does in a program.
add_compile_options(-fPIC -fno-semantic-interposition)
if(CMAKE_CXX_COMPILER_ID STREQUAL "Clang")
  # Checks the annotations of src/common/base/thread_annotations.h. The beta checks cover the lock order.
  add_compile_options(-Wthread-safety -Wthread-safety-beta -Werror=thread-safety -Werror=thread-safety-beta)
else()
  # Delays GCC's garbage collection until it uses this many KiB, which saves about 10% of the compile time.
  add_compile_options(--param=ggc-min-heapsize=1200000)
  # In a unity build, GCC mistakes the included .cc files for headers.
  add_compile_options(-Wno-subobject-linkage)
  # GCC reports false positives for the error of a std::expected that holds a value.
  add_compile_options(-Wno-maybe-uninitialized)
endif()
if(CURVEFS_SANITIZE)
  include(scripts/sanitizers.cmake)
endif()
if(CURVEFS_FUZZ)
  add_compile_options(-fsanitize=fuzzer-no-link)
endif()

find_program(MOLD mold)
if(MOLD)
  add_link_options(-fuse-ld=mold)
  # mold 2.40 cannot parse the linker script through which GCC 16 adds libatomic, and we do not need that library.
  if(CMAKE_CXX_COMPILER_ID STREQUAL GNU AND CMAKE_CXX_COMPILER_VERSION VERSION_GREATER_EQUAL 16)
    add_link_options(-fno-link-libatomic)
  endif()
endif()

find_package(absl REQUIRED)
find_package(fmt REQUIRED)
find_package(OpenSSL REQUIRED)
find_package(PkgConfig REQUIRED)
find_package(Protobuf REQUIRED)
find_package(Threads REQUIRED)
# pkg_check_modules also runs the queries for static linking, which take minutes for gRPC's dependency graph.
if(NOT CURVEFS_GRPC_LIBS)
  execute_process(COMMAND ${PKG_CONFIG_EXECUTABLE} --libs grpc++ OUTPUT_VARIABLE libs COMMAND_ERROR_IS_FATAL ANY)
  separate_arguments(libs UNIX_COMMAND "${libs}")
  set(CURVEFS_GRPC_LIBS "${libs}" CACHE INTERNAL "")
endif()
find_path(CURVEFS_GRPC_INCLUDE_DIR grpcpp/grpcpp.h REQUIRED)
add_library(CurveFS::grpc INTERFACE IMPORTED)
target_include_directories(CurveFS::grpc INTERFACE ${CURVEFS_GRPC_INCLUDE_DIR})
target_link_libraries(CurveFS::grpc INTERFACE ${CURVEFS_GRPC_LIBS})
if(CURVEFS_TESTS)
  find_package(GTest REQUIRED)
  # Debian compiles cpp-httplib into a library. Elsewhere it consists of a header.
  add_library(CurveFS::httplib INTERFACE IMPORTED)
  target_compile_definitions(CurveFS::httplib INTERFACE CPPHTTPLIB_OPENSSL_SUPPORT)
  if(NOT CURVEFS_ARCH)
    pkg_check_modules(CURVEFS_HTTPLIB REQUIRED IMPORTED_TARGET cpp-httplib)
    target_link_libraries(CurveFS::httplib INTERFACE PkgConfig::CURVEFS_HTTPLIB)
  endif()
endif()

# Only curvefs-metaserver and its tests link the Raft engine, which is written in Go. CURVEFS_RAFT tells the other
# CMakeLists.txt files whether to build them.
option(CURVEFS_CLIENT_ONLY "Leave out curvefs-metaserver and its tests, so that the build does not need Go" OFF)
if(CURVEFS_CLIENT_ONLY)
  set(CURVEFS_RAFT OFF)
else()
  set(CURVEFS_RAFT ON)
  include(src/server/raft/shim/find_go.cmake)
endif()

include(scripts/precompiled_headers.cmake)

# With clang, -Og takes as long as -O1, which is twice as long as -O0.
if(CURVEFS_SANITIZE)
  set(CURVEFS_LIGHT_OPTIMIZATION -O0)
  set(CURVEFS_TEST_TIMEOUT 7200)
else()
  set(CURVEFS_LIGHT_OPTIMIZATION $<$<CONFIG:RelWithDebInfo>:-Og>)
  if(CMAKE_CXX_COMPILER_ID STREQUAL GNU)
    # -O2 implies these options, and the precompiled header is valid only with them.
    set(implied_on_x86_64 -munroll-only-small-loops -mvzeroupper)
    set(implied_on_aarch64 -mearly-ra=all)
    list(APPEND CURVEFS_LIGHT_OPTIMIZATION ${implied_on_${CMAKE_SYSTEM_PROCESSOR}})
  endif()
  set(CURVEFS_TEST_TIMEOUT 600)
endif()

# Shortens the compile time of the targets that follow in this directory. It is for code that serves no file operations.
macro(curvefs_optimize_lightly)
  add_compile_options(${CURVEFS_LIGHT_OPTIMIZATION})
endmacro()

# The linker keeps the first copy of each template instantiation. This function lists fully optimized libraries first,
# so that they do not call the copies of lightly optimized ones.
function(curvefs_link_first target)
  foreach(library ${ARGN} copyset object meta kv net base proto)
    target_link_options(${target} PRIVATE $<TARGET_FILE:curvefs_${library}>)
  endforeach()
endfunction()

# Sets `result` to the .cc files in the given directories, which are relative to the current one.
function(curvefs_sources result)
  list(TRANSFORM ARGN PREPEND ${CMAKE_CURRENT_SOURCE_DIR}/)
  list(TRANSFORM ARGN APPEND /*.cc)
  list(TRANSFORM ARGN REPLACE "/\\./" /)
  file(GLOB sources CONFIGURE_DEPENDS ${ARGN})
  set(${result} ${sources} PARENT_SCOPE)
endfunction()

# Defines the static library curvefs_NAME from the sources in DIRS (default: the current directory), without the tests.
# It links the libraries in USES.
function(curvefs_library name)
  cmake_parse_arguments(ARG "" "" "DIRS;USES" ${ARGN})
  if(NOT ARG_DIRS)
    set(ARG_DIRS .)
  endif()
  curvefs_sources(sources ${ARG_DIRS})
  list(FILTER sources EXCLUDE REGEX "_(test|main|bench)\\.cc$")
  add_library(curvefs_${name} STATIC ${sources})
  target_include_directories(curvefs_${name} PUBLIC ${CMAKE_SOURCE_DIR}/src)
  target_link_libraries(curvefs_${name} PUBLIC ${ARG_USES} Threads::Threads)
  curvefs_use_headers(curvefs_${name} common_headers)
endfunction()

# The programs of the tests that have no label (docs/testing.md). `make test` builds only these.
add_custom_target(quick-tests)

# Defines the program NAME_test from the *_test.cc files in DIRS (default: the current directory), and registers it with
# CTest as NAME. PROTO names a file below src whose generated classes only this test needs.
function(curvefs_test name)
  cmake_parse_arguments(ARG "" "PROTO" "DIRS;USES" ${ARGN})
  if(NOT CURVEFS_TESTS)
    return()
  endif()
  if(NOT ARG_DIRS)
    set(ARG_DIRS .)
  endif()
  curvefs_sources(sources ${ARG_DIRS})
  list(FILTER sources INCLUDE REGEX "_test\\.cc$")
  if(ARG_PROTO)
    protobuf_generate_cpp(generated generated_header ${CMAKE_SOURCE_DIR}/src/${ARG_PROTO})
    list(APPEND sources ${generated})
    set_source_files_properties(${generated} PROPERTIES SKIP_UNITY_BUILD_INCLUSION ON)
    list(APPEND ARG_USES protobuf::libprotobuf)
  endif()
  add_executable(${name}_test ${sources})
  target_include_directories(${name}_test PRIVATE ${CMAKE_SOURCE_DIR} ${CMAKE_CURRENT_BINARY_DIR})
  # Optimizing assertions takes longer than running them. The exceptions are tests with large simulations.
  if(name MATCHES "^(data|mds|meta)$")
    target_compile_options(${name}_test PRIVATE ${CURVEFS_LIGHT_OPTIMIZATION})
    curvefs_use_headers(${name}_test common_headers)
  else()
    get_target_property(options ${name}_test COMPILE_OPTIONS)
    list(REMOVE_ITEM options ${implied_on_${CMAKE_SYSTEM_PROCESSOR}})
    set_property(TARGET ${name}_test PROPERTY COMPILE_OPTIONS ${options} -O0)
    curvefs_use_headers(${name}_test test_headers)
  endif()
  target_link_libraries(${name}_test PRIVATE ${ARG_USES} curvefs_test_support GTest::gtest_main)
  add_test(NAME ${name} COMMAND ${name}_test)
  add_dependencies(quick-tests ${name}_test)
  set_tests_properties(${name} PROPERTIES TIMEOUT ${CURVEFS_TEST_TIMEOUT})
endfunction()

# Moves the cases of the test NAME that match the GoogleTest patterns into the test NAME_LABEL, which has that label.
function(curvefs_label_cases name label)
  if(NOT CURVEFS_TESTS)
    return()
  endif()
  list(JOIN ARGN : filter)
  add_test(NAME ${name}_${label} COMMAND ${name}_test --gtest_filter=${filter})
  set_tests_properties(${name}_${label} PROPERTIES LABELS ${label} TIMEOUT ${CURVEFS_TEST_TIMEOUT})
  set_property(TARGET ${name}_test APPEND_STRING PROPERTY LABELED_CASES :${filter})
  get_property(labeled TARGET ${name}_test PROPERTY LABELED_CASES)
  set_tests_properties(${name} PROPERTIES ENVIRONMENT GTEST_FILTER=-${labeled})
  # Concurrent runs of one program would write their reports to the same file.
  set_tests_properties(${name} ${name}_${label} PROPERTIES RESOURCE_LOCK ${name}_test)
endfunction()

# Defines a library and its test. Arguments after TEST_USES are linked only by the test.
function(curvefs_folder name)
  cmake_parse_arguments(ARG "" "PROTO" "DIRS;USES;TEST_USES" ${ARGN})
  curvefs_library(${name} DIRS ${ARG_DIRS} USES ${ARG_USES})
  curvefs_test(${name} DIRS ${ARG_DIRS} USES curvefs_${name} ${ARG_TEST_USES} PROTO ${ARG_PROTO})
endfunction()

enable_testing()
add_subdirectory(src)
if(CURVEFS_TESTS)
  add_subdirectory(test)
  add_subdirectory(bench)
endif()
if(SKBUILD)
  add_subdirectory(python)
endif()
include(scripts/unity_build.cmake)
