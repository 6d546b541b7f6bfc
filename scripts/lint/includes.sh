#!/bin/sh
# Checks that the production code in src/FOLDER includes only its own headers and those of the ALLOWED folders.
#
#   scripts/lint/includes.sh FOLDER [ALLOWED...]
IFS='|'
if grep -rnP --include='*.h' --include='*.cc' --exclude='*_test*' "^#include \"(?!($*|curvefs)/)\\w+/" "src/$1" >&2; then
  echo "error: src/$1 may include only $*; see src/$1/README.md" >&2
  exit 1
fi
