#!/bin/sh
# Prints the version of CurveFS, which is set in CMakeLists.txt.
exec sed -n 's/^project(curvefs VERSION \([^ ]*\).*/\1/p' "$(dirname "$0")/../CMakeLists.txt"
