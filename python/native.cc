// curvefs._native: a thin binding of the C API. The public interface and its documentation are in curvefs/.
//
// Every call of the library runs without the GIL, and a failure raises the OSError that matches its errno.
#include <curvefs/curvefs.h>
#include <cxxabi.h>
#include <nanobind/nanobind.h>
#include <nanobind/stl/array.h>
#include <nanobind/stl/optional.h>
#include <nanobind/stl/tuple.h>
#include <nanobind/stl/vector.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <deque>
#include <memory>
#include <string>
#include <utility>

namespace nb = nanobind;

namespace {

using Stat = struct stat;

nb::object StealOrThrow(PyObject* object) {
  if (object == nullptr) throw nb::python_error();
  return nb::steal(object);
}

nb::object Decode(std::string_view bytes) {
  return StealOrThrow(PyUnicode_DecodeFSDefaultAndSize(bytes.data(), std::ssize(bytes)));
}

// A str, bytes or os.PathLike, encoded as os.fsencode does. Its text may be used without the GIL.
class Path {
 public:
  Path() = default;
  explicit Path(nb::handle object) : object_(nb::borrow(object)) {
    PyObject* bytes = nullptr;
    if (PyUnicode_FSConverter(object.ptr(), &bytes) == 0) throw nb::python_error();
    bytes_ = nb::steal(bytes);
    text_ = PyBytes_AsString(bytes);
  }
  operator const char*() const { return text_; }
  const nb::object& object() const { return object_; }

 private:
  nb::object object_, bytes_;
  const char* text_ = nullptr;
};

// The contiguous memory of an object with the buffer protocol, which cannot be resized meanwhile.
struct Buffer : Py_buffer {
  Buffer(nb::handle object, int flags) {
    if (PyObject_GetBuffer(object.ptr(), this, flags) != 0) throw nb::python_error();
  }
  Buffer(const Buffer&) = delete;
  ~Buffer() { PyBuffer_Release(this); }
};

ssize_t WithoutGil(const auto& call) {
  PyThreadState* state = PyEval_SaveThread();
  const ssize_t result = call();
  try {
    PyEval_RestoreThread(state);
  } catch (abi::__forced_unwind&) {
    // Before 3.14, Python ends a daemon thread here when it shuts down. The destructors on this stack need
    // the GIL, so the thread waits for the process to exit instead.
    for (;;) ::pause();
  }
  return result;
}

nb::object MakeError(ssize_t result, std::string_view message, const Path& path) {
  const nb::handle type(PyExc_OSError);
  if (path == nullptr) return type(-result, Decode(message));
  // An OSError shows its file name itself, so only the reason of "OPERATION TARGET: REASON" is needed.
  size_t at = message.find(std::string(" ") + static_cast<const char*>(path) + ": ");
  at = message.find(": ", at == message.npos ? 0 : at + std::strlen(path));
  if (at != message.npos) message.remove_prefix(at + 2);
  return type(-result, Decode(message), path.object());
}

// Returns the non-negative result of `call`, or raises an OSError that names `path`.
ssize_t Call(const auto& call, const Path& path = {}) {
  const ssize_t result = WithoutGil(call);
  if (result >= 0) return result;
  const nb::object error = MakeError(result, curvefs_last_error(), path);
  PyErr_SetObject(error.type().ptr(), error.ptr());
  throw nb::python_error();
}

// Returns a bytes object of up to `size` bytes, which `read(char*)` fills in place.
nb::object ReadBytes(ssize_t size, const auto& read, const Path& path = {}) {
  if (size < 0) throw nb::value_error("the size is negative");
  nb::object bytes = StealOrThrow(PyBytes_FromStringAndSize(nullptr, size));
  char* data = PyBytes_AsString(bytes.ptr());
  const ssize_t done = Call([&] { return read(data); }, path);
  return done == size ? bytes : StealOrThrow(PyBytes_FromStringAndSize(data, done));
}

using Identity = std::tuple<uid_t, gid_t, std::vector<gid_t>, mode_t>;

class Connection {
 public:
  Connection(nb::handle source_object, nb::list options, std::optional<Identity> given) {
    const Path source(source_object);
    std::deque<Path> texts;
    std::vector<const char*> list;
    for (const nb::handle option : options) list.push_back(texts.emplace_back(option));
    list.push_back(nullptr);
    curvefs_identity identity{};
    if (given) {
      const auto& [uid, gid, groups, umask] = *given;
      identity = {uid, gid, groups.data(), groups.size(), umask};
    }
    Call([&] { return curvefs_connect(source, list.data(), given ? &identity : nullptr, &client_); }, source);
  }
  Connection(const Connection&) = delete;
  // This runs after the finalizers of all files that refer to the connection, even in a reference cycle.
  ~Connection() {
    const ssize_t result = WithoutGil([&] { return curvefs_disconnect(client_); });
    if (result < 0 && result != -ENOTCONN) std::fprintf(stderr, "curvefs: %s\n", curvefs_last_error());
  }

  operator curvefs_t*() const { return client_; }

  // Calls the variant of a function that suits `target`, which is a path or a descriptor.
  ssize_t CallOn(nb::handle target, auto by_path, auto by_descriptor, auto... arguments) const {
    if (PyLong_Check(target.ptr())) {
      int fd = -1;
      (void)nb::try_cast(target, fd);
      return Call([&] { return by_descriptor(client_, fd, arguments...); });
    }
    const Path path(target);
    return Call([&] { return by_path(client_, path, arguments...); }, path);
  }

 private:
  curvefs_t* client_ = nullptr;
};

// These return a method that passes its arguments to a function of the C API.
template <typename R, typename... Arguments>
auto WithNumbers(R (*function)(curvefs_t*, Arguments...)) {
  return [function](Connection& self, Arguments... arguments) {
    return Call([&] { return function(self, arguments...); });
  };
}
template <typename... Arguments>
auto WithPath(int (*function)(curvefs_t*, const char*, Arguments...)) {
  return [function](Connection& self, nb::handle object, Arguments... arguments) {
    const Path path(object);
    return Call([&] { return function(self, path, arguments...); }, path);
  };
}
template <typename... Arguments>
auto WithTwoPaths(int (*function)(curvefs_t*, const char*, const char*, Arguments...)) {
  return [function](Connection& self, nb::handle first, nb::handle second, Arguments... arguments) {
    const Path path(first), new_path(second);
    try {
      Call([&] { return function(self, path, new_path, arguments...); }, path);
    } catch (const nb::python_error& error) {
      error.value().attr("filename2") = second;
      throw;
    }
  };
}

nb::object ReadFile(Connection& self, nb::handle object) {
  const Path path(object);
  struct Descriptor {
    ~Descriptor() { Close(); }
    void Close() {
      if (fd >= 0) curvefs_close(client, std::exchange(fd, -1));
    }
    curvefs_t* client;
    int fd = -1;
  } file{self};
  Stat st;
  Call(
      [&] {
        file.fd = curvefs_open(self, path, O_RDONLY, 0);
        return file.fd < 0 ? file.fd : curvefs_fstat(self, file.fd, &st);
      },
      path);
  return ReadBytes(
      st.st_size,
      [&](char* out) {
        const ssize_t done = curvefs_pread(self, file.fd, out, st.st_size, 0);
        file.Close();
        return done;
      },
      path);
}

// Each item is (path, offset, destination). The destination is a buffer, or the maximum size of a new bytes
// object. Each result is the number of bytes, the new object, or an OSError.
nb::list ReadFiles(Connection& self, const std::vector<std::tuple<nb::object, off_t, nb::object>>& items) {
  std::deque<Path> paths;
  std::deque<Buffer> buffers;
  std::vector<curvefs_read_request> requests;
  for (const auto& [path, offset, destination] : items) {
    curvefs_read_request request{.path = paths.emplace_back(path), .offset = offset};
    if (PyLong_Check(destination.ptr())) {
      request.size = nb::cast<size_t>(destination);
    } else {
      const Buffer& buffer = buffers.emplace_back(destination, PyBUF_WRITABLE);
      request.buffer = buffer.len > 0 ? buffer.buf : &buffers;  // Null would request an allocation.
      request.size = buffer.len;
    }
    requests.push_back(request);
  }
  struct Free {
    void operator()(void* memory) const { std::free(memory); }
  };
  std::vector<std::unique_ptr<void, Free>> allocated(items.size());
  WithoutGil([&] { return curvefs_read_files(self, requests.data(), requests.size()); });
  for (size_t i = 0; i < items.size(); ++i) {
    if (PyLong_Check(std::get<2>(items[i]).ptr())) allocated[i].reset(requests[i].buffer);
  }
  std::string first_message = curvefs_last_error();
  nb::list results;
  for (size_t i = 0; i < items.size(); ++i) {
    if (const ssize_t result = requests[i].result; result < 0) {
      const std::string message = std::exchange(first_message, {});
      results.append(MakeError(result, message.empty() ? std::strerror(-result) : message, paths[i]));
    } else if (const auto data = std::move(allocated[i])) {
      results.append(StealOrThrow(PyBytes_FromStringAndSize(static_cast<char*>(data.get()), result)));
    } else {
      results.append(result);
    }
  }
  return results;
}

// Returns the next entries as (name, StatResult), or an empty list at the end.
nb::list ReadDir(Connection& self, int fd, bool with_stat) {
  constexpr size_t kEntries = 1'000;
  const auto entries = std::make_unique_for_overwrite<curvefs_dirent[]>(kEntries);
  const ssize_t count = Call([&] {
    return curvefs_readdir(self, fd, entries.get(), kEntries, with_stat ? CURVEFS_READDIR_STAT : 0);
  });
  nb::list list;
  for (ssize_t i = 0; i < count; ++i)
    list.append(nb::make_tuple(Decode(entries[i].name), Stat(entries[i].st)));
  return list;
}

void BindStat(nb::module_& module) {
  nb::class_<Stat> type(module, "StatResult",
                        "The attributes of a file, with the field names of os.stat_result.");
  type.def_ro("st_mode", &Stat::st_mode)
      .def_ro("st_ino", &Stat::st_ino)
      .def_ro("st_dev", &Stat::st_dev)
      .def_ro("st_nlink", &Stat::st_nlink)
      .def_ro("st_uid", &Stat::st_uid)
      .def_ro("st_gid", &Stat::st_gid)
      .def_ro("st_rdev", &Stat::st_rdev)
      .def_ro("st_size", &Stat::st_size)
      .def_ro("st_blksize", &Stat::st_blksize)
      .def_ro("st_blocks", &Stat::st_blocks);
  const auto add_time = [&](const char* seconds, const char* nanoseconds, timespec Stat::* field) {
    type.def_prop_ro(seconds,
                     [field](const Stat& st) { return (st.*field).tv_sec + (st.*field).tv_nsec * 1e-9; });
    type.def_prop_ro(nanoseconds, [field](const Stat& st) {
      return (st.*field).tv_sec * 1'000'000'000 + (st.*field).tv_nsec;
    });
  };
  add_time("st_atime", "st_atime_ns", &Stat::st_atim);
  add_time("st_mtime", "st_mtime_ns", &Stat::st_mtim);
  add_time("st_ctime", "st_ctime_ns", &Stat::st_ctim);
  type.def("__repr__", [](const Stat& st) {
    return nb::str("StatResult(st_mode={:#o}, st_ino={}, st_uid={}, st_gid={}, st_size={}, st_mtime={})")
        .format(st.st_mode, st.st_ino, st.st_uid, st.st_gid, st.st_size, st.st_mtim.tv_sec);
  });
  type.def("__getstate__", [](const Stat& st) { return nb::bytes(&st, sizeof st); });
  type.def("__setstate__", [](Stat& st, nb::bytes state) {
    if (state.size() != sizeof st)
      throw nb::value_error("the StatResult was pickled on another architecture");
    std::memcpy(&st, state.data(), sizeof st);
  });
}

void BindFiles(nb::class_<Connection>& type) {
  type.def("open", WithPath(curvefs_open));
  type.def("close", WithNumbers(curvefs_close));
  type.def("lseek", WithNumbers(curvefs_lseek));
  type.def("fsync", WithNumbers(curvefs_fsync));
  type.def("flock", WithNumbers(curvefs_flock));
  type.def("copy_file_range", WithNumbers(curvefs_copy_file_range));
  type.def("read_file", &ReadFile).def("read_files", &ReadFiles).def("readdir", &ReadDir);
  // Without an offset, these use and advance that of the descriptor.
  using Offset = std::optional<off_t>;
  type.def(
      "read",
      [](Connection& self, int fd, ssize_t size, Offset offset) {
        return ReadBytes(size, [&](char* out) {
          return offset ? curvefs_pread(self, fd, out, size, *offset) : curvefs_read(self, fd, out, size);
        });
      },
      nb::arg(), nb::arg(), nb::arg().none());
  type.def(
      "readinto",
      [](Connection& self, int fd, nb::handle object, Offset offset) {
        const Buffer out(object, PyBUF_WRITABLE);
        return Call([&] {
          return offset ? curvefs_pread(self, fd, out.buf, out.len, *offset)
                        : curvefs_read(self, fd, out.buf, out.len);
        });
      },
      nb::arg(), nb::arg(), nb::arg().none());
  type.def(
      "write",
      [](Connection& self, int fd, nb::handle object, Offset offset) {
        const Buffer in(object, PyBUF_SIMPLE);
        return Call([&] {
          return offset ? curvefs_pwrite(self, fd, in.buf, in.len, *offset)
                        : curvefs_write(self, fd, in.buf, in.len);
        });
      },
      nb::arg(), nb::arg(), nb::arg().none());
  type.def("lock_range", [](Connection& self, int fd, short kind, off_t start, off_t length) {
    struct flock lock{.l_type = kind, .l_whence = SEEK_SET, .l_start = start, .l_len = length};
    Call([&] { return curvefs_lock_range(self, fd, F_SETLK, &lock); });
  });
}

void BindNames(nb::class_<Connection>& type) {
  type.def("mkdir", WithPath(curvefs_mkdir));
  type.def("rmdir", WithPath(curvefs_rmdir));
  type.def("unlink", WithPath(curvefs_unlink));
  type.def("rename", WithTwoPaths(curvefs_rename));
  type.def("link", WithTwoPaths(curvefs_link));
  type.def("symlink", WithTwoPaths(curvefs_symlink));
  type.def("readlink", [](Connection& self, nb::handle object) {
    const Path path(object);
    return ReadBytes(PATH_MAX, [&](char* out) { return curvefs_readlink(self, path, out, PATH_MAX); }, path);
  });
}

void BindAttributes(nb::class_<Connection>& type) {
  type.def("access", WithPath(curvefs_access));
  type.def("stat", [](Connection& self, nb::handle target, bool follow) {
    Stat st;
    self.CallOn(target, follow ? curvefs_stat : curvefs_lstat, curvefs_fstat, &st);
    return st;
  });
  type.def("delete_fork", WithPath(curvefs_delete_fork));
  type.def("create_fork", [](Connection& self, nb::handle path, nb::handle name, uint64_t ttl_s) {
    char *source = nullptr, *token = nullptr;
    WithPath(curvefs_create_fork)(self, path, Path(name), ttl_s, &source, &token);
    const std::unique_ptr<char, decltype(&std::free)> owners[] = {{source, &std::free}, {token, &std::free}};
    return nb::make_tuple(Decode(source), token != nullptr ? Decode(token) : nb::none());
  });
  type.def("statvfs", [](Connection& self, nb::handle path) {
    struct statvfs st;
    WithPath(curvefs_statvfs)(self, path, &st);
    return nb::make_tuple(st.f_bsize, st.f_frsize, st.f_blocks, st.f_bfree, st.f_bavail, st.f_files,
                          st.f_ffree, st.f_favail, st.f_flag, st.f_namemax);
  });
  type.def("chmod", [](Connection& self, nb::handle target, mode_t mode) {
    self.CallOn(target, curvefs_chmod, curvefs_fchmod, mode);
  });
  type.def("chown", [](Connection& self, nb::handle target, uid_t uid, gid_t gid, bool follow) {
    self.CallOn(target, follow ? curvefs_chown : curvefs_lchown, curvefs_fchown, uid, gid);
  });
  type.def("truncate", [](Connection& self, nb::handle target, off_t length) {
    self.CallOn(target, curvefs_truncate, curvefs_ftruncate, length);
  });
  type.attr("UTIME_NOW") = UTIME_NOW;
  type.def("utimens", [](Connection& self, nb::handle target, std::array<long, 4> fields, bool follow) {
    const timespec times[] = {{fields[0], fields[1]}, {fields[2], fields[3]}};
    self.CallOn(target, follow ? curvefs_utimens : curvefs_lutimens, curvefs_futimens, times);
  });
}

void BindXattrs(nb::class_<Connection>& type) {
  type.def("getxattr", [](Connection& self, nb::handle target, nb::handle name, bool follow) {
    std::string value(XATTR_SIZE_MAX, '\0');
    return nb::bytes(value.data(), self.CallOn(target, follow ? curvefs_getxattr : curvefs_lgetxattr,
                                               curvefs_fgetxattr, Path(name), value.data(), value.size()));
  });
  type.def("listxattr", [](Connection& self, nb::handle target, bool follow) {
    std::string names(XATTR_LIST_MAX, '\0');
    names.resize(self.CallOn(target, follow ? curvefs_listxattr : curvefs_llistxattr, curvefs_flistxattr,
                             names.data(), names.size()));
    return Decode(names);
  });
  type.def("setxattr", [](Connection& self, nb::handle target, nb::handle name, nb::handle object, int flags,
                          bool follow) {
    const Buffer value(object, PyBUF_SIMPLE);
    self.CallOn(target, follow ? curvefs_setxattr : curvefs_lsetxattr, curvefs_fsetxattr, Path(name),
                value.buf, value.len, flags);
  });
  type.def("removexattr", [](Connection& self, nb::handle target, nb::handle name, bool follow) {
    self.CallOn(target, follow ? curvefs_removexattr : curvefs_lremovexattr, curvefs_fremovexattr,
                Path(name));
  });
}

}  // namespace

NB_MODULE(_native, module) {
  nb::set_leak_warnings(false);  // Daemon threads and caches may hold objects until the process exits.
  module.attr("version") = curvefs_version();
  BindStat(module);
  nb::class_<Connection> type(module, "Connection");
  type.def(nb::init<nb::handle, nb::list, std::optional<Identity>>(), nb::arg(), nb::arg(), nb::arg().none());
  type.def("disconnect", WithNumbers(curvefs_disconnect));
  type.def("syncfs", WithNumbers(curvefs_syncfs));
  type.def("warmup", WithPath(curvefs_warmup));
  BindFiles(type);
  BindNames(type);
  BindAttributes(type);
  BindXattrs(type);
}
