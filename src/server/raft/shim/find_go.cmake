# Sets CURVEFS_GO to a Go compiler that satisfies go.mod, or stops with an error. It prefers the compiler that
# scripts/setup_go.sh installs in build/go. Pass -DCURVEFS_GO=PATH to use a specific one.
file(STRINGS ${CMAKE_CURRENT_LIST_DIR}/go.mod go_required REGEX "^go [0-9]")
string(REPLACE "go " "" go_required "${go_required}")

function(curvefs_check_go result program)
  execute_process(COMMAND ${CMAKE_COMMAND} -E env --unset=GOROOT GOTOOLCHAIN=local ${program} version
                  OUTPUT_VARIABLE output ERROR_QUIET)
  string(REGEX MATCH "^go version go([0-9.]+)" found "${output}")
  if(NOT found OR CMAKE_MATCH_1 VERSION_LESS go_required)
    set(${result} FALSE PARENT_SCOPE)
  endif()
endfunction()

find_program(CURVEFS_GO go HINTS ${CMAKE_SOURCE_DIR}/build/go/bin VALIDATOR curvefs_check_go NO_CACHE)
# find_program does not validate a path that was already set.
set(go_usable TRUE)
curvefs_check_go(go_usable "${CURVEFS_GO}")
if(NOT go_usable)
  message(FATAL_ERROR
          "Cannot build curvefs-metaserver: its Raft engine needs Go ${go_required} or newer, which was not found. "
          "Run scripts/setup_go.sh to install Go in build/go. To build without the metaserver, run "
          "`make CLIENT_ONLY=1` or pass -DCURVEFS_CLIENT_ONLY=ON to CMake.")
endif()
