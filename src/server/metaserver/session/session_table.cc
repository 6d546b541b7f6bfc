#include "server/metaserver/session/session_table.h"

#include <algorithm>
#include <utility>

#include "common/base/format.h"
#include "common/base/limits.h"
#include "meta/model/keys.h"
#include "meta/model/session.h"

namespace curvefs::metaserver {

Status SessionEndedError(uint64_t session) {
  return {Code::kFenced, fmt::format("session {} has expired or was closed; open a new session", session)};
}

Status SessionTable::Load(const kv::View& state, SteadyTime now) {
  Clear();
  Status status;
  auto scan = [&](meta::KeyKind kind, auto visit) {
    if (!status.ok()) return;
    const std::string begin = meta::KindPrefix(FsId(0), PartitionId(0), kind);
    Status scanned =
        state.Scan(begin, kv::PrefixEnd(begin), [&](std::string_view key, std::string_view value) {
          meta::ParsedKey parsed;
          status = meta::ParseKey(key, &parsed) ? visit(parsed, value)
                                                : Status(Code::kCorrupt, "malformed session key");
          return status.ok();
        });
    if (!scanned.ok()) status = scanned;
  };
  scan(meta::KeyKind::kSession, [&](const meta::ParsedKey& key, std::string_view value) -> Status {
    if (key.session == 0) return {};
    ASSIGN_OR_RETURN(meta::Session session, meta::DecodeSession(value));
    Entry& entry = sessions_[key.session];
    entry.owner = session.owner;
    entry.principal = session.principal;
    entry.acknowledged = session.acknowledged;
    entry.repair_lock = session.repair_lock;
    entry.last_contact = now;  // Every session gets a full timeout under a new leader.
    return {};
  });
  scan(meta::KeyKind::kReplyCache, [&](const meta::ParsedKey& key, std::string_view value) -> Status {
    auto it = sessions_.find(key.session);
    if (it == sessions_.end())
      return {Code::kCorrupt,
              fmt::format("the reply cache has an entry for unknown session {}", key.session)};
    ASSIGN_OR_RETURN(meta::ReplyCacheEntry outcome, meta::DecodeReplyCacheEntry(value));
    it->second.cached[key.sequence] = value.size();
    it->second.bytes += value.size();
    it->second.acknowledged = std::max(it->second.acknowledged, outcome.acknowledged);
    return {};
  });
  return status;
}

void SessionTable::Clear() {
  sessions_.clear();
  open_.clear();
}

// ---- Requests

SessionTable::Verdict SessionTable::Admit(const RequestId& id, SteadyTime now, Done* done,
                                          Status* rejection) {
  auto reject = [&](Code code, std::string_view reason) {
    *rejection =
        Status(code, fmt::format("rejected request {} of session {}: {}", id.sequence, id.session, reason));
    return Verdict::kRejected;
  };
  if (id.sequence == 0 || id.sequence > ~uint64_t{0} / 2 || id.acknowledged > id.sequence)
    return reject(Code::kInvalid, "its sequence number is out of range or below the acknowledged one");
  auto found = sessions_.find(id.session);
  if (found == sessions_.end()) return Verdict::kUnknownSession;
  Entry& entry = found->second;
  if (entry.ending) return reject(Code::kUnavailable, "the session is being closed");
  entry.last_contact = now;
  entry.acknowledged = std::max(entry.acknowledged, id.acknowledged);
  if (id.sequence < entry.acknowledged)
    return reject(Code::kInvalid, "the client has already acknowledged it");
  if (auto in_flight = entry.in_flight.find(id.sequence); in_flight != entry.in_flight.end()) {
    in_flight->second.joined.push_back(std::move(*done));
    return Verdict::kJoined;
  }
  if (entry.cached.contains(id.sequence)) return Verdict::kCached;
  if (id.sequence - std::max<uint64_t>(entry.acknowledged, 1) >= kMaxUnacknowledgedRequests)
    return reject(Code::kUnavailable, "too many requests are unacknowledged; acknowledge replies and retry");
  if (entry.bytes >= kMaxSessionBytes && id.sequence != std::max<uint64_t>(entry.acknowledged, 1))
    return reject(Code::kUnavailable, "the session's reply cache is full; acknowledge replies and retry");
  return Verdict::kNew;
}

std::vector<uint64_t> SessionTable::BeginRequest(const RequestId& id, size_t bytes, uint64_t* acknowledged) {
  Entry& entry = sessions_.at(id.session);
  entry.in_flight[id.sequence].bytes = bytes;
  entry.bytes += bytes;
  *acknowledged = entry.acknowledged;
  std::vector<uint64_t> trimmed;
  for (auto it = entry.cached.lower_bound(entry.trimming_below);
       it != entry.cached.end() && it->first < entry.acknowledged; ++it) {
    trimmed.push_back(it->first);
  }
  entry.trimming_below = std::max(entry.trimming_below, entry.acknowledged);
  return trimmed;
}

void SessionTable::TrimReplies(Entry* entry, uint64_t below) {
  for (auto it = entry->cached.begin(); it != entry->cached.end() && it->first < below;) {
    entry->bytes -= it->second;
    it = entry->cached.erase(it);
  }
}

// The session may have ended since the request was proposed.
std::vector<SessionTable::Done> SessionTable::CommitRequest(const RequestId& id, uint64_t acknowledged) {
  auto found = sessions_.find(id.session);
  if (found == sessions_.end()) return {};
  Entry& entry = found->second;
  auto in_flight = entry.in_flight.extract(id.sequence);
  if (in_flight.empty()) return {};
  entry.cached[id.sequence] = in_flight.mapped().bytes;
  TrimReplies(&entry, acknowledged);
  return std::move(in_flight.mapped().joined);
}

std::vector<SessionTable::Done> SessionTable::AbortRequest(const RequestId& id) {
  auto found = sessions_.find(id.session);
  if (found == sessions_.end()) return {};
  Entry& entry = found->second;
  auto in_flight = entry.in_flight.extract(id.sequence);
  if (in_flight.empty()) return {};
  entry.bytes -= in_flight.mapped().bytes;
  entry.trimming_below = 0;  // The failed batch may be the one that deleted the acknowledged replies.
  return std::move(in_flight.mapped().joined);
}

// ---- Sessions

void SessionTable::Add(uint64_t session, std::string owner, SteadyTime now, std::string machine,
                       uint64_t principal) {
  Entry& entry = sessions_[session];
  entry.principal = principal;
  entry.machine = std::move(machine);
  entry.owner = std::move(owner);
  entry.last_contact = now;
}

bool SessionTable::BelongsToOther(uint64_t session, uint64_t principal) const {
  const auto found = sessions_.find(session);
  return found != sessions_.end() && found->second.principal != principal;
}

size_t SessionTable::CountFromMachine(const std::string& machine) const {
  return static_cast<size_t>(
      std::ranges::count_if(sessions_, [&](const auto& s) { return s.second.machine == machine; }));
}

size_t SessionTable::CountOfPrincipal(uint64_t principal) const {
  return static_cast<size_t>(
      std::ranges::count_if(sessions_, [&](const auto& s) { return s.second.principal == principal; }));
}

void SessionTable::SetEnding(uint64_t session, bool ending) {
  if (auto found = sessions_.find(session); found != sessions_.end()) found->second.ending = ending;
}

void SessionTable::Remove(uint64_t session) {
  auto found = sessions_.find(session);
  if (found == sessions_.end()) return;
  CURVEFS_CHECK(found->second.in_flight.empty());  // They precede the end of the session in the log.
  for (const auto& [file, order] : found->second.open) DecrementOpenCount(file);
  sessions_.erase(found);
}

bool SessionTable::Touch(uint64_t session, uint64_t acknowledged, SteadyTime now) {
  auto found = sessions_.find(session);
  if (found == sessions_.end() || found->second.ending) return false;
  found->second.last_contact = now;
  found->second.acknowledged = std::max(found->second.acknowledged, acknowledged);
  return true;
}

void SessionTable::ExtendDeadlines(Duration time, SteadyTime now) {
  for (auto& [id, entry] : sessions_) entry.last_contact = std::min(entry.last_contact + time, now);
}

std::vector<uint64_t> SessionTable::Expired(SteadyTime now, Duration timeout) const {
  std::vector<uint64_t> idle;
  for (const auto& [id, entry] : sessions_) {
    // DelegationManager can mark a session whose last delegation is then returned by a request in flight.
    if (now - entry.last_contact > (entry.ending ? 4 * timeout : timeout)) idle.push_back(id);
  }
  return idle;
}

std::vector<std::pair<uint64_t, uint64_t>> SessionTable::Trimmable() const {
  std::vector<std::pair<uint64_t, uint64_t>> found;
  for (const auto& [id, entry] : sessions_) {
    if (entry.ending || !entry.in_flight.empty() || entry.cached.empty()) continue;
    if (entry.cached.begin()->first < entry.acknowledged) found.emplace_back(id, entry.acknowledged);
  }
  return found;
}

void SessionTable::RecordTrimmed(uint64_t session, uint64_t acknowledged) {
  if (auto found = sessions_.find(session); found != sessions_.end())
    TrimReplies(&found->second, acknowledged);
}

std::vector<std::pair<FsId, uint64_t>> SessionTable::RepairLocks() const {
  std::vector<std::pair<FsId, uint64_t>> leases;
  for (const auto& [id, entry] : sessions_) {
    if (entry.repair_lock) leases.emplace_back(entry.repair_lock, id);
  }
  return leases;
}

SteadyTime SessionTable::LastContact(uint64_t session) const {
  auto found = sessions_.find(session);
  return found == sessions_.end() ? SteadyTime() : found->second.last_contact;
}

bool SessionTable::HasOpen(uint64_t session, OpenFile file) const {
  const auto found = sessions_.find(session);
  return found != sessions_.end() && found->second.open.contains(file);
}

// ---- Open files

Status SessionTable::RecordOpen(uint64_t session, OpenFile file, uint64_t order) {
  auto found = sessions_.find(session);
  if (found == sessions_.end() || found->second.ending) return SessionEndedError(session);
  auto& open = found->second.open;
  auto it = open.find(file);
  if (it != open.end()) {
    it->second = std::max(it->second, order);
    return {};
  }
  if (open.size() >= kMaxOpenFiles)
    return {Code::kUnavailable, fmt::format("session {} has reached its limit of {} open files; close some",
                                            session, kMaxOpenFiles)};
  open[file] = order;
  ++open_[file];
  return {};
}

Status SessionTable::RecordClose(uint64_t session, OpenFile file, uint64_t order) {
  auto found = sessions_.find(session);
  if (found == sessions_.end()) return SessionEndedError(session);
  auto it = found->second.open.find(file);
  if (it == found->second.open.end() || order < it->second) return {};
  found->second.open.erase(it);
  DecrementOpenCount(file);
  return {};
}

void SessionTable::DecrementOpenCount(OpenFile file) {
  auto it = open_.find(file);
  if (--it->second == 0) open_.erase(it);
}

void SessionTable::CountRequest(uint64_t session, FsId fs) {
  const auto it = sessions_.find(session);
  if (it == sessions_.end()) return;
  ++it->second.requests;
  it->second.fs = fs;
}

FsId SessionTable::FsOf(uint64_t session) const {
  const auto it = sessions_.find(session);
  return it != sessions_.end() ? it->second.fs : FsId();
}

std::string SessionTable::OwnerOf(uint64_t session) const {
  const auto it = sessions_.find(session);
  return it != sessions_.end() ? it->second.owner : "";
}

std::vector<SessionTable::Info> SessionTable::List(SteadyTime now) const {
  std::vector<Info> list;
  for (const auto& [id, e] : sessions_) {
    list.push_back({.session = id,
                    .owner = e.owner,
                    .acknowledged = e.acknowledged,
                    .cached_replies = e.cached.size(),
                    .bytes = e.bytes,
                    .in_flight = e.in_flight.size(),
                    .open_files = e.open.size(),
                    .idle = now - e.last_contact,
                    .machine = e.machine.value_or(""),
                    .requests = e.requests,
                    .fs = e.fs,
                    .principal = e.principal});
  }
  return list;
}

}  // namespace curvefs::metaserver
