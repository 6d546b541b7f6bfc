# The tests link the static library, so that they can reach behind the C API.
curvefs_folder(library USES curvefs_setup)
target_include_directories(curvefs_library PUBLIC ${CMAKE_SOURCE_DIR}/include)

# libcurvefs.so. It cannot be unloaded, because it installs handlers for fork and exit.
add_library(libcurvefs SHARED $<TARGET_OBJECTS:curvefs_library>)
target_link_libraries(libcurvefs PRIVATE curvefs_setup)
if(CURVEFS_ARCH)
  target_sources(libcurvefs PRIVATE portable/without_rocksdb.cc)
  set_target_properties(libcurvefs PROPERTIES WITHOUT_ROCKSDB ON)
endif()
curvefs_link_first(libcurvefs vfs client data fs)
target_include_directories(libcurvefs INTERFACE $<BUILD_INTERFACE:${CMAKE_SOURCE_DIR}/include> $<INSTALL_INTERFACE:include>)
set(exports ${CMAKE_CURRENT_SOURCE_DIR}/exports.map)
target_link_options(libcurvefs PRIVATE LINKER:--version-script=${exports},--as-needed,-z,nodelete)
set_target_properties(libcurvefs PROPERTIES OUTPUT_NAME curvefs EXPORT_NAME curvefs SOVERSION 0 LINK_DEPENDS ${exports}
                      LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})

# `cmake --install BUILD --component library --prefix PREFIX` installs these files. They do not mention the prefix.
include(CMakePackageConfigHelpers)
configure_file(curvefs.pc.in curvefs.pc @ONLY)
write_basic_package_version_file(curvefs-config-version.cmake COMPATIBILITY SameMajorVersion)
set(CMAKE_INSTALL_DEFAULT_COMPONENT_NAME library)
install(TARGETS libcurvefs EXPORT curvefs-config LIBRARY DESTINATION lib)
install(EXPORT curvefs-config NAMESPACE curvefs:: DESTINATION lib/cmake/curvefs)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/curvefs-config-version.cmake DESTINATION lib/cmake/curvefs)
install(FILES ${CMAKE_CURRENT_BINARY_DIR}/curvefs.pc DESTINATION lib/pkgconfig)
install(FILES ${CMAKE_SOURCE_DIR}/include/curvefs/curvefs.h DESTINATION include/curvefs)

curvefs_label_cases(library long Library.DecidesLikeKernel*)
