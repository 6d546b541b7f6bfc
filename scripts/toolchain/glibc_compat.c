// Defines the symbols that Debian's static libraries use and glibc 2.28 lacks. A missing symbol fails the
// link, so this list cannot become incomplete unnoticed.
#define _GNU_SOURCE
#include <errno.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <sys/syscall.h>
#include <unistd.h>

// Zero means that the process may have several threads.
char __libc_single_threaded = 0;

// The C23 versions differ only in accepting the prefix "0b".
#define DEFINE_C23_VERSION(type, name)                           \
  type __isoc23_##name(const char* text, char** end, int base) { \
    return name(text, end, base);                                \
  }
DEFINE_C23_VERSION(long, strtol)
DEFINE_C23_VERSION(long long, strtoll)
DEFINE_C23_VERSION(unsigned long, strtoul)
DEFINE_C23_VERSION(unsigned long long, strtoull)

int __isoc23_sscanf(const char* text, const char* format, ...) {
  va_list arguments;
  va_start(arguments, format);
  const int count = vsscanf(text, format, arguments);
  va_end(arguments);
  return count;
}

pid_t gettid(void) {
  return (pid_t)syscall(SYS_gettid);
}

void arc4random_buf(void* out, size_t size) {
  for (size_t done = 0; done < size;) {
    const ssize_t n = TEMP_FAILURE_RETRY(getrandom((char*)out + done, size - done, 0));
    if (n < 0) abort();
    done += (size_t)n;
  }
}

// Only std::condition_variable calls this, and its condition uses CLOCK_REALTIME.
int pthread_cond_clockwait(pthread_cond_t* condition, pthread_mutex_t* mutex, clockid_t clock,
                           const struct timespec* deadline) {
  const long second = 1000000000;
  struct timespec now, real;
  clock_gettime(clock, &now);
  clock_gettime(CLOCK_REALTIME, &real);
  const long nanoseconds = real.tv_nsec + deadline->tv_nsec - now.tv_nsec + second;
  real.tv_sec += deadline->tv_sec - now.tv_sec + nanoseconds / second - 1;
  real.tv_nsec = nanoseconds % second;
  return pthread_cond_timedwait(condition, mutex, &real);
}
