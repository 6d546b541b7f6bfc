// Writes a file with libcurvefs, reads it back, and lists its directory.
//
//   cc hello.c -o hello $(pkg-config --cflags --libs curvefs)
//   ./hello mds://10.0.0.1:8300/home [OPTION...]
#include <curvefs/curvefs.h>
#include <errno.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// Returns a result that is not an error, and exits otherwise.
static ssize_t check(ssize_t result) {
  if (result >= 0) return result;
  fprintf(stderr, "hello: %s\n", curvefs_last_error());
  exit(1);
}

int main(int argc, char** argv) {
  if (argc < 2) {
    fprintf(stderr, "usage: hello SOURCE [OPTION...]\n");
    return 2;
  }
  curvefs_t* client;
  check(curvefs_connect(argv[1], (const char* const*)argv + 2, NULL, &client));

  const int made = curvefs_mkdir(client, "/example", 0755);
  if (made != -EEXIST) check(made);

  const int file = check(curvefs_open(client, "/example/greeting", O_WRONLY | O_CREAT | O_TRUNC, 0644));
  for (const char* rest = "hello, world\n"; *rest != '\0';)
    rest += check(curvefs_write(client, file, rest, strlen(rest)));
  check(curvefs_close(client, file));

  // One call can read many files. Without a buffer, the library allocates one.
  struct curvefs_read_request request = {.path = "/example/greeting", .size = SIZE_MAX};
  check(curvefs_read_files(client, &request, 1));
  fwrite(request.buffer, 1, request.result, stdout);
  free(request.buffer);

  const int dir = check(curvefs_open(client, "/example", O_RDONLY, 0));
  struct curvefs_dirent entries[64];
  for (ssize_t count; (count = check(curvefs_readdir(client, dir, entries, 64, CURVEFS_READDIR_STAT))) > 0;) {
    for (ssize_t i = 0; i < count; i++)
      printf("%s: %jd bytes\n", entries[i].name, (intmax_t)entries[i].st.st_size);
  }
  check(curvefs_close(client, dir));

  check(curvefs_disconnect(client));
  return 0;
}
