#include "metaserver/replica/read_lease_manager.h"

#include <set>
#include <string_view>

#include "base/bytes.h"
#include "meta/keys.h"
#include "proto/meta_methods.h"
#include "proto/meta_wire.h"

namespace curvefs::metaserver {
namespace {

// Returns the LeaseTable::Part that covers records of this kind, or 0 if clients do not cache them.
uint8_t LeasedPartOf(meta::KeyKind kind) {
  if (kind == meta::KeyKind::kInode || kind == meta::KeyKind::kChunk) return LeaseTable::kAttributes;
  return kind == meta::KeyKind::kDentry ? LeaseTable::kNames : 0;
}

}  // namespace

ReadLeaseManager::ReadLeaseManager(const ProposalQueue& proposals, const FileSystemTable& file_systems,
                                   const WriteLeaseTable& write_leases, SessionTable& sessions,
                                   const Clock& clock)
    : proposals_(proposals),
      file_systems_(file_systems),
      write_leases_(write_leases),
      sessions_(sessions),
      clock_(clock),
      table_([this](uint64_t session, uint64_t number, const LeaseTable::Parts& recalled, bool all) {
        SendRecall(session, number, recalled, all);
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
}

void ReadLeaseManager::Tick() {
  if (table_.has_recalls()) table_.Tick(clock_.Steady());
}

ReadLeaseManager::LeaseGrant ReadLeaseManager::Grant(FsId fs, uint64_t session,
                                                     const std::shared_ptr<ClientLink>& link,
                                                     std::span<const std::pair<InodeId, uint8_t>> parts) {
  if (!link || !proposals_.leads() || write_leases_.IsEvaluatedByClient(fs)) return {};
  if (write_leases_.Find(fs) != nullptr && !write_leases_.IsHolder(fs, session)) return {};
  const SteadyTime now = clock_.Steady();
  const auto [until, time] = proposals_.group().GrantableLease();
  if (until <= now || !sessions_.Touch(session, 0, now)) return {};
  // The write sets of older proposals are unknown, so grant nothing until they have finished.
  if (!tracking_after_) tracking_after_ = proposals_.last_number();
  if (proposals_.HasPendingUpTo(*tracking_after_)) return {};
  LeaseGrant grant{.epoch = table_.Touch(session, link->number()), .time = time, .busy = {}};
  if (grant.epoch == 0) return {};
  links_[session] = link;
  for (const auto& [inode, part] : parts) {
    if (!table_.Grant(session, {fs, inode}, part)) grant.busy.push_back(inode);
  }
  table_.Extend(session, until);
  proposals_.group().RecordGrant(until);
  return grant;
}

void ReadLeaseManager::AcknowledgeRecall(uint64_t session, uint64_t number, Duration dentry_ttl) {
  table_.AcknowledgeRecall(session, number,
                           dentry_ttl > Duration() ? clock_.Steady() + dentry_ttl : SteadyTime());
}

void ReadLeaseManager::RemoveSession(uint64_t session) {
  links_.erase(session);
  table_.RemoveSession(session);
}

uint64_t ReadLeaseManager::RecallConflicts(uint64_t session, meta::Txn& txn) {
  if (!tracking_after_) return 0;
  const auto batch = txn.ToBatch();  // If this fails, the transaction will not be proposed.
  return batch ? table_.Recall(session, WriteSetOf(*batch).parts, clock_.Steady()) : 0;
}

// A transaction lock counts as a write of the locked key, because another copyset can commit the transaction
// and reply to the client before the write is applied here.
//
// A batch that modifies dentries may move or remove a directory. It therefore also conflicts with the dentry
// leases on the directories that it updates, except for those that contain the modified dentries.
ReadLeaseManager::WriteSet ReadLeaseManager::WriteSetOf(const kv::WriteBatch& batch) const {
  WriteSet writes;
  if (!tracking_after_) return writes;
  bool has_locks = false;
  std::set<LeaseTable::Item> files;
  kv::WriteBatch::ForEachTrusted(
      batch.encoded(), [&](kv::RecordType type, std::string_view key, std::string_view value) {
        meta::ParsedKey parsed;
        if (!meta::ParseKey(key, &parsed)) return;
        if (parsed.kind != meta::KeyKind::kLock) {
          const uint8_t part = LeasedPartOf(parsed.kind);
          if (part == 0) return;
          const LeaseTable::Item item{parsed.fs, parsed.inode};
          writes.parts[item] |= part;
          if (part == LeaseTable::kNames) writes.dentries.emplace_back(item, parsed.name);
          if (parsed.kind == meta::KeyKind::kInode && type == kv::RecordType::kSet) {
            const auto inode = meta::DecodeInode(item.inode, value);
            if (inode && !inode->is_dir()) files.insert(item);
          }
          return;
        }
        // The name of a lock is the locked key or key prefix: a kind, an inode counter and an optional
        // suffix.
        constexpr size_t kCounter = meta::kInodePrefix - meta::kKeyHeader;
        if (type != kv::RecordType::kSet || parsed.name.size() < 1 + kCounter) return;
        const uint8_t part = LeasedPartOf(static_cast<meta::KeyKind>(parsed.name[0]));
        if (part == 0) return;
        const uint64_t counter = GetBe(parsed.name.data() + 1, kCounter);
        uint8_t& parts = writes.parts[{parsed.fs, MakeInodeId(parsed.partition, counter)}];
        parts |= part;
        // A lock on all dentries of a directory means that the directory is being removed.
        if (part == LeaseTable::kNames && parsed.name.size() == 1 + kCounter) parts |= LeaseTable::kDentry;
        has_locks = true;  // The transaction may modify dentries in another partition.
      });
  for (auto& [item, parts] : writes.parts) {
    if (parts == LeaseTable::kAttributes && (has_locks || !writes.dentries.empty()) && !files.contains(item))
      parts |= LeaseTable::kDentry;
  }
  return writes;
}

void ReadLeaseManager::EndMutation(const WriteSet& writes, uint64_t session, bool committed) {
  table_.EndMutation(writes.parts);
  if (committed && table_.HasSession(session)) SendUpdate(session, writes);
}

proto::LeaseRecall ReadLeaseManager::NewMessage(uint64_t session) const {
  proto::LeaseRecall message;
  message.set_copyset_id(proposals_.group().id().value);
  message.set_session_id(session);
  message.set_lease_epoch(table_.EpochOf(session));
  return message;
}

void ReadLeaseManager::SendRecall(uint64_t session, uint64_t number, const LeaseTable::Parts& recalled,
                                  bool all) {
  auto link = links_.find(session);
  if (link == links_.end()) return;
  proto::LeaseRecall message = NewMessage(session);
  message.set_number(number);
  message.set_all(all);
  for (const auto& [item, parts] : recalled) {
    if ((parts & (LeaseTable::kAttributes | LeaseTable::kDentry)) != 0)
      message.add_inode_id(item.inode.value);
    if ((parts & LeaseTable::kNames) != 0) message.add_dir_inode_id(item.inode.value);
    if ((parts & LeaseTable::kDentry) == 0) message.add_unmoved_inode_id(item.inode.value);
  }
  link->second->Send(proto::kLeaseRecallFrame, message.SerializeAsString());
}

// The update precedes the reply to the mutation on the connection. Pending mutations of other sessions cannot
// make it stale, because they have recalled the items that they modify.
void ReadLeaseManager::SendUpdate(uint64_t session, const WriteSet& writes) {
  auto link = links_.find(session);
  if (link == links_.end() || writes.parts.empty()) return;
  const kv::View& state = proposals_.applied_state();
  proto::LeaseRecall message = NewMessage(session);
  for (const auto& [item, parts] : writes.parts) {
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
    // Do not lease a directory that the client has not read, such as the trash. Clients that all modify it
    // would recall it from each other on every mutation.
    if (inode->is_dir() && inode->length > 0 && table_.HeldParts(session, item) == 0) continue;
    const uint8_t inode_parts =
        inode->is_dir() ? LeaseTable::kAttributes | LeaseTable::kDentry : LeaseTable::kAttributes;
    if (!table_.Grant(session, item, inode_parts)) {
      message.add_inode_id(item.inode.value);
      continue;
    }
    ToWire(item.fs, *inode, message.add_inode());
    if (inode->is_dir() && inode->length == 0 && table_.Grant(session, item, LeaseTable::kNames))
      message.add_empty_dir_inode_id(item.inode.value);
  }
  for (const auto& [dir, name] : writes.dentries) {
    if ((table_.HeldParts(session, dir) & LeaseTable::kNames) == 0) continue;
    const auto dentry = meta::Reader(state, file_systems_.ContextOf(dir.fs)).GetDentry(dir.inode, name);
    proto::LeaseName* update = message.add_name();
    update->set_dir_inode_id(dir.inode.value);
    update->set_name(name);
    if (dentry) update->set_inode_id(dentry->inode.value);
  }
  link->second->Send(proto::kLeaseRecallFrame, message.SerializeAsString());
}

}  // namespace curvefs::metaserver
