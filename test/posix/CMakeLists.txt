# posix_conformance DIR checks POSIX and Linux file semantics in any directory. It uses no CurveFS code, so it can
# also be run on other file systems for comparison.
file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cc)
add_executable(posix_conformance ${sources})
target_compile_features(posix_conformance PRIVATE cxx_std_20)
target_link_libraries(posix_conformance PRIVATE Threads::Threads)
