# The extension module of the Python package. Only `pip install .` builds it; see pyproject.toml.
# Python and nanobind come from the build machine, even in a portable build.
set(CMAKE_FIND_ROOT_PATH "")
find_package(Python REQUIRED COMPONENTS Interpreter Development.Module)
find_package(nanobind CONFIG REQUIRED)
# With a separate back end, one module serves all versions of Python through the stable ABI.
nanobind_add_module(_native NOMINSIZE native.cc BACKEND_MODULE nanobind_backend)
target_link_libraries(_native PRIVATE libcurvefs)
set_target_properties(_native PROPERTIES INSTALL_RPATH $ORIGIN)
install(TARGETS _native libcurvefs LIBRARY DESTINATION curvefs COMPONENT python NAMELINK_SKIP)
install(TARGETS curvefs RUNTIME DESTINATION ${SKBUILD_SCRIPTS_DIR} COMPONENT python)
install(FILES ${CURVEFS_LICENSES} DESTINATION ${SKBUILD_METADATA_DIR}/licenses COMPONENT python)
