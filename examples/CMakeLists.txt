# A separate project that uses the installed library.
cmake_minimum_required(VERSION 3.16)
project(curvefs_examples LANGUAGES C)

find_package(curvefs 0.1 REQUIRED)
add_executable(hello hello.c)
target_link_libraries(hello PRIVATE curvefs::curvefs)
