// Exports the metadata of a file system as JSON Lines, and imports it again. A dump has a header
// line, one line for each key-value pair, and an end line.
//
// A pair is written as decoded fields if those encode back to exactly the same bytes. Otherwise it is written
// with the kind "raw", in base64, so even damaged metadata can be examined. A field that is not
// printable UTF-8 is written in base64, and its name gets the suffix "_base64".
#pragma once

#include <iosfwd>
#include <string>
#include <string_view>

#include "meta/kv/view.h"
#include "tools/backup/import.h"

namespace curvefs::tools {

struct Pair {
  std::string key, value;
};

std::string PairToJson(std::string_view key, std::string_view value);
Result<Pair> PairFromJson(std::string_view line);  // Returns kInvalid if `line` is malformed.

// Writes a dump of `view`. `header` needs neither records nor the parts of the image that they determine.
Status WriteDump(const kv::View& view, FsId fs, Original header, std::ostream& out);
// Dumps a standalone file system. Returns kNotFound if `dir` holds none, kBusy if it is in use, and kCorrupt
// if it cannot be read.
// `while_locked`, if given, runs after the dump and before another process can open `dir`. Pending uploads
// are then an error.
Status Dump(Disk& disk, const std::string& dir, std::ostream& out,
            const std::function<Status()>& while_locked = nullptr);

// Reads the header. The records can be read once, while `in` exists. A malformed line gives kInvalid.
Result<Original> OpenDump(std::istream& in);

}  // namespace curvefs::tools
