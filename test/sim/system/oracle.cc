#include "test/sim/system/oracle.h"

#include <algorithm>
#include <cstring>

#include "common/base/format.h"

namespace curvefs::sim {
namespace {

// Abbreviates consecutive stamps, as in "[7..9 0x2]".
std::string DescribeCells(const Cells& cells) {
  std::vector<std::string> runs;
  for (size_t first = 0, end = 0; first < cells.size(); first = end) {
    const uint32_t step = cells[first] != 0;
    for (++end; end < cells.size() && cells[end] == cells[end - 1] + step;) ++end;
    runs.push_back(step == 0 ? fmt::format("0x{}", end - first)
                             : fmt::format("{}..{}", cells[first], cells[end - 1]));
  }
  return fmt::format("[{}]", fmt::join(runs, " "));
}

}  // namespace

void CheckError(const Mount& mount, const Status& status, std::initializer_list<Code> races) {
  if (status.ok() || std::ranges::count(races, status.code()) > 0) return;
  os::Count(fmt::format("error: {}", status.code()));
  if (status == Code::kQuotaExceeded && scenario().quotas()) return;
  if ((status == Code::kUnavailable || status == Code::kIo) && os::Now() >= mount.recalls_may_time_out_from)
    return;
  // No fault of the simulator corrupts data.
  if (!mount.disturbed || status == Code::kCorrupt)
    os::Abort(fmt::format("no fault explains the error of {} on {}: {}", os::CurrentProcess().name,
                          mount.machine.name, status));
}

void CheckCommand(const Status& status) {
  // Commands conflict with each other, with upgrades and with quotas.
  if (status.ok() || status == Code::kBusy || (status == Code::kQuotaExceeded && scenario().quotas())) return;
  if (scenario().is_calm())
    os::Abort(fmt::format("no fault explains the error of {}: {}", os::CurrentProcess().name, status));
}

bool Change::IsRequiredIn(const View& view) const {
  if (durable <= view.begin) return true;
  if (mount->disturbed || view.after_crash) return mount->Confirms(begun, closed, view.begin);
  return (view.live() && &view.mount == mount ? acknowledged : closed) <= view.begin;
}

Cells NewCells(size_t count) {
  const os::IgnoreRaces ignore;
  static uint32_t last_stamp = 0;
  Cells cells(count);
  for (uint32_t& cell : cells) cell = ++last_stamp;
  return cells;
}

std::string EncodeCells(const Cells& cells, size_t cell_bytes) {
  std::string bytes;
  bytes.reserve(cells.size() * cell_bytes);
  for (const uint32_t stamp : cells) {
    bytes.append(reinterpret_cast<const char*>(&stamp), sizeof stamp);
    for (size_t done = sizeof stamp; done < cell_bytes; done *= 2) bytes.append(bytes, bytes.size() - done);
  }
  return bytes;
}

Cells DecodeCells(const std::string& path, std::string_view bytes, size_t cell_bytes) {
  Cells cells(bytes.size() / cell_bytes);
  for (size_t i = 0; i < cells.size(); ++i) std::memcpy(&cells[i], &bytes[i * cell_bytes], sizeof cells[i]);
  if (EncodeCells(cells, cell_bytes) != bytes)
    os::Abort(fmt::format("{} has bytes that were never written", path));
  return cells;
}

FileHistory::FileHistory(std::string file_path, Kind kind)
    : path(std::move(file_path)),
      cell_bytes(os::OneOf({8, 64, 512, 4096, scenario().Enables("large_files", 10) ? 32768 : 4096})),
      kind_(kind),
      versions_{{.change = {.durable = 0s}}} {}

void FileHistory::Begin(const Mount& mount, Cells cells) {
  os::Trace(fmt::format("begins version {} of {}: {}", versions_.size(), path, DescribeCells(cells)));
  versions_.push_back({std::move(cells), {&mount}});
}

bool FileHistory::IsMixtureOf(std::span<const Version> versions, const Cells& cells) const {
  const auto any_version = [&](const std::function<bool(const Cells&)>& matches) {
    return std::ranges::any_of(versions, matches, &Version::cells);
  };
  const bool may_pad = kind_ == kMixed || CachedFile::zeros_may_replace_data;
  for (size_t i = 0; i < cells.size(); ++i) {
    const auto has_cell = [&](const Cells& version) {
      return i < version.size() ? cells[i] == version[i] : cells[i] == 0 && may_pad;
    };
    if (!any_version(has_cell)) return false;
  }
  return any_version([&](const Cells& version) { return version.size() <= cells.size(); }) &&
         any_version([&](const Cells& version) { return version.size() >= cells.size(); });
}

Status FileHistory::Verify(const View& view) {
  ASSIGN_OR_RETURN(const std::string bytes, view.ReadFile(path));
  Check(view, DecodeCells(view.root + path, bytes, cell_bytes));
  return {};
}

void FileHistory::Check(const View& view, const Cells& cells) {
  size_t last = versions_.size() - 1;
  while (versions_[last].change.begun > view.end) --last;
  size_t first = last;
  while (!versions_[first].change.IsRequiredIn(view)) --first;
  const auto allowed = std::span(versions_).subspan(first, last + 1 - first);
  const auto match = std::ranges::find(allowed, cells, &Version::cells);
  if (match == allowed.end() && (kind_ == kAtomic || !IsMixtureOf(allowed, cells))) {
    os::Abort(
        fmt::format("wrong data: {} reads {} from {}{}, but must see version {} to {}, which are {} to {}",
                    view.mount.machine.name, DescribeCells(cells), view.root, path, first, last,
                    DescribeCells(allowed.front().cells), DescribeCells(allowed.back().cells)));
  }
  // Whatever another mount has seen is durable.
  if (kind_ == kAtomic && view.live() && match->change.mount != &view.mount)
    match->change.durable = std::min(match->change.durable, os::Now());
  os::Count(first == last ? "checked: read with one allowed result"
                          : "checked: read with several allowed results");
}

}  // namespace curvefs::sim
