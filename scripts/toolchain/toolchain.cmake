# Selects the compiler and the static libraries that setup.sh installs for CURVEFS_ARCH, which is x86_64 or aarch64.
set(CMAKE_TRY_COMPILE_PLATFORM_VARIABLES CURVEFS_ARCH)
get_filename_component(toolchain ${CMAKE_CURRENT_LIST_DIR}/../../build/toolchain ABSOLUTE)
set(libraries ${toolchain}/${CURVEFS_ARCH}/libraries)

set(CMAKE_SYSTEM_NAME Linux)
set(CMAKE_SYSTEM_PROCESSOR ${CURVEFS_ARCH})
set(CMAKE_C_COMPILER ${toolchain}/${CURVEFS_ARCH}/compiler/bin/${CURVEFS_ARCH}-conda-linux-gnu-gcc)
set(CMAKE_CXX_COMPILER ${toolchain}/${CURVEFS_ARCH}/compiler/bin/${CURVEFS_ARCH}-conda-linux-gnu-g++)
if(NOT CURVEFS_ARCH STREQUAL CMAKE_HOST_SYSTEM_PROCESSOR)
  set(CMAKE_CROSSCOMPILING_EMULATOR qemu-${CURVEFS_ARCH}-static
      -L ${toolchain}/${CURVEFS_ARCH}/compiler/${CURVEFS_ARCH}-conda-linux-gnu/sysroot)
endif()

# Nothing but programs may come from the build machine.
set(CMAKE_FIND_ROOT_PATH ${libraries})
set(CMAKE_FIND_ROOT_PATH_MODE_PROGRAM NEVER)
foreach(kind INCLUDE LIBRARY PACKAGE)
  set(CMAKE_FIND_ROOT_PATH_MODE_${kind} ONLY)
endforeach()

foreach(language C CXX)
  set(CMAKE_${language}_FLAGS_INIT "-isystem ${libraries}/include -pthread -fPIC -ffunction-sections -fdata-sections")
  # A static library does not record its dependencies, so every link is offered all of them.
  set(CMAKE_${language}_STANDARD_LIBRARIES "-lindirect -ldl -lrt")
endforeach()
foreach(kind EXE SHARED MODULE)
  set(CMAKE_${kind}_LINKER_FLAGS_INIT "-L${libraries}/lib -static-libstdc++ \
      -Wl,--gc-sections,--as-needed,--build-id,-z,relro,-z,now,-z,noexecstack")
endforeach()
string(APPEND CMAKE_EXE_LINKER_FLAGS_INIT " -static-libgcc")
string(APPEND CMAKE_SHARED_LINKER_FLAGS_INIT " -static-libgcc -Wl,-z,defs")
# Exceptions leave the Python module, so it must share the unwinder of its process.
string(APPEND CMAKE_MODULE_LINKER_FLAGS_INIT " -Wl,--exclude-libs,ALL")
set(CURVEFS_GRPC_LIBS grpc++)
set(go_name_of_x86_64 amd64)
set(go_name_of_aarch64 arm64)
set(CURVEFS_GO_ENVIRONMENT CC=${CMAKE_C_COMPILER} GOARCH=${go_name_of_${CURVEFS_ARCH}})
