// Usage: fuzzer --name=FUZZER [LIBFUZZER-OPTION...] FILE-OR-DIRECTORY...
//
// Without libFuzzer, the program only replays the given inputs.
#include "test/fuzz/fuzzer.h"

#include <google/protobuf/stubs/logging.h>

#include <algorithm>
#include <cstdio>
#include <cstring>
#include <filesystem>
#include <map>
#include <span>

#include "common/base/bytes.h"
#include "common/base/disk.h"
#include "common/base/hash.h"
#include "common/base/log.h"
#include "meta/kv/write_batch.h"

namespace curvefs::fuzz {
namespace {

using Targets = std::map<uint8_t, void (*)(std::string_view)>;

std::map<std::string_view, Targets>& Fuzzers() {
  static std::map<std::string_view, Targets> fuzzers;
  return fuzzers;
}

const Targets* selected = nullptr;
bool accepted = false;

}  // namespace

Target::Target(std::string_view fuzzer, uint8_t number, void (*run)(std::string_view)) {
  CURVEFS_CHECK(Fuzzers()[fuzzer].emplace(number, run).second);
}

void NoteAccepted() {
  accepted = true;
}

std::string TakePiece(std::string_view* input) {
  constexpr std::string_view kSeparator = "\n--\n";
  std::string piece(input->substr(0, input->find(kSeparator)));
  input->remove_prefix(std::min(input->size(), piece.size() + kSeparator.size()));
  return piece;
}

void SealBatch(std::string* bytes) {
  size_t start = 0;
  while (start < bytes->size()) {
    ByteReader in(std::string_view(*bytes).substr(start));
    bool set = in.Le<uint8_t>() == static_cast<uint8_t>(kv::RecordType::kSet);
    in.Bytes(in.Le<uint32_t>());
    if (set) in.Bytes(in.Le<uint32_t>());
    size_t checked = in.position();
    in.Bytes(8);
    if (!in.ok()) return;
    uint64_t checksum = Xxh3(std::string_view(*bytes).substr(start, checked));
    std::memcpy(bytes->data() + start + checked, &checksum, sizeof checksum);
    start += in.position();
  }
}

// libFuzzer ignores options with two dashes, and passes them on to its child processes.
extern "C" int LLVMFuzzerInitialize(int* argc, char*** argv) {
  SetLogSink([](LogLevel, const std::string&) {});
  google::protobuf::SetLogHandler(nullptr);
  std::string names;
  for (const auto& [name, targets] : Fuzzers()) {
    if (std::count(*argv, *argv + *argc, "--name=" + std::string(name)) > 0) selected = &targets;
    names.append(" ").append(name);
  }
  if (selected != nullptr) return 0;
  std::fprintf(stderr, "usage: fuzzer --name=FUZZER FILE-OR-DIRECTORY...\nfuzzers:%s\n", names.c_str());
  std::exit(2);
}

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  if (size == 0 || !selected->contains(data[0])) return -1;  // Keeps the input out of the corpus.
  selected->at(data[0])({reinterpret_cast<const char*>(data) + 1, size - 1});
  return 0;
}

}  // namespace curvefs::fuzz

#if !CURVEFS_FUZZ
int main(int argc, char** argv) {
  using namespace curvefs;
  fuzz::LLVMFuzzerInitialize(&argc, &argv);
  std::vector<std::string> files;
  for (const std::string path : std::span(argv + 1, argv + argc)) {
    if (std::filesystem::is_directory(path)) {
      for (const auto& entry : std::filesystem::directory_iterator(path)) files.push_back(entry.path());
    } else if (!path.starts_with("--")) {
      files.push_back(path);
    }
  }
  bool failed = files.empty();
  for (const std::string& file : files) {
    std::fprintf(stderr, "%s\n", file.c_str());  // If the target crashes, the last line identifies the input.
    const std::string bytes = Disk::Posix().ReadWholeFile(file).value();
    fuzz::accepted = false;
    fuzz::LLVMFuzzerTestOneInput(reinterpret_cast<const uint8_t*>(bytes.data()), bytes.size());
    if (fuzz::accepted || !file.ends_with(".ok")) continue;
    std::fprintf(stderr, "FAILED: %s is no longer accepted\n", file.c_str());
    failed = true;
  }
  return failed;
}
#endif
