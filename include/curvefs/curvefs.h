// libcurvefs accesses a CurveFS file system from inside the calling process, without FUSE or a mount.
// docs/library.md has a tutorial. The library supports 64-bit Linux, and C99 or later.
//
// A function that is named after a system call behaves as that call does on Linux, unless its comment says
// otherwise.
//
// Errors. A function returns a negative errno value, such as -ENOENT, if it fails. curvefs_last_error() then
// describes the failure. The variable errno is unspecified. A null pointer results in -EFAULT, an unknown
// flag in -EINVAL, an invalid descriptor in -EBADF, and an invalid client in -ENOTCONN.
//
// Paths. All paths, including relative ones and the targets of absolute symbolic links, start at the top
// directory of the file system. There is no working directory. The library retains no pointer that it is
// given.
//
// Descriptors. A descriptor is a non-negative number that has a meaning only for the client that returned it.
// Never pass it to a system call.
//
// Threads. All functions are thread-safe, and may block. None is async-signal-safe or may be cancelled with
// pthread_cancel(3). Each client runs background threads.
//
// fork(2). A child can continue to use a client. Its first call opens a new session with the same options.
// Read-only descriptors remain valid in the child, with an offset of their own and without their locks.
// Writable descriptors can only be closed there. A standalone file system that the parent has open for
// writing is not available to the child (-EBUSY).
#pragma once

#include <fcntl.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/types.h>
#include <time.h>

#ifdef __cplusplus
extern "C" {
#endif

struct timespec;

// ---- Clients

// A connection to one file system.
typedef struct curvefs_client curvefs_t;

// The user whose permissions a client checks, and who owns the files that it creates. Uid 0 has all
// privileges, and other users have none. The servers do not verify the identity; restrict an untrusted
// program with a token.
struct curvefs_identity {
  uid_t uid;
  gid_t gid;
  const gid_t* groups;  // The supplementary groups. May be null if group_count is 0.
  size_t group_count;   // At most 65536.
  mode_t umask;         // At most 0777.
};

// Returns the version of the library, such as "0.1.0".
const char* curvefs_version(void);

// Returns the message of the calling thread's last failure, or an empty string if there was none. The string
// is valid until the thread's next call of the library.
const char* curvefs_last_error(void);

// Opens a file system, and stores the new client in *client. Returns 0.
//
// `source` is an invitation or its file, "mds://HOST:PORT[,HOST:PORT...]/NAME" for a cluster, or the
// directory of a standalone file system, which is created if it is missing or empty. A standalone file system
// can have either one writable client or any number of read-only ones, and cannot be mounted at the same time
// (-EBUSY).
//
// `options` is null, or a null-terminated array of "NAME=VALUE" or, for a switch, "NAME". The names are those
// of `curvefs mount` without the leading dashes, and the CURVEFS_* environment variables apply too. Options
// that concern the kernel are rejected. Four defaults differ from those of a mount: sync-close=true,
// sync-metadata=true, timeout=60s and log-level=warn. The log settings apply to the whole process.
//
// If `identity` is null, the client takes the effective ids, the groups and the umask of the process.
int curvefs_connect(const char* source, const char* const* options, const struct curvefs_identity* identity,
                    curvefs_t** client);

// Waits for the calls of other threads, closes all descriptors, makes all changes durable, and releases the
// client. Returns 0, or fails with EIO after a loss that no call has reported. The client is released after a
// failure too. exit(3) disconnects all remaining clients.
int curvefs_disconnect(curvefs_t* client);

// Makes all changes of this client durable. Fails once with EIO after any of them has been lost.
int curvefs_syncfs(curvefs_t* client);
// Reports capacity and usage, bounded by the quotas that apply to `path`.
int curvefs_statvfs(curvefs_t* client, const char* path, struct statvfs* out);

// ---- Open files

// Opens a regular file or a directory, and returns a descriptor. Special files cannot be opened (-ENXIO).
// O_PATH and O_ASYNC are rejected. O_CLOEXEC, O_DIRECT, O_NOCTTY and O_NONBLOCK have no effect.
int curvefs_open(curvefs_t* client, const char* path, int flags, mode_t mode);
// Makes the data that was written visible to all clients and, by default, durable. Releases the descriptor
// and its locks even if that fails.
int curvefs_close(curvefs_t* client, int fd);

// These return the number of bytes. A read is short only at the end of the file, and fails as a whole. A
// write is short only if an error occurs after some bytes were accepted. With O_APPEND, a write of up to
// 1 MiB is atomic across clients.
ssize_t curvefs_read(curvefs_t* client, int fd, void* buffer, size_t size);
ssize_t curvefs_pread(curvefs_t* client, int fd, void* buffer, size_t size, off_t offset);
ssize_t curvefs_write(curvefs_t* client, int fd, const void* buffer, size_t size);
ssize_t curvefs_pwrite(curvefs_t* client, int fd, const void* buffer, size_t size, off_t offset);

// Returns the new offset. Supports SEEK_DATA and SEEK_HOLE.
off_t curvefs_lseek(curvefs_t* client, int fd, off_t offset, int whence);
int curvefs_fsync(curvefs_t* client, int fd);
// `mode` may combine FALLOC_FL_KEEP_SIZE with FALLOC_FL_PUNCH_HOLE or FALLOC_FL_ZERO_RANGE.
int curvefs_fallocate(curvefs_t* client, int fd, int mode, off_t offset, off_t length);
// Copies up to `size` bytes, by sharing the stored data where possible. Returns their number, which is 0 at
// the end of the source. Does not move the offsets of the descriptors.
ssize_t curvefs_copy_file_range(curvefs_t* client, int from_fd, off_t from_offset, int to_fd, off_t to_offset,
                                size_t size);

// ---- Reading many files

struct curvefs_read_request {
  const char* path;
  off_t offset;  // The first byte to read.
  size_t size;   // The maximum number of bytes. Without a buffer, SIZE_MAX reads to the end of the file.
  // The destination, with space for `size` bytes. If it is null and the request succeeds, the library stores
  // a new buffer here, which the caller must release with free(3).
  void* buffer;
  ssize_t result;  // Receives the number of bytes, or a negative errno value.
};

// Opens, reads and closes the file of each request. Up to 32 requests wait for the network at the same time.
// All requests are attempted. Returns 0 if all succeeded, or else the error of the first one that failed.
int curvefs_read_files(curvefs_t* client, struct curvefs_read_request* requests, size_t count);

// Loads a file or a directory tree into the disk cache. Returns -ENOSPC if it does not fit, and -EOPNOTSUPP
// unless the client has a cache-group, which it then fills, or was the first to use its cache-dir.
int curvefs_warmup(curvefs_t* client, const char* path);

// ---- Directories

struct curvefs_dirent {
  // Only st_ino and the file type in st_mode are set, unless CURVEFS_READDIR_STAT was given.
  struct stat st;
  off_t next_offset;  // Pass this to curvefs_lseek with SEEK_SET to continue after the entry.
  char name[256];     // Null-terminated.
};

// Also returns the attributes of each entry, as from lstat(2). Needs the permission to search the directory.
#define CURVEFS_READDIR_STAT 1

// Reads up to `count` entries from a descriptor of a directory, and advances its offset. Returns their
// number, which is 0 at the end. The order is unspecified, and "." and ".." are omitted. `count` must not be
// 0.
ssize_t curvefs_readdir(curvefs_t* client, int fd, struct curvefs_dirent* entries, size_t count, int flags);

// ---- Names

int curvefs_mkdir(curvefs_t* client, const char* path, mode_t mode);
int curvefs_mknod(curvefs_t* client, const char* path, mode_t mode, dev_t device);
int curvefs_rmdir(curvefs_t* client, const char* path);
int curvefs_unlink(curvefs_t* client, const char* path);

// The flags of curvefs_rename. They have the values and meanings that renameat2(2) gives them.
#define CURVEFS_RENAME_NOREPLACE 1
#define CURVEFS_RENAME_EXCHANGE 2
#define CURVEFS_RENAME_WHITEOUT 4
int curvefs_rename(curvefs_t* client, const char* path, const char* new_path, unsigned flags);

int curvefs_link(curvefs_t* client, const char* path, const char* new_path);
// Adds a name to an open file, such as one that was created with O_TMPFILE.
int curvefs_flink(curvefs_t* client, int fd, const char* new_path);
int curvefs_symlink(curvefs_t* client, const char* target, const char* path);
// Stores up to `size` bytes of the target, without a terminator, and returns their number.
ssize_t curvefs_readlink(curvefs_t* client, const char* path, char* buffer, size_t size);

// ---- Attributes
//
// The functions with the prefix "l" do not follow a symbolic link at the end of the path.

// st_dev is always 0.
int curvefs_stat(curvefs_t* client, const char* path, struct stat* out);
int curvefs_lstat(curvefs_t* client, const char* path, struct stat* out);
int curvefs_fstat(curvefs_t* client, int fd, struct stat* out);
int curvefs_access(curvefs_t* client, const char* path, int mode);

int curvefs_chmod(curvefs_t* client, const char* path, mode_t mode);
int curvefs_fchmod(curvefs_t* client, int fd, mode_t mode);
int curvefs_chown(curvefs_t* client, const char* path, uid_t uid, gid_t gid);
int curvefs_lchown(curvefs_t* client, const char* path, uid_t uid, gid_t gid);
int curvefs_fchown(curvefs_t* client, int fd, uid_t uid, gid_t gid);
int curvefs_truncate(curvefs_t* client, const char* path, off_t length);
int curvefs_ftruncate(curvefs_t* client, int fd, off_t length);
// As for utimensat(2), `times` is null or points to the access time and the modification time.
int curvefs_utimens(curvefs_t* client, const char* path, const struct timespec* times);
int curvefs_lutimens(curvefs_t* client, const char* path, const struct timespec* times);
int curvefs_futimens(curvefs_t* client, int fd, const struct timespec* times);

// ---- Extended attributes
//
// With a `size` of 0, the get and list functions return the size that the result needs. ACLs are the
// attributes "system.posix_acl_access" and "system.posix_acl_default", in the format of Linux.

ssize_t curvefs_getxattr(curvefs_t* client, const char* path, const char* name, void* value, size_t size);
ssize_t curvefs_lgetxattr(curvefs_t* client, const char* path, const char* name, void* value, size_t size);
ssize_t curvefs_fgetxattr(curvefs_t* client, int fd, const char* name, void* value, size_t size);
int curvefs_setxattr(curvefs_t* client, const char* path, const char* name, const void* value, size_t size,
                     int flags);
int curvefs_lsetxattr(curvefs_t* client, const char* path, const char* name, const void* value, size_t size,
                      int flags);
int curvefs_fsetxattr(curvefs_t* client, int fd, const char* name, const void* value, size_t size, int flags);
ssize_t curvefs_listxattr(curvefs_t* client, const char* path, char* names, size_t size);
ssize_t curvefs_llistxattr(curvefs_t* client, const char* path, char* names, size_t size);
ssize_t curvefs_flistxattr(curvefs_t* client, int fd, char* names, size_t size);
int curvefs_removexattr(curvefs_t* client, const char* path, const char* name);
int curvefs_lremovexattr(curvefs_t* client, const char* path, const char* name);
int curvefs_fremovexattr(curvefs_t* client, int fd, const char* name);

// ---- Advisory locks
//
// A lock belongs to its descriptor, as an open file description lock of fcntl(2) does. It conflicts with the
// locks of all other descriptors, clients and mounts. Deadlocks are not detected. A waiting call retries at
// least every 50 ms. It returns -EINTR if its thread handles a signal between two attempts, or if another
// thread disconnects the client.

int curvefs_flock(curvefs_t* client, int fd, int operation);
// `command` is F_GETLK, F_SETLK or F_SETLKW, or the equivalent F_OFD_ constant. F_GETLK sets l_pid to -1.
int curvefs_lock_range(curvefs_t* client, int fd, int command, struct flock* lock);

// ---- Forks
//
// A fork is a new file system that starts with the files of a directory (docs/forks.md). It is unrelated to
// fork(2). These calls use the rights of the client's token, and return -EOPNOTSUPP unless the file system is
// in a cluster and supports forks.

// Forks the directory `path`, which may be in a snapshot. A fork of a live directory includes all writes of
// this client. `name` must be new in the cluster (-EEXIST). Unless `ttl_s` is 0, the fork is deleted after
// that many seconds, once it has neither clients nor forks. Returns 0, or -ENOSPC at a limit on forks.
//
// *source receives the argument for curvefs_connect or `curvefs mount`. If the fork requires a token, that is
// an invitation, which is a secret. If the cluster has no invitations, *token receives the token instead; it
// is null otherwise. The caller must release both strings with free(3). Both are null after a failure.
int curvefs_create_fork(curvefs_t* client, const char* path, const char* name, uint64_t ttl_s, char** source,
                        char** token);
// Deletes a fork. Returns -EBUSY if it has clients, -ENOTEMPTY if it has forks, and -EPERM unless the
// client's token has created it or is an unrestricted token of an ancestor.
int curvefs_delete_fork(curvefs_t* client, const char* name);

#ifdef __cplusplus
}
#endif
