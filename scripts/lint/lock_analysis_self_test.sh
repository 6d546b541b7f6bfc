#!/bin/sh
# Checks that clang's lock analysis accepts correct use of src/common/base/mutex.h and rejects each kind of misuse.
#
#   lock_analysis_self_test.sh ROOT
set -eu
root=$1
clang=${CLANG:-clang++-22}
options="-Werror=thread-safety -Werror=thread-safety-beta"
work=$(mktemp -d "${TMPDIR:-/tmp}/curvefs-thread-safety.XXXXXX")
trap 'rm -rf "$work"' EXIT
failed=0

# Prints the class that all cases share, with $1 as an additional member function.
source_of() {
  cat <<END
#include "common/base/loop.h"
#include "common/base/mutex.h"
using namespace curvefs;
class Account {
 public:
  void Pay(int n) {
    MutexLock lock(mu_);
    PayLocked(n);
    while (sum_ < 0) changed_.Wait(mu_);
    strand_.Run([&]() CURVEFS_REQUIRES(strand_) { ++turns_; });
  }
  void PayLocked(int n) CURVEFS_REQUIRES(mu_) { sum_ += n; }
  $1
 private:
  Mutex first_ CURVEFS_ACQUIRED_BEFORE(mu_);
  Mutex mu_;
  SharedMutex shared_;
  CondVar changed_;
  Strand strand_;
  int sum_ CURVEFS_GUARDED_BY(mu_) = 0;
  int seen_ CURVEFS_GUARDED_BY(shared_) = 0;
  int turns_ CURVEFS_GUARDED_BY(strand_) = 0;
};
int main() { Account().Pay(1); }
END
}
compile() { # shellcheck disable=SC2086
  "$clang" -std=c++23 $options -fsyntax-only -I "$root/src" "$work/case.cc" >"$work/out" 2>&1
}
rejected() { # rejected WHAT MESSAGE CODE
  source_of "$3" >"$work/case.cc"
  if compile; then echo "FAIL accepted: $1"; failed=1; return; fi
  grep -q "error: .*$2" "$work/out" || { echo "FAIL rejected for another reason: $1"; cat "$work/out"; failed=1; }
}

source_of '' >"$work/case.cc"
compile || { echo "FAIL correct code was rejected:"; cat "$work/out"; failed=1; }
rejected "reading without the lock" "reading variable 'sum_' requires" 'int Sum() { return sum_; }'
rejected "writing without the lock" "writing variable 'sum_' requires" 'void Set() { sum_ = 1; }'
rejected "writing under a shared lock" "writing variable 'seen_' requires" 'void See() { ReaderLock lock(shared_); seen_ = 1; }'
rejected "calling what requires the lock" "calling function 'PayLocked' requires" 'void Forget() { PayLocked(1); }'
rejected "waiting without the lock" "calling function 'Wait' requires" 'void Wait() { changed_.Wait(mu_); }'
rejected "returning with the lock held" "still held at the end of function" 'void Keep() { mu_.Lock(); }'
rejected "taking it twice" "that is already held" 'void Twice() { MutexLock a(mu_); MutexLock b(mu_); }'
rejected "unlocking twice" "that was not held" 'void Back() { RelockableMutexLock a(mu_); a.Unlock(); a.Unlock(); }'
rejected "the wrong order" "must be acquired before" 'void Order() { MutexLock a(mu_); MutexLock b(first_); }'
rejected "a strand function without an annotation" "requires holding strand" 'void Turn() { strand_.Run([&] { ++turns_; }); }'
rejected "writing in a strand reader" "requires holding strand" 'void Read() { strand_.Read([&]() CURVEFS_REQUIRES_SHARED(strand_) { ++turns_; }); }'
[ "$failed" = 0 ] && echo "11 bad samples rejected"
exit "$failed"
