# The extension module of the Python package. Only `pip install .` builds it; see pyproject.toml.
find_package(Python REQUIRED COMPONENTS Interpreter Development.Module)
find_package(nanobind CONFIG REQUIRED)
nanobind_add_module(_native NOMINSIZE native.cc)
target_link_libraries(_native PRIVATE libcurvefs)
set_target_properties(_native PROPERTIES INSTALL_RPATH $ORIGIN)
install(TARGETS _native libcurvefs LIBRARY DESTINATION curvefs COMPONENT python NAMELINK_SKIP)
