# The extension module of the Python package. Only `pip install .` builds it; see pyproject.toml.
#
# For `make test`, this directory is a project of its own, which takes curvefs and libcurvefs from the directory CURVEFS_BUILD.
cmake_minimum_required(VERSION 4.4)
if(CMAKE_SOURCE_DIR STREQUAL CMAKE_CURRENT_SOURCE_DIR)
  project(curvefs_python LANGUAGES CXX)
  set(CMAKE_CXX_STANDARD 23)
  set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
  include(../scripts/require_gcc.cmake)
  add_library(libcurvefs INTERFACE)
  target_include_directories(libcurvefs INTERFACE ../include)
  target_link_libraries(libcurvefs INTERFACE ${CURVEFS_BUILD}/libcurvefs.so)
  install(PROGRAMS ${CURVEFS_BUILD}/libcurvefs.so.0 DESTINATION curvefs COMPONENT python)
  install(PROGRAMS ${CURVEFS_BUILD}/curvefs DESTINATION ${SKBUILD_SCRIPTS_DIR} COMPONENT python)
else()
  install(TARGETS libcurvefs LIBRARY DESTINATION curvefs COMPONENT python NAMELINK_SKIP)
  install(TARGETS curvefs RUNTIME DESTINATION ${SKBUILD_SCRIPTS_DIR} COMPONENT python)
endif()

# Python and nanobind come from the build machine, even in a portable build. CMake would refuse to run the
# interpreter while it cross-compiles.
set(CMAKE_FIND_ROOT_PATH "")
set(CMAKE_CROSSCOMPILING OFF)
find_package(Python REQUIRED COMPONENTS Interpreter Development.Module)
find_package(nanobind CONFIG REQUIRED)
# With a separate back end, one module serves all versions of Python through the stable ABI.
nanobind_add_module(_native NOMINSIZE native.cc BACKEND_MODULE nanobind_backend)
target_link_libraries(_native PRIVATE libcurvefs)
set_target_properties(_native PROPERTIES INSTALL_RPATH $ORIGIN)
install(TARGETS _native LIBRARY DESTINATION curvefs COMPONENT python)
install(FILES ${CURVEFS_LICENSES} DESTINATION ${SKBUILD_METADATA_DIR}/licenses COMPONENT python)
