#include "client/meta/remote_meta.h"

#include <algorithm>
#include <utility>

#include "client/meta/request_context.h"
#include "common/base/limits.h"
#include "common/base/log.h"
#include "meta/model/extents.h"

namespace curvefs::client {

using proto::MetaCall;

namespace {

// A ReadDir reply is the last page if it is smaller than both of these and than the requested count.
constexpr size_t kFullPageBytes = 512 << 10;
constexpr uint32_t kMaxPageEntries = 10'000;
constexpr size_t kMaxInodesPerRequest = 1'000;
constexpr int kMaxCreateAttempts = 10;
// Chunk records are fetched for aligned ranges of this many bytes of a file. A file that changes often gets
// the smaller range, because its cached records are soon recalled.
constexpr uint64_t kRecordFetchBytes = 16 << 20;
constexpr uint64_t kChurningRecordFetchBytes = 16 << 10;

template <typename Response>
Result<meta::Inode> InodeOf(Result<Response> response) {
  if (!response) return Fail(std::move(response).error());
  return FromWire(response->inode());
}

template <typename Request>
Request RequestFor(InodeId inode) {
  Request request;
  request.set_inode_id(inode.value);
  return request;
}

using ReadIf = Delegations::ReadIf;
using Right = CachedInode::Right;

// Describes the extents that a reply carries in addition to attributes.
void AddExtentFacts(const google::protobuf::RepeatedPtrField<proto::FileExtents>& files,
                    LeaseCache::Facts* facts) {
  for (const proto::FileExtents& file : files) {
    const InodeId inode(file.inode_id());
    auto records = FromWire(inode, file.chunk());
    if (!records) continue;
    facts->extents.emplace_back(inode,
                                std::make_shared<LeaseCache::Extents>(0, UINT64_MAX, *std::move(records)));
  }
}

// Decodes the reply to a request for `max` entries after `cookie`. If it has attributes, which leases
// require, adds it to `facts`, unless that is null.
std::shared_ptr<const LeaseCache::Page> DescribePage(InodeId dir, uint64_t cookie, uint32_t max,
                                                     const proto::ReadDirResponse& r,
                                                     LeaseCache::Facts* facts) {
  auto page = std::make_shared<LeaseCache::Page>();
  page->after = cookie;
  page->entries.reserve(static_cast<size_t>(r.dentry_size()));
  for (int i = 0; i < r.dentry_size(); ++i) {
    const proto::Dentry& d = r.dentry(i);
    meta::DirEntry& entry = page->entries.emplace_back();
    entry.name = d.name();
    entry.dentry.inode = InodeId(d.inode_id());
    entry.dentry.type = static_cast<decltype(entry.dentry.type)>(d.type());
    entry.cookie = d.cookie();
    if (i < r.inode_size()) entry.inode = FromWire(r.inode(i));
  }
  // The server shortens a page only because of its size; see ReadDirRequest.
  size_t bytes = r.ByteSizeLong();
  for (const proto::ReadDirResponse& next : r.next()) bytes -= static_cast<size_t>(next.GetCachedSize());
  page->last = page->entries.size() < std::min(max, kMaxPageEntries) && bytes < kFullPageBytes;
  if (facts == nullptr || r.inode_size() != r.dentry_size()) return page;
  facts->pages.emplace_back(dir, page);
  AddExtentFacts(r.extents(), facts);
  return page;
}

// With `conditional`, the request includes the preconditions.
void EncodeAppend(const meta::AppendRequest& r, bool conditional, proto::AppendChunksRequest::File* file) {
  file->set_inode_id(r.inode.value);
  if (r.written) file->set_written_ns(r.written->ns);
  if (conditional && r.base_fingerprint) file->set_base_fingerprint(*r.base_fingerprint);
  if (conditional && r.length) file->set_length(*r.length);
  if (conditional && r.version) file->set_version(*r.version);
  if (r.attributes) ToWire(*r.attributes, file->mutable_attributes());
  for (const meta::ChunkRecord& record : r.records) ToWire(r.inode, record, file->add_chunk());
}

proto::ReplaceChunksRequest EncodeReplace(const std::vector<meta::ReplaceRequest>& requests) {
  proto::ReplaceChunksRequest request;
  for (const meta::ReplaceRequest& r : requests) {
    auto* file = request.add_file();
    file->set_inode_id(r.inode.value);
    for (const meta::ChunkRecord& record : r.before) ToWire(r.inode, record, file->add_before());
    for (const meta::ChunkRecord& record : r.after) ToWire(r.inode, record, file->add_after());
  }
  return request;
}

std::vector<meta::Operand> OperandsFor(const std::vector<InodeId>& files) {
  std::vector<meta::Operand> operands;
  for (const InodeId file : files) operands.push_back({file});
  return operands;
}

}  // namespace

RemoteMeta::RemoteMeta(CopysetClient& copyset, const LossWatcher& on_loss, DelegationOptions delegations)
    : copyset_(copyset),
      access_(copyset),
      open_(copyset),
      locks_(copyset, on_loss),
      delegations_(copyset, delegations, [this] { open_.ReportSoon(); }, on_loss) {
  // No other mount can delete an inode while it is delegated.
  open_.DelayReports([this](InodeId inode) { return delegations_.IsExclusive(inode); });
  copyset_.OnNewLeader([this] {
    // kFenced needs no retry: a new session will be opened, and this callback will run again.
    auto should_retry = [](const Status& s) {
      return !s.ok() && s.code() != Code::kFenced && s.code() != Code::kTooBig;
    };
    const Status opened = open_.Replay();  // Logs its own failures.
    const Status locked = locks_.Replay();
    if (!locked.ok() && locked.code() != Code::kFenced) {
      LogWarning("failed to replay file locks to the new leader",
                 {{"copyset", copyset_.copyset()}, {"error", locked}});
    }
    return !should_retry(opened) && !should_retry(locked);
  });
}

Result<meta::Inode> RemoteMeta::WithAccessTime(Result<meta::Inode> inode) {
  if (inode) access_.Apply(&*inode);
  return inode;
}

RemoteMeta::~RemoteMeta() {
  copyset_.OnNewLeader(nullptr);
  open_.Stop();
}

void RemoteMeta::AddCounters(CounterSums& sums) {
  copyset_.AddCounters(sums);
  leases().AddCounters(sums);
  delegations_.AddCounters(sums);
  sums["meta_open_inodes"] += open_.size();
}

Status RemoteMeta::Finish() {
  const Status flushed = delegations_.Flush();
  access_.Finish();
  return flushed;
}

bool RemoteMeta::HoldsNothing() {
  if (open_.size() > 0 || !delegations_.IsEmpty()) return false;
  const MutexLock lock(copyset_.inodes().mu);
  return leases().Remaining() == Duration() && copyset_.inodes().List(&CachedInode::NeedsSession).empty();
}

std::optional<Result<meta::Inode>> RemoteMeta::FindInode(InodeId id, Right needed) {
  RelockableMutexLock lock(copyset_.inodes().mu);
  const CachedInode& entry = copyset_.inodes().Get(id);
  std::optional<meta::Inode> inode;
  if (entry.right() != Right::kDelegation) {
    if (needed == Right::kLease) inode = leases().InodeLocked(entry);
  } else if (delegations_.IsCurrent(*entry.delegated())) {
    inode = entry.delegated()->inode;
  } else {  // The read may have to wait for a renewal of the session, or for the return.
    lock.Unlock();
    auto read =
        ReadLocally(id, ReadIf::kCovered, [&](const meta::Reader& reader) { return reader.GetInode(id); });
    return read ? std::optional(WithAccessTime(*std::move(read))) : std::nullopt;
  }
  if (!inode) return std::nullopt;
  entry.ApplyAccessTime(&*inode);
  return *std::move(inode);
}

Duration RemoteMeta::AttrTtl(const meta::Inode& inode) {
  const auto delegated = delegations_.AttrTtl(inode.id);
  return delegated ? *delegated : leases().RemainingTtl(inode);
}

Duration RemoteMeta::NameTtl(InodeId dir, std::string_view name, InodeId inode) {
  const auto delegated = delegations_.NameTtl(dir, name, inode);
  return delegated ? *delegated : leases().RemainingNameTtl(dir, name, inode);
}

Status RemoteMeta::NoteAccess(InodeId inode, Timestamp time) {
  if (delegations_.Covers(inode)) {
    const meta::SetAttrOp touch{.inode = inode, .atime = time, .touch_atime = true};
    if (const auto touched = MutateLocally(touch, /*background=*/true); touched && *touched) return {};
  }
  access_.Note(inode, time);
  return {};
}

// Fetches the next entries of a directory whose files are being accessed one by one. Returns whether it did.
bool RemoteMeta::Prefetch(InodeId dir) {
  if (!dir || !leases().active()) return false;
  const std::optional<uint64_t> cookie = prefetch_.BeginPage(dir, Clock::System().Steady());
  if (!cookie) return false;
  const auto page = FetchPage(dir, *cookie, DirectoryPrefetch::kPageEntries, /*with_inodes=*/true);
  if (page) prefetch_.NoteFetched((*page)->entries.size());
  const bool more = page && !(*page)->last && !(*page)->entries.empty();
  prefetch_.EndPage(dir, more ? std::optional((*page)->entries.back().cookie) : std::nullopt,
                    Clock::System().Steady());
  return page.has_value();
}

std::optional<Result<meta::Inode>> RemoteMeta::LookupCached(InodeId parent, std::string_view name,
                                                            InodeId* remote) {
  std::optional<LeaseCache::Found> found;
  if (const auto dentry = ReadLocally(parent, ReadIf::kCovered, [&](const meta::Reader& reader) {
        return reader.GetDentry(parent, name);
      })) {
    if (!*dentry) return Fail(dentry->error());
    found = {.inode = (*dentry)->inode, .remote = true};
  } else {
    found = leases().Lookup(parent, name);
  }
  if (!found) return std::nullopt;
  if (!found->inode) return Fail(Code::kNotFound);
  if (auto inode = FindInode(found->inode, found->remote ? Right::kDelegation : Right::kLease)) return inode;
  if (!found->remote) return std::nullopt;
  *remote = found->inode;
  return meta::Inode();
}

Result<meta::Inode> RemoteMeta::LookupLocal(InodeId parent, std::string_view name, InodeId* remote) {
  if (name.size() > kMaxName) return Fail(Code::kNameTooLong);
  prefetch_.NoteAccess();
  auto cached = LookupCached(parent, name, remote);
  const bool name_is_cached = cached || leases().Lookup(parent, name);
  if (!name_is_cached && Prefetch(parent)) cached = LookupCached(parent, name, remote);
  if (cached) return *std::move(cached);
  auto describe = [&](const proto::LookupResponse& r, LeaseCache::Facts* facts) {
    const InodeId remote_id(r.remote_inode_id());
    const InodeId inode = remote_id ? remote_id : InodeId(r.inode().inode_id());
    facts->names.push_back({parent, std::string(name), inode, static_cast<bool>(remote_id)});
    if (r.has_inode()) facts->inodes.push_back(FromWire(r.inode()));
    AddExtentFacts(r.extents(), facts);
  };
  const SteadyTime now = Clock::System().Steady();
  proto::LookupRequest request;
  request.set_with_extents(prefetch_.WantsExtents(now));
  request.set_parent_inode_id(parent.value);
  request.set_name(std::string(name));
  ASSIGN_OR_RETURN(const auto response, copyset_.ReadAndCache<proto::LookupResponse>(
                                            MetaCall::kLookup, std::move(request), describe));
  *remote = InodeId(response.remote_inode_id());
  if (!name_is_cached && S_ISREG(response.inode().mode())) prefetch_.NoteMiss(parent, now);
  return WithAccessTime(FromWire(response.inode()));
}

Status RemoteMeta::FetchInodes(std::span<meta::DirEntry* const> entries) {
  for (; entries.size() > kMaxInodesPerRequest; entries = entries.subspan(kMaxInodesPerRequest))
    RETURN_IF_ERROR(FetchInodes(entries.first(kMaxInodesPerRequest)));
  proto::GetInodesRequest request;
  std::vector<meta::DirEntry*> missing;
  for (meta::DirEntry* entry : entries) {
    if (auto cached = FindInode(entry->dentry.inode)) {
      ASSIGN_OR_RETURN(entry->inode, *std::move(cached));
    } else {
      request.add_inode_id(entry->dentry.inode.value);
      missing.push_back(entry);
    }
  }
  if (missing.empty()) return {};
  auto describe = [](const proto::GetInodesResponse& r, LeaseCache::Facts* facts) {
    for (const proto::Inode& inode : r.inode()) {
      if (inode.inode_id() != 0) facts->inodes.push_back(FromWire(inode));
    }
  };
  ASSIGN_OR_RETURN(const auto response,
                   copyset_.ReadAndCache<proto::GetInodesResponse>(MetaCall::kGetInodes, request, describe));
  if (response.inode_size() != request.inode_id_size())
    return {Code::kIo, "malformed GetInodes reply from the metaserver: wrong number of inodes"};
  for (int i = 0; meta::DirEntry* entry : missing) {
    entry->inode = FromWire(response.inode(i++));
    access_.Apply(&entry->inode);
  }
  return {};
}

// If the old leader creates the inode and the replay to the new one finishes before the reply arrives, the
// new leader may purge the inode. Nothing refers to it yet, so another one can take its place.
Result<meta::Inode> RemoteMeta::CreateUnnamed(proto::CreateInodeRequest request) {
  for (int attempt = 1;; ++attempt) {
    const OpenInodes::Creating creating = open_.BeginCreate();
    request.set_open_order(creating.order);
    ASSIGN_OR_RETURN(const meta::Inode created,
                     InodeOf(copyset_.Mutate<proto::CreateInodeResponse>(MetaCall::kCreateInode, request)));
    const Status opened = open_.Created(creating, created.id);
    if (opened.ok()) return created;
    if (opened.code() != Code::kStale || attempt == kMaxCreateAttempts) return Fail(opened);
  }
}

Result<meta::Inode> RemoteMeta::Reserve(PartitionId partition, uint32_t mode) {
  proto::CreateInodeRequest request;
  request.mutable_header()->set_partition_id(partition.value);
  request.set_mode(mode & S_IFMT);
  request.set_reserve(true);
  return CreateUnnamed(std::move(request));
}

Result<meta::Inode> RemoteMeta::Execute(const meta::GetInodeOp& op) {
  const InodeId inode = op.inode;
  if (auto cached = FindInode(inode)) return *std::move(cached);
  auto describe = [](const proto::GetInodeResponse& r, LeaseCache::Facts* facts) {
    facts->inodes.push_back(FromWire(r.inode()));
  };
  return WithAccessTime(InodeOf(copyset_.ReadAndCache<proto::GetInodeResponse>(
      MetaCall::kGetInode, RequestFor<proto::GetInodeRequest>(inode), describe)));
}

// Fetches up to `max` entries after `cookie` with one request. The page is cached only if it has attributes.
// During a walk, the request also fetches the next directories into the cache.
Result<std::shared_ptr<const LeaseCache::Page>> RemoteMeta::FetchPage(InodeId dir, uint64_t cookie,
                                                                      uint32_t max, bool with_inodes) {
  proto::ReadDirRequest request;
  request.set_dir_inode_id(dir.value);
  request.set_cookie(cookie);
  request.set_count(max);
  request.set_with_inodes(with_inodes);
  const SteadyTime now = Clock::System().Steady();
  request.set_with_extents(with_inodes && prefetch_.WantsExtents(now));
  if (with_inodes && cookie <= meta::kMaxReservedCookie && leases().active() && prefetch_.HasCredit()) {
    for (const InodeId next : walk_.Predict(dir, now)) {
      if (request.with_extents() || !leases().PageAfter(next, meta::kMaxReservedCookie))
        request.add_next_inode_id(next.value);
    }
  }
  std::shared_ptr<const LeaseCache::Page> page;
  auto describe = [&](const proto::ReadDirResponse& r, LeaseCache::Facts* facts) {
    page = DescribePage(dir, cookie, max, r, with_inodes ? facts : nullptr);
    const int served = std::min(r.next_size(), request.next_inode_id_size());
    for (int i = 0; i < served; ++i) {
      if (r.next(i).header().status() != proto::OK) continue;
      const InodeId next(request.next_inode_id(i));
      prefetch_.NoteFetched(DescribePage(next, 0, kMaxPageEntries, r.next(i), facts)->entries.size());
    }
    std::vector<InodeId> candidates;
    for (const auto& [parent, fetched] : facts->pages) {
      for (const meta::DirEntry& entry : fetched->entries) {
        if (entry.dentry.type == S_IFDIR >> 12) candidates.push_back(entry.dentry.inode);
      }
    }
    for (int i = served; i < request.next_inode_id_size(); ++i)
      candidates.emplace_back(request.next_inode_id(i));
    walk_.AddCandidates(candidates, now);
  };
  ASSIGN_OR_RETURN(const auto response,
                   copyset_.ReadAndCache<proto::ReadDirResponse>(MetaCall::kReadDir, request, describe));
  if (with_inodes && response.inode_size() != response.dentry_size())
    return Fail(Code::kIo, "malformed ReadDir reply from the metaserver: attributes are missing");
  return page;
}

Result<std::vector<meta::DirEntry>> RemoteMeta::List(InodeId dir, uint64_t cookie, uint32_t max,
                                                     bool with_inodes) {
  auto delegated = ReadLocally(dir, ReadIf::kCovered, [&](const meta::Reader& reader) {
    auto page = meta::ReadDirOp{dir, cookie, max}.Evaluate(reader);
    for (size_t i = 0; page && with_inodes && i < page->size(); ++i) {
      (*page)[i].inode = reader.GetInode((*page)[i].dentry.inode).value_or(meta::Inode());
      copyset_.inodes().Get((*page)[i].inode.id).ApplyAccessTime(&(*page)[i].inode);
    }
    return page;
  });
  if (delegated) return *std::move(delegated);

  const bool use_leases = copyset_.wants_leases();
  std::vector<meta::DirEntry> listed;
  bool from_cache = false;
  while (listed.size() < max) {
    auto page = leases().PageAfter(dir, cookie);
    if (page) {
      from_cache = true;
    } else {
      const auto left = max - static_cast<uint32_t>(listed.size());
      const uint32_t ahead = list_ahead_.Count(dir, cookie, with_inodes);
      const uint32_t count = leases().active() ? std::max(left, ahead) : left;
      ASSIGN_OR_RETURN(page, FetchPage(dir, cookie, count, with_inodes || (use_leases && ahead > 0)));
      if (!page->entries.empty()) list_ahead_.Fetched(dir, cookie, page->entries.back().cookie, count);
    }
    auto from = std::ranges::upper_bound(page->entries, cookie, {}, &meta::DirEntry::cookie);
    const auto n =
        std::min<ptrdiff_t>(page->entries.end() - from, static_cast<ptrdiff_t>(max - listed.size()));
    listed.insert(listed.end(), from, from + n);
    if (!listed.empty()) cookie = listed.back().cookie;
    if (page->last && from + n == page->entries.end()) break;
  }
  prefetch_.NoteAccess(listed.size());
  if (!with_inodes) return listed;
  // The attributes in a cached page may be outdated. The caller fetches those that are missing.
  std::vector<meta::DirEntry*> outdated;
  for (meta::DirEntry& entry : listed) {
    if (!from_cache) access_.Apply(&entry.inode);
    if (from_cache && entry.inode.id) outdated.push_back(&entry);
  }
  RETURN_IF_ERROR(FetchInodes(outdated));
  return listed;
}

Result<meta::Inode> RemoteMeta::Execute(const meta::SetAttrOp& op) {
  return WithAccessTime(Call(op, [&] {
    if (op.atime) access_.Forget(op.inode);
  }));
}

// Returns true only if the cached inode proves it.
bool RemoteMeta::HasNoXattrs(InodeId inode) {
  constexpr uint32_t kAny = meta::kHasXattrs | meta::kHasDefaultAcl | meta::kHasAccessAcl;
  const auto cached = FindInode(inode);
  return cached && *cached && ((*cached)->flags & kAny) == 0;
}

Result<std::string> RemoteMeta::Execute(const meta::GetXattrOp& op) {
  if (HasNoXattrs(op.inode)) return Fail(Code::kNoAttribute);
  if (auto delegated = ReadLocally(op.inode, ReadIf::kModified,
                                   [&](const meta::Reader& reader) { return op.Evaluate(reader); }))
    return *std::move(delegated);
  return Call(op, [] {});
}

Result<std::string> RemoteMeta::Execute(const meta::ListXattrsOp& op) {
  if (HasNoXattrs(op.inode)) return std::string();
  if (auto delegated = ReadLocally(op.inode, ReadIf::kModified,
                                   [&](const meta::Reader& reader) { return op.Evaluate(reader); }))
    return *std::move(delegated);
  return Call(op, [] {});
}

Result<std::vector<meta::ChunkRecord>> RemoteMeta::GetChunkRecords(InodeId inode, uint64_t offset,
                                                                   uint64_t len) {
  if (auto delegated = ReadLocally(inode, ReadIf::kModified, [&](const meta::Reader& reader) {
        return meta::RecordsInRange(reader, inode, offset, len);
      }))
    return *std::move(delegated);
  // Version 0 means that the file has never been written.
  const Result<meta::Inode> attributes = FindInode(inode).value_or(Fail(Code::kNotFound));
  if (attributes && attributes->version == 0) return std::vector<meta::ChunkRecord>();
  const SteadyTime now = Clock::System().Steady();
  prefetch_.NoteDataRead(now);
  const uint64_t end = len > kMaxFileSize ? kMaxFileSize : offset + len;
  const auto within = [&](const std::vector<meta::ChunkRecord>& all) {
    std::vector<meta::ChunkRecord> records;
    std::ranges::copy_if(all, std::back_inserter(records),
                         [&](const auto& r) { return r.offset < end && r.end() > offset; });
    return records;
  };
  if (const auto cached = leases().FindExtents(inode, offset, end)) return within(cached->records);
  if (const InodeId dir = attributes && offset == 0 ? meta::CoveringDirectory(*attributes) : InodeId()) {
    if (const auto cached = Prefetch(dir) ? leases().FindExtents(inode, offset, end) : nullptr)
      return within(cached->records);
    prefetch_.NoteMiss(dir, now);
  }
  // Fetch the surrounding range too, because later reads are likely to be nearby.
  const uint64_t unit = !leases().active()             ? 1
                        : leases().ExtentsChurn(inode) ? kChurningRecordFetchBytes
                                                       : kRecordFetchBytes;
  const uint64_t from = offset / unit * unit, to = (end + unit - 1) / unit * unit;
  if (from == offset && to == end) return FetchInParts(inode, offset, end);
  const auto near = FetchRecords(inode, from, to);
  if (near) return within(*near);
  return near.error().code() == Code::kTooBig ? FetchInParts(inode, offset, end) : near;
}

Result<std::vector<meta::ChunkRecord>> RemoteMeta::FetchInParts(InodeId inode, uint64_t begin, uint64_t end) {
  for (;;) {
    auto all = FetchRecords(inode, begin, end);
    if (all || all.error().code() != Code::kTooBig || end - begin < 2) return all;
    const uint64_t middle = begin + (end - begin) / 2;
    ASSIGN_OR_RETURN(auto left, FetchInParts(inode, begin, middle));
    ASSIGN_OR_RETURN(auto right, FetchInParts(inode, middle, end));
    if (auto joined = meta::Join(std::move(left), std::move(right), middle)) return *std::move(joined);
    if (CallerWasKilled()) return Fail(Code::kInterrupted);
  }
}

// Fetches the records with one request, and caches them if the leader grants a lease.
Result<std::vector<meta::ChunkRecord>> RemoteMeta::FetchRecords(InodeId inode, uint64_t begin, uint64_t end) {
  auto request = RequestFor<proto::ListChunksRequest>(inode);
  request.set_offset(begin);
  request.set_len(end - begin);
  Result<std::vector<meta::ChunkRecord>> result;
  auto describe = [&](const proto::ListChunksResponse& r, LeaseCache::Facts* facts) {
    result = FromWire(inode, r.chunk());
    if (!result || r.header().lease_epoch() == 0) return;
    facts->extents.emplace_back(inode, std::make_shared<LeaseCache::Extents>(begin, end, *result));
    if (r.has_inode()) facts->inodes.push_back(FromWire(r.inode()));
  };
  const auto response =
      copyset_.ReadAndCache<proto::ListChunksResponse>(MetaCall::kListChunks, request, describe);
  if (!response) return Fail(response.error());
  if (!result) return Fail(Code::kIo, result.error().message());
  return result;
}

Status RemoteMeta::CheckLockSession(uint64_t session) {
  if (session == 0 || session == copyset_.session()) return {};
  return {Code::kFenced,
          "the file lock was lost when the metaserver session expired; acquire the lock again"};
}

Result<std::vector<Result<meta::AppendReply>>> RemoteMeta::AppendChunks(
    const std::vector<meta::AppendRequest>& requests) {
  std::vector<InodeId> files;
  for (const meta::AppendRequest& r : requests) files.push_back(r.inode);
  ASSIGN_OR_RETURN(const uint64_t session, locks_.SessionFor(files));
  for (const meta::AppendRequest& r : requests) {
    if (r.attributes && r.attributes->atime) access_.Forget(r.inode);
  }

  Result<std::vector<Result<meta::AppendReply>>> evaluated;
  const auto evaluate = [&](meta::Txn& txn) {
    const Status locked = CheckLockSession(session);
    evaluated = locked.ok() ? meta::AppendChunks(txn, requests) : Fail(locked);
    return StatusOnly(evaluated);
  };
  // The preconditions have been checked, and no other mount can invalidate them.
  const auto encode = [&] {
    proto::AppendChunksRequest request;
    for (size_t i = 0; i < requests.size(); ++i) {
      if ((*evaluated)[i]) EncodeAppend(requests[i], /*conditional=*/false, request.add_file());
    }
    return request.SerializeAsString();
  };
  ASSIGN_OR_RETURN(const bool local,
                   delegations_.TryMutate({DelegableMutation::Kind::kAppend, MetaCall::kAppendChunks,
                                           OperandsFor(files), evaluate, encode}));
  if (local) return evaluated;

  const LeaseCache::MutationGuard bypass_cache(leases(), std::move(files));
  proto::AppendChunksRequest request;
  for (const meta::AppendRequest& r : requests) EncodeAppend(r, /*conditional=*/true, request.add_file());
  request.set_acknowledged(std::ranges::all_of(requests, &meta::AppendRequest::acknowledged));
  request.set_skip_notices(true);
  ASSIGN_OR_RETURN(const proto::AppendChunksResponse response,
                   copyset_.Mutate<proto::AppendChunksResponse>(MetaCall::kAppendChunks, std::move(request),
                                                                Duration(), nullptr, session));
  if (response.has_notices()) open_.NoteNotices();
  if (static_cast<size_t>(response.file_size()) != requests.size())
    return Fail(Code::kIo, "malformed AppendChunks reply from the metaserver: wrong number of files");
  std::vector<Result<meta::AppendReply>> replies;
  for (const auto& file : response.file()) {
    if (file.status() != proto::OK) {
      replies.emplace_back(Fail(FromWire(file.status())));
      continue;
    }
    meta::AppendReply reply{.inode = FromWire(file.inode()), .chunks = {}};
    for (const auto& chunk : file.chunk()) {
      reply.chunks.push_back({.chunk_index = chunk.chunk_index(),
                              .records = chunk.records(),
                              .live_bytes = chunk.live_bytes(),
                              .inline_bytes = chunk.inline_bytes(),
                              .overwritten = chunk.overwritten()});
    }
    replies.emplace_back(std::move(reply));
  }
  return replies;
}

Result<std::vector<Status>> RemoteMeta::ReplaceChunks(const std::vector<meta::ReplaceRequest>& requests) {
  std::vector<InodeId> files;
  for (const meta::ReplaceRequest& r : requests) files.push_back(r.inode);
  proto::ReplaceChunksRequest request = EncodeReplace(requests);

  Result<std::vector<Status>> evaluated;
  const auto evaluate = [&](meta::Txn& txn) {
    return (evaluated = meta::ReplaceChunks(txn, requests)) ? Status() : evaluated.error();
  };
  // The caller deletes the objects of a replacement that has failed here, so the leader must not apply it.
  const auto encode = [&] {
    proto::ReplaceChunksRequest applied;
    for (int i = 0; i < request.file_size(); ++i) {
      if ((*evaluated)[static_cast<size_t>(i)].ok()) *applied.add_file() = request.file(i);
    }
    return applied.SerializeAsString();
  };
  const Result<bool> local = delegations_.TryMutate(
      {DelegableMutation::Kind::kBackground, MetaCall::kReplaceChunks, OperandsFor(files), evaluate, encode});
  if (!local && local.error().code() == Code::kBusy)
    return std::vector<Status>(requests.size(), local.error());
  if (!local) return Fail(local.error());
  if (*local) return evaluated;

  const LeaseCache::MutationGuard bypass_cache(leases(), std::move(files));
  ASSIGN_OR_RETURN(
      const proto::ReplaceChunksResponse response,
      copyset_.Mutate<proto::ReplaceChunksResponse>(MetaCall::kReplaceChunks, std::move(request)));
  if (static_cast<size_t>(response.status_size()) != requests.size())
    return Fail(Code::kIo, "malformed ReplaceChunks reply from the metaserver: wrong number of files");
  std::vector<Status> statuses;
  for (int status : response.status())
    statuses.emplace_back(FromWire(static_cast<proto::MetaStatusCode>(status)));
  return statuses;
}

Result<std::vector<meta::SharedObject>> RemoteMeta::ListUnderusedPacks(PartitionId partition,
                                                                       std::string* cursor) {
  proto::ListUnderusedPacksRequest request;
  request.mutable_header()->set_partition_id(partition.value);
  request.set_after(*cursor);
  ASSIGN_OR_RETURN(auto response, copyset_.CallInSession<proto::ListUnderusedPacksResponse>(
                                      MetaCall::kListUnderusedPacks, request));
  *cursor = std::move(*response.mutable_last());
  std::vector<meta::SharedObject> objects;
  for (const proto::UnderusedPack& in : response.object()) {
    meta::SharedObject object{.object_id = ObjectId(in.chunk_id()), .size = in.size(), .users = {}};
    for (int i = 0; i < std::min(in.inode_id_size(), in.chunk_index_size()); ++i)
      object.users.push_back({InodeId(in.inode_id(i)), in.chunk_index(i)});
    objects.push_back(std::move(object));
  }
  return objects;
}

// Waits until the leader knows an inode that this mount has created.
Status RemoteMeta::CommitCreation(InodeId inode) {
  return delegations_.IsUncommitted(inode) ? delegations_.Flush() : Status();
}

// The holder of a delegation is the only writer, so it needs no append lock. If it has to return the
// delegation before it commits, the commit is conditional on the file's length.
Status RemoteMeta::SetLock(InodeId inode, const meta::FileLock& lock) {
  const auto is_append = [](const meta::FileLock& held) { return held.kind == meta::LockKind::kAppend; };
  if (is_append(lock) && lock.type == meta::LockType::kUnlock && !locks_.Holds(inode, is_append)) return {};
  if (is_append(lock) && lock.type != meta::LockType::kUnlock) {
    const meta::Operand file{inode};
    bool regular_file = false;
    const auto probe = [&](meta::Txn& txn) {
      regular_file = txn.GetInode(inode).value_or(meta::Inode()).is_file();
      return Status();
    };
    ASSIGN_OR_RETURN(const bool local, delegations_.TryMutate({.kind = DelegableMutation::Kind::kProbe,
                                                               .operands = {&file, 1},
                                                               .evaluate = probe}));
    if (local && regular_file) return {};
  }
  if (lock.type != meta::LockType::kUnlock) RETURN_IF_ERROR(CommitCreation(inode));
  return locks_.Set(inode, lock);
}

Result<std::optional<meta::FileLock>> RemoteMeta::LockConflict(InodeId inode, const meta::FileLock& wanted) {
  RETURN_IF_ERROR(CommitCreation(inode));
  return locks_.Conflict(inode, wanted);
}

Result<meta::Inode> RemoteMeta::OpenInode(InodeId inode) {
  if (auto delegated = FindInode(inode, Right::kDelegation)) {
    if (*delegated) open_.OpenDelegated(inode);
    return *std::move(delegated);
  }
  ASSIGN_OR_RETURN(std::optional<meta::Inode> opened, open_.Open(inode));
  if (opened) return WithAccessTime(*std::move(opened));
  Result<meta::Inode> found = Execute(meta::GetInodeOp{inode});
  if (!found) open_.Close(inode);
  return found;
}

Result<meta::Inode> RemoteMeta::CreateOpen(const meta::CreateOp& in) {
  if (in.name.empty()) {
    RETURN_IF_ERROR(delegations_.Flush());
  } else if (auto delegated = MutateLocally(in)) {
    if (*delegated) open_.OpenDelegated((*delegated)->id);
    return *std::move(delegated);
  }
  const LeaseCache::MutationGuard bypass_cache(leases(), {in.parent});
  if (in.name.empty()) {
    proto::CreateInodeRequest request;
    proto::EncodeNewInode(in, &request);
    return CreateUnnamed(std::move(request));
  }
  const OpenInodes::Creating creating = open_.BeginCreate();
  proto::CreateRequest request;
  proto::OpRpc<meta::CreateOp>::EncodeRequest(in, &request);
  request.set_open_order(creating.order);
  auto created = InodeOf(copyset_.Mutate<proto::CreateResponse>(MetaCall::kCreate, std::move(request)));
  if (created) RETURN_IF_ERROR(open_.Created(creating, created->id));
  return created;
}

Result<int64_t> RemoteMeta::HeadroomBytes(InodeId file) {
  if (const auto delegated = delegations_.HeadroomBytes(file)) return *delegated;
  if (!copyset_.has_quotas()) return kUnlimitedHeadroom;
  RETURN_IF_ERROR(CommitCreation(file));
  ASSIGN_OR_RETURN(const auto response,
                   copyset_.Read<proto::GetDirUsageResponse>(MetaCall::kGetDirUsage,
                                                             RequestFor<proto::GetDirUsageRequest>(file)));
  return response.headroom_bytes();
}

void RemoteMeta::ReportOpenOrphan(InodeId file) {
  if (!copyset_.has_quotas()) return;
  // After a failure, the regular report follows.
  if (!open_.IsOpen(file) || delegations_.Flush().ok()) open_.ReportNow(file);
}

}  // namespace curvefs::client
