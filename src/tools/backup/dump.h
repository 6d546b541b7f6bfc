// Exports the metadata of a file system as JSON Lines, and imports it again. A dump has a header
// line, one line for each key-value pair, and an end line.
//
// A pair is written as decoded fields if those encode back to exactly the same bytes. Otherwise it is written
// with the kind "raw", in base64, so even damaged metadata can be examined. A field that is not
// printable UTF-8 is written in base64, and its name gets the suffix "_base64".
#pragma once

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>

#include "client/host/fs_dir.h"
#include "client/tree/backup.h"
#include "common/base/disk.h"
#include "common/base/status.h"
#include "meta/kv/view.h"

namespace curvefs::tools {

struct Pair {
  std::string key, value;
};

std::string PairToJson(std::string_view key, std::string_view value);
Result<Pair> PairFromJson(std::string_view line);  // Returns kInvalid if `line` is malformed.

// Calls `line` with each line of the dump, without the newline, and returns the number of pairs. Returns
// kNotFound if `dir` holds no file system, kBusy if it is in use, and kCorrupt if it cannot be read.
Result<uint64_t> Dump(Disk& disk, const std::string& dir,
                      const std::function<Status(const std::string&)>& line);

// Creates a file system in the missing or empty directory `dir`, and returns the number of pairs. `next`
// supplies the lines and returns false at the end. A non-empty `engine` overrides the engine in the dump. A
// dump contains no objects, so DIR/objects must be copied separately.
Result<uint64_t> Load(Disk& disk, const std::string& dir, const std::function<bool(std::string*)>& next,
                      std::string_view engine);

// What a dump says about its file system, for moving it between a directory and a cluster
// (tools/backup/import.h).
struct DumpHeader {
  proto::FsImage image;
  fs::StoreUrl url;
  bool from_cluster = false;
};
// Writes a dump of `view`. It fills in the parts of the image that the records determine.
Result<uint64_t> WriteDump(const kv::View& view, FsId fs, DumpHeader header,
                           const std::function<Status(const std::string&)>& line);
// These read the first line of a dump, and the following ones. They return kInvalid for a malformed dump.
Result<DumpHeader> ParseDumpHeader(const std::string& line);
Result<uint64_t> ReadDumpRecords(const std::function<bool(std::string*)>& next, const fs::RecordSink& sink);

}  // namespace curvefs::tools
