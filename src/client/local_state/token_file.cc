#include "client/local_state/token_file.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>

#include "common/base/disk.h"
#include "common/base/log.h"
#include "common/base/wording.h"
#include "common/net/recovery_key.h"
#include "common/net/token.h"

namespace curvefs::fs {

Result<std::string> ReadToken(const std::string& file, TokenVariable handling) {
  constexpr size_t kMaxFile = 4096;
  const char* variable = std::getenv("CURVEFS_TOKEN");
  std::string text = variable == nullptr ? "" : variable;
  if (handling == TokenVariable::kRemove) ::unsetenv("CURVEFS_TOKEN");
  if (file.empty() && text.empty()) return std::string();
  if (!file.empty()) {
    auto read = Disk::Posix().ReadWholeFile(file, kMaxFile);
    if (!read)
      return Fail(read.error().code() == Code::kNotFound ? Code::kInvalid : read.error().code(),
                  "--token-file: " + ErrorText(read.error()));
    text = *std::move(read);
    struct stat st{};
    if (::stat(file.c_str(), &st) == 0 && (st.st_mode & 077) != 0)
      LogWarning("other users can access the token file; restrict it with 'chmod 600'", {{"path", file}});
  }
  auto token = net::ParseToken(text);
  if (token) return token;
  return Fail(token.error().code(), (file.empty() ? "CURVEFS_TOKEN" : "--token-file " + file) +
                                        std::string(": ") + token.error().message());
}

Result<std::string> ReadRecoveryKey(const std::string& file) {
  constexpr size_t kMaxFile = 4096;
  const auto text = Disk::Posix().ReadWholeFile(file, kMaxFile);
  const auto key = text ? net::ParseRecoveryKey(*text) : text;
  if (key) return key;
  return Fail(Code::kInvalid, "failed to read the recovery key in " + file + ": " + key.error().message());
}

Status WriteSecret(const std::string& path, const std::string& secret) {
  const int fd = ::open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
  if (fd < 0) return FromErrno(errno, "create " + path);
  const std::string line = secret + "\n";
  const bool written =
      ::write(fd, line.data(), line.size()) == static_cast<ssize_t>(line.size()) && ::fsync(fd) == 0;
  const int error = errno;
  ::close(fd);
  return written ? Status() : FromErrno(error, "write " + path);
}

}  // namespace curvefs::fs
