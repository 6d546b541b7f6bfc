#include "server/metaserver/replica/read_lease_manager.h"

#include <set>
#include <string_view>
#include <tuple>

#include "common/base/bytes.h"
#include "meta/model/keys.h"
#include "meta/model/transaction.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/meta_wire.h"

namespace curvefs::metaserver {
namespace {

// Adds the item that a key or, for a lock, a key prefix belongs to. Returns the item if it is a single name.
std::optional<LeaseTable::Item> AddChange(std::string_view key, LeaseTable::Changes* changes) {
  const FsId fs(static_cast<uint32_t>(GetBe(key.data(), 4)));
  const InodeId owner = meta::OwnerOfKey(fs, key);
  const meta::KeyKind kind = meta::KindOfKey(key);
  if (kind == meta::KeyKind::kCatalog)
    changes->parts[{fs, kSnapshotsDirectory}] = LeaseTable::kAttributes | LeaseTable::kNames;
  if (!owner) return std::nullopt;
  if (kind == meta::KeyKind::kInode || kind == meta::KeyKind::kChunk)
    changes->parts[{fs, owner}] |= LeaseTable::kAttributes;
  if (kind != meta::KeyKind::kDentry) return std::nullopt;
  meta::ParsedKey parsed;
  if (!meta::ParseKey(key, &parsed)) {
    changes->parts[{fs, owner}] |= LeaseTable::kNames;
    return std::nullopt;
  }
  const LeaseTable::Item name{fs, owner, parsed.name_hash + 1};
  changes->parts[name] = LeaseTable::kNames;
  changes->names[name] = parsed.name;
  return name;
}

// Returns whether a directory differs only as it does after files were added, renamed or removed.
bool DiffersOnlyByEntries(meta::Inode before, const meta::Inode& after) {
  const auto fields = [](auto& inode) {
    return std::tie(inode.length, inode.mtime, inode.ctime, inode.version);
  };
  if (before.version == after.version) return false;
  fields(before) = fields(after);
  return before == after;
}

WatchTable::File WatchedStateOf(FsId fs, const meta::Inode& file) {
  return {{fs, file.id}, file.version, file.length, meta::CoveringDirectory(file)};
}

}  // namespace

ReadLeaseManager::ReadLeaseManager(const ProposalQueue& proposals, const FileSystemTable& file_systems,
                                   const RepairLockTable& repair_locks, DelegationTable& delegations,
                                   SessionTable& sessions, const Clock& clock)
    : proposals_(proposals),
      file_systems_(file_systems),
      repair_locks_(repair_locks),
      delegations_(delegations),
      sessions_(sessions),
      clock_(clock),
      table_([this](uint64_t session, uint64_t number, const LeaseTable::Recalled& recalled) {
        SendRecall(session, number, recalled);
      }) {}

void ReadLeaseManager::BecomeLeader(uint64_t first_epoch) {
  tracking_after_.reset();
  links_.clear();
  table_.Start(first_epoch);
}

void ReadLeaseManager::StepDown() {
  tracking_after_.reset();
  links_.clear();
  table_.Clear();
  watches_.Clear();
}

void ReadLeaseManager::Tick() {
  if (table_.has_recalls()) table_.Tick(clock_.Steady());
  if (watches_.has_notices()) watches_.Tick(clock_.Steady());
}

ReadLeaseManager::LeaseGrant ReadLeaseManager::Grant(FsId fs, uint64_t session,
                                                     const std::shared_ptr<ClientLink>& link,
                                                     std::span<const Wanted> wanted) {
  if (!link || !proposals_.leads() || repair_locks_.IsLocked(fs)) return {};
  const SteadyTime now = clock_.Steady();
  const auto [until, time] = proposals_.group().GrantableLease();
  if (until <= now || !sessions_.Touch(session, 0, now)) return {};
  // The write sets of older proposals are unknown, so grant nothing until they have finished.
  if (!tracking_after_) tracking_after_ = proposals_.last_number();
  if (proposals_.HasPendingUpTo(*tracking_after_)) return {};
  LeaseGrant grant{.epoch = table_.Touch(session, link->number()), .time = time, .busy = {}};
  if (grant.epoch == 0) return {};
  links_[session] = link;
  const uint64_t seed = file_systems_.ContextOf(fs).hash_seed;
  for (const Wanted& lease : wanted) {
    const LeaseTable::Item item{fs, lease.inode,
                                lease.name.empty() ? 0 : meta::NameHash(seed, lease.name) + 1};
    if (!table_.Grant(session, item, lease.parts, lease.covering)) grant.busy.push_back(lease.inode);
  }
  if (!table_.Extend(session, until)) return {};
  proposals_.group().RecordGrant(until);
  return grant;
}

void ReadLeaseManager::FenceSession(uint64_t session) {
  links_.erase(session);
  table_.FenceSession(session);
  watches_.RemoveSession(session);
}

void ReadLeaseManager::Watch(FsId fs, uint64_t session, const meta::Inode& file,
                             std::shared_ptr<ClientLink> link) {
  if (!tracking_after_) tracking_after_ = proposals_.last_number();
  auto send = [this, session, link = std::move(link)](uint64_t number, const WatchTable::File& changed) {
    proto::LeaseRecall message = NewMessage(session);
    message.set_notice(number);
    message.mutable_changed_file()->set_inode_id(changed.ref.inode.value);
    message.mutable_changed_file()->set_version(changed.version);
    message.mutable_changed_file()->set_length(changed.length);
    link->Send(proto::kLeaseRecallFrame, message.SerializeAsString());
  };
  watches_.Watch(session, WatchedStateOf(fs, file), std::move(send));
  // The holder of a delegation learns only from its grant which files are watched.
  InodeId delegated;
  if (const auto* entry = delegations_.FindCovering(fs, file, &delegated); entry && entry->session != session)
    delegations_.Recall({.inodes = {{fs, delegated}}}, session, nullptr);
}

ReadLeaseManager::WriteSet ReadLeaseManager::WriteSetOf(const kv::WriteBatch& batch, RequestMode mode) const {
  WriteSet writes;
  if (!tracking_after_) return writes;
  // The holder of a delegation has the new values already.
  writes.update_writer =
      mode.on_delegation != OnDelegation::kHolder && !mode.access_times && mode.on_behalf_of == 0;
  writes.reset_writer = mode.on_behalf_of != 0;
  kv::WriteBatch::ForEachTrusted(
      batch.encoded(), [&](kv::RecordType type, std::string_view key, std::string_view value) {
        meta::ParsedKey parsed;
        if (!meta::ParseKey(key, &parsed)) return;
        const bool set = type == kv::RecordType::kSet;
        std::optional<LeaseTable::Item> name;
        if (mode.access_times) {
          if (parsed.kind != meta::KeyKind::kInode) return;
          if (const auto inode = meta::DecodeInode(parsed.inode, value))
            writes.accessed.push_back({{parsed.fs, parsed.inode}, inode->atime});
        } else if (parsed.kind == meta::KeyKind::kDelegation) {
          const LeaseTable::Item item{parsed.delegated_fs, parsed.inode};
          if (set)
            writes.changes.parts[item] = LeaseTable::kAttributes | LeaseTable::kNames | LeaseTable::kCovered;
          if (!set) writes.adopted.push_back(item);
        } else if (parsed.kind == meta::KeyKind::kLock) {
          // A lock counts as the write that it announces, because another copyset can commit the transaction
          // and reply to the client before the write is applied here.
          if (set && meta::DecodeLock(value).value_or(meta::Lock{.writes = true}).writes)
            name = AddChange(meta::LockedKeyOf(key), &writes.changes);
        } else if (parsed.kind == meta::KeyKind::kIntent) {
          // Likewise for the directories that the transaction modifies without a lock.
          const auto intent = set ? meta::DecodeIntent(value).value_or(meta::Intent()) : meta::Intent();
          for (const InodeId dir : meta::DirectoriesOf(intent))
            writes.changes.parts[{parsed.fs, dir}] |= LeaseTable::kAttributes;
        } else {
          name = AddChange(key, &writes.changes);
          if (name) writes.dentries.push_back(*name);
          if (parsed.kind == meta::KeyKind::kInode && set) {
            if (const auto inode = meta::DecodeInode(parsed.inode, value); inode && inode->is_file())
              writes.files.push_back(WatchedStateOf(parsed.fs, *inode));
          }
        }
        if (name && writes.update_writer) writes.adopted.push_back(*name);
      });
  if (writes.update_writer && !writes.dentries.empty()) NarrowEntryChanges(batch, &writes);
  return writes;
}

// Compares the batch with the state that precedes it, to find the changes that affect fewer leases.
void ReadLeaseManager::NarrowEntryChanges(const kv::WriteBatch& batch, WriteSet* writes) const {
  const kv::View& state = proposals_.proposed_state();
  std::string old;
  kv::WriteBatch::ForEachTrusted(
      batch.encoded(), [&](kv::RecordType type, std::string_view key, std::string_view value) {
        meta::ParsedKey parsed;
        if (type != kv::RecordType::kSet || !meta::ParseKey(key, &parsed)) return;
        if (parsed.kind == meta::KeyKind::kDentry && state.Get(key, &old).code() == Code::kNotFound)
          writes->changes.parts[{parsed.fs, parsed.inode, parsed.name_hash + 1}] |= LeaseTable::kNewName;
        if (parsed.kind != meta::KeyKind::kInode) return;
        const auto after = meta::DecodeInode(parsed.inode, value);
        if (after && after->is_dir() && state.Get(key, &old).ok() &&
            DiffersOnlyByEntries(meta::DecodeInode(parsed.inode, old).value_or(meta::Inode()), *after))
          writes->changes.parts[{parsed.fs, parsed.inode}] |= LeaseTable::kOnlyEntries;
      });
}

// The leases are adopted at once, so that a later mutation recalls them even if this one is still pending.
void ReadLeaseManager::BeginMutation(const WriteSet& writes, uint64_t session) {
  table_.BeginMutation(writes.changes.parts);
  for (const LeaseTable::Item& item : writes.adopted) table_.Adopt(session, item);
}

void ReadLeaseManager::EndMutation(const WriteSet& writes, uint64_t session, bool committed) {
  table_.EndMutation(writes.changes.parts);
  if (!committed) return;
  for (const WatchTable::File& file : writes.files) watches_.NoteCommitted(session, file, clock_.Steady());
  if (writes.reset_writer) return SendRecall(session, 0, {.all = true});
  if (writes.update_writer && table_.HasSession(session)) SendUpdate(session, writes);
  for (const auto& [item, parts] : writes.changes.parts) {
    // The holder of a delegation drops its own cached copies of the inodes that it has modified.
    if (!writes.update_writer && parts == LeaseTable::kAttributes) table_.ReleaseAttributes(session, item);
  }
  SendAccessTimes(writes);
}

proto::LeaseRecall ReadLeaseManager::NewMessage(uint64_t session) const {
  proto::LeaseRecall message;
  message.set_copyset_id(proposals_.group().id().value);
  message.set_session_id(session);
  message.set_lease_epoch(table_.EpochOf(session));
  return message;
}

void ReadLeaseManager::SendRecall(uint64_t session, uint64_t number, const LeaseTable::Recalled& recalled) {
  auto link = links_.find(session);
  if (link == links_.end()) return;
  proto::LeaseRecall message = NewMessage(session);
  message.set_number(number);
  message.set_all(recalled.all);
  for (const InodeId inode : recalled.attributes) message.add_inode_id(inode.value);
  for (const InodeId dir : recalled.directories) message.add_dir_inode_id(dir.value);
  for (const auto& [dir, name] : recalled.names) {
    proto::LeaseName* changing = message.add_changing_name();
    changing->set_dir_inode_id(dir.value);
    changing->set_name(name);
  }
  link->second->Send(proto::kLeaseRecallFrame, message.SerializeAsString());
}

// Nothing waits for these messages, so mounts that read the same files do not slow each other down.
void ReadLeaseManager::SendAccessTimes(const WriteSet& writes) {
  std::map<uint64_t, proto::LeaseRecall> messages;
  for (const auto& [item, atime] : writes.accessed) {
    for (const uint64_t session : table_.HoldersOf(item)) {
      auto message = messages.find(session);
      if (message == messages.end()) message = messages.emplace(session, NewMessage(session)).first;
      auto* accessed = message->second.add_accessed();
      accessed->set_inode_id(item.inode.value);
      accessed->set_atime_ns(atime.ns);
    }
  }
  for (const auto& [session, message] : messages) {
    if (const auto link = links_.find(session); link != links_.end())
      link->second->Send(proto::kLeaseRecallFrame, message.SerializeAsString());
  }
}

// Replaces the session's lease on the attributes of a directory with one that survives changes of entries.
bool ReadLeaseManager::GrantPermissions(uint64_t session, const LeaseTable::Item& dir) {
  table_.ReleaseAttributes(session, dir);
  const meta::Reader reader(proposals_.applied_state(), file_systems_.ContextOf(dir.fs));
  const auto prepared = meta::PreparedDirectories(reader, PartitionOf(dir.inode), clock_.Wall());
  return prepared && !prepared->contains(dir.inode) && delegations_.Find({dir.fs, dir.inode}) == nullptr &&
         table_.Grant(session, dir, LeaseTable::kPermissions);
}

// The update precedes the reply to the mutation on the connection. Pending mutations of other sessions cannot
// make it stale, because they have recalled the items that they modify.
void ReadLeaseManager::SendUpdate(uint64_t session, const WriteSet& writes) {
  auto link = links_.find(session);
  if (link == links_.end() || writes.changes.parts.empty()) return;
  const kv::View& state = proposals_.applied_state();
  proto::LeaseRecall message = NewMessage(session);
  for (const auto& [item, parts] : writes.changes.parts) {
    if ((parts & LeaseTable::kAttributes) == 0) continue;
    const meta::Reader reader(state, file_systems_.ContextOf(item.fs));
    const auto inode = reader.GetInode(item.inode);
    if (!inode || inode->nlink == 0) {
      // The inode can no longer be looked up, so a lease on it is of little use.
      table_.Release(session, item);
      message.add_inode_id(item.inode.value);
      message.add_dir_inode_id(item.inode.value);
      continue;
    }
    if ((parts & LeaseTable::kOnlyEntries) != 0 && delegations_.NoteWriter({item.fs, item.inode}, session)) {
      message.add_inode_id(item.inode.value);
      if (GrantPermissions(session, item)) ToWire(item.fs, *inode, message.add_shared_directory());
      continue;
    }
    // Do not lease a directory that the client has not read. Clients that all modify it
    // would recall it from each other on every mutation.
    const bool unread = inode->is_dir() && inode->length > 0 &&
                        (table_.HeldParts(session, item) & LeaseTable::kAttributes) == 0;
    // A later proposal may have delegated the inode.
    if (unread || delegations_.FindCovering(item.fs, *inode) != nullptr ||
        !table_.Grant(session, item, LeaseTable::kAttributes, meta::CoveringDirectory(*inode))) {
      message.add_inode_id(item.inode.value);
      continue;
    }
    ToWire(item.fs, *inode, message.add_inode());
    if (inode->is_dir() && inode->length == 0 && table_.Grant(session, item, LeaseTable::kNames))
      message.add_empty_dir_inode_id(item.inode.value);
  }
  for (const LeaseTable::Item& dir : writes.dentries) {
    if (table_.HeldParts(session, dir) == 0) continue;  // A later mutation has recalled the name.
    const std::string& name = writes.changes.names.at(dir);
    const auto dentry = meta::Reader(state, file_systems_.ContextOf(dir.fs)).GetDentry(dir.inode, name);
    proto::LeaseName* update = message.add_name();
    update->set_dir_inode_id(dir.inode.value);
    update->set_name(name);
    if (dentry) update->set_inode_id(dentry->inode.value);
  }
  link->second->Send(proto::kLeaseRecallFrame, message.SerializeAsString());
}

}  // namespace curvefs::metaserver
