// What the MDS can be asked, as pure functions: they look at the state through a draft, change it there, and
// fill the response. The header of the response is the caller's business; the Status is what it says. A draft
// whose function failed is thrown away.
//
// Files: operations_fs.cc, operations_token.cc, operations_access.cc, operations_keys.cc,
// operations_topology.cc, operations_register.cc, operations_upkeep.cc, operations_partition.cc (with the
// choice of places).
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "base/status.h"
#include "mds/state/master_key.h"
#include "mds/state/state.h"
#include "proto/heartbeat.pb.h"

namespace curvefs::mds {

inline constexpr size_t kMaxFsName = 255;
inline constexpr size_t kMaxText = 4096;  // bytes of a host, a directory, an address
inline constexpr uint32_t kKnowsCodes = 1, kKnowsWaitingCaches = 2;  // MountFsRequest.data_level
inline constexpr uint32_t kFirstPartitions = 3;                      // of a new file system (SPEC M5)
inline constexpr uint32_t kMostPartitionsAtOnce = 16;                // in one draft
inline constexpr uint32_t kMaxObjectIdsPerRequest = 65'536;
inline constexpr size_t kMostPartitionsOfCopyset = 64;  // then another copyset is made
inline constexpr size_t kReplicas = 3;                  // in as many zones
inline constexpr uint32_t kEndOfPartitionIds = 1u << 24;

// What an operation may know that is not in the state, and does not outlive this MDS's office.
struct OpContext {
  // Chunk ids: from here to what the counter says are ours to give out. What is left of them at the end of an
  // office is lost.
  uint64_t next_chunk = 0;
  uint64_t chunk_batch = 1 << 20;  // taken from the counter at a time
  std::function<uint64_t()> random = [] { return uint64_t{0}; };
  uint32_t session_time_ms = 0;
  std::optional<MasterKey> master_key;
  std::function<int64_t()> now_s = [] { return int64_t{0}; };  // seconds since 1970
  // Metaservers that no new replica should go to; those of them that are not heard of.
  std::set<uint32_t> unreachable, silent;
  // Generations of replicas (kReplicaGenerations) that are ours to give out: the first, and the one after the
  // last.
  uint64_t next_generation = 0, end_generation = 0;
  // Not OK until enough metaservers have reported in this term (HeartbeatHandler::CheckReports). Until then
  // the state may be a restored backup that lacks ids and revocations.
  Status reports;
  // What mounts have had written to the store lately, by file system and token: a leaky bucket each.
  struct Written {
    int64_t bytes = 0, at_s = 0;
  };
  std::map<std::pair<uint32_t, uint32_t>, Written> written;
};

// ---- File systems
Status CreateFs(StateTxn& draft, OpContext& v, const proto::CreateFsRequest& request,
                proto::CreateFsResponse* response);
// NEW → INITED: its copysets are made and its root is written. kInvalid: it is not NEW.
Status FsIsReady(StateTxn& draft, uint32_t fs);
// Their copysets know of them; a new file system of which that is so of all is ready.
Status PartitionsAreKnown(StateTxn& draft, uint32_t fs, const std::vector<uint32_t>& partitions);
Status MountFs(StateTxn& draft, OpContext& v, const proto::MountFsRequest& request,
               proto::MountFsResponse* response);
// As FindFs; kNotFound.
Result<const proto::FsInfo*> Named(const State& state, const std::string& name);
// kBusy, with the remedy, if the creation of `fs` was interrupted or is still in progress.
Status CheckComplete(const proto::FsInfo& fs);
// ---- Keys to S3 (operations_keys.cc)
Status SetS3Keys(StateTxn& draft, OpContext& v, const proto::SetS3KeysRequest& request,
                 proto::SetS3KeysResponse*);
// Those for a mount that is let in, as far as `response` says that it may write; or why there are none.
void HandOutS3Keys(const OpContext& v, const proto::FsInfo& fs, proto::MountFsResponse* response);
// ---- Tokens (operations_token.cc)
Status CreateFsToken(StateTxn& draft, const proto::CreateFsTokenRequest& request,
                     proto::CreateFsTokenResponse* response);
Status ListFsTokens(const State& state, const proto::ListFsTokensRequest& request,
                    proto::ListFsTokensResponse* response);
Status RevokeFsToken(StateTxn& draft, const proto::RevokeFsTokenRequest& request);
// Which token of `fs` this text is; none: it needs none. kNotPermitted.
Result<const proto::FsToken*> CheckToken(const State& state, const proto::FsInfo& fs,
                                         const std::string& token, int64_t now_s);
// Returns kNotPermitted unless `token` may act for the mount. `now_s` is in seconds since 1970.
Status CheckMountToken(const State& state, const proto::FsInfo& fs, const proto::Mountpoint& mount,
                       const std::string& token, int64_t now_s);
// kNotSupported: it has a token with which it must keep to one partition.
Status CheckNoConfinedTokens(const State& state, uint32_t fs);
// Replaces the record of a token by a tombstone, and ends its mounts.
void RevokeToken(StateTxn& draft, proto::FsToken token);

// ---- Access rules for metaservers (operations_access.cc)
// Appends the rules of all file systems, or of one, that require a token.
void FillAccess(const State& state, proto::AccessRules* rules);
void FillAccess(const State& state, uint32_t fs, proto::AccessRules* rules);
// Identifies a set of rules. Never empty.
std::string AccessDigest(const proto::AccessRules& rules);
// Restores one token requirement, token or revocation that is in `reported` but not in the state. Returns
// false if there is none. Rules of unknown file systems are ignored.
bool RestoreAccessRule(StateTxn& draft, const proto::AccessRules& reported);

Status UmountFs(StateTxn& draft, OpContext& v, const proto::UmountFsRequest& request);
Status GetFsInfo(const State& state, const proto::GetFsInfoRequest& request,
                 proto::GetFsInfoResponse* response);
Status ListFsInfo(const State& state, proto::ListFsInfoResponse* response);
Status UpdateFsInfo(StateTxn& draft, const proto::UpdateFsInfoRequest& request,
                    proto::UpdateFsInfoResponse* response);
// → DELETING.
Status DeleteFsInfo(StateTxn& draft, const proto::DeleteFsInfoRequest& request);
// kNotFound: it has ended before.
Status EndMount(StateTxn& draft, uint32_t fs, uint64_t session);
// kFenced: the session has ended. kBusy: somebody has it mounted who does not know of such caches.
// And as CheckRate, but not for those that are done.
Status SetWaitingCaches(StateTxn& draft, OpContext& v, const proto::SetWaitingCachesRequest& request);
// A cache has a row of its own, or is in `fs` as an older MDS has left it. Null: nothing waits there.
const proto::WritebackCacheInfo* FindWaitingCache(const State& state, const proto::FsInfo& fs,
                                                  const std::string& id);
size_t CountWaitingCaches(const State& state, const proto::FsInfo& fs);
void DropWaitingCache(StateTxn& draft, proto::FsInfo* fs,
                      const std::string& id);  // `fs` is to be put afterwards
// Counts what a mount has written: etcd keeps every version of a row for minutes, and stops for all when it
// has 2 GiB. kUnavailable: the mounts with that token have had too much lately.
Status CheckRate(OpContext& v, const proto::Mountpoint& mount, size_t rows, size_t bytes);
Status AllocateS3Chunk(StateTxn& draft, OpContext& v, const proto::AllocateS3ChunkRequest& request,
                       proto::AllocateS3ChunkResponse* response);

// ---- Topology. A name is unique in what it belongs to; made again with the same it is the one that is there
// (EXISTS does not come).
Status CreatePool(StateTxn& draft, const proto::CreatePoolRequest& request,
                  proto::CreatePoolResponse* response);
Status DeletePool(StateTxn& draft, const proto::DeletePoolRequest& request);
Status CreateZone(StateTxn& draft, const proto::CreateZoneRequest& request,
                  proto::CreateZoneResponse* response);
Status DeleteZone(StateTxn& draft, const proto::DeleteZoneRequest& request);
Status CreateServer(StateTxn& draft, const proto::CreateServerRequest& request,
                    proto::CreateServerResponse* response);
Status DeleteServer(StateTxn& draft, const proto::DeleteServerRequest& request);
Status RegisterMetaserver(StateTxn& draft, const proto::RegisterMetaserverRequest& request,
                          proto::RegisterMetaserverResponse* response);
// The same for one that may come by itself (operations_register.cc): its pool, zone and server are made if
// they are not there. kNotPermitted: another cluster's, or not who it says it is.
Status JoinCluster(StateTxn& draft, OpContext& v, const proto::RegisterMetaserverRequest& request,
                   proto::RegisterMetaserverResponse* response);
Status RetireMetaserver(StateTxn& draft, const proto::RetireMetaserverRequest& request);
Status DeleteMetaserver(StateTxn& draft, const OpContext& v, const proto::DeleteMetaserverRequest& request);
Status ListTopology(const State& state, proto::ListTopologyResponse* response);

// ---- Partitions and copysets
Status CreatePartition(StateTxn& draft, OpContext& v, const proto::CreatePartitionRequest& request,
                       proto::CreatePartitionResponse* response);
Status ListPartition(const State& state, const proto::ListPartitionRequest& request,
                     proto::ListPartitionResponse* response);
Status ListCopyset(const State& state, proto::ListCopysetResponse* response);

// What the leader of a copyset says its members are becomes the record's.
Status MembersChanged(StateTxn& draft, uint32_t copyset,
                      const google::protobuf::RepeatedPtrField<proto::CopysetPeer>& peers);
// Puts where metaservers are now into records of copysets, for answers.
void FillAddresses(const State& state, proto::Copyset* copyset);
// A random UUID, version 4 (RFC 4122).
std::string NewUuid(OpContext& v);

// ---- What is done without being asked (operations_upkeep.cc)
// File systems of whose partitions some are full, with how many should be able to make inodes: three. So a
// client finds the next one there already.
std::vector<std::pair<uint32_t, uint32_t>> PartitionsNeeded(const State& state);
// Of the copysets that are `full` one for each file system (the key) that still takes new directories.
std::map<uint32_t, uint32_t> CopysetsToRelieve(const State& state, const std::set<uint32_t>& full);
// Its partitions take none any more, and as many new ones are made elsewhere (docs/adr/0024). kNotSupported:
// the file system has one partition, and keeps what only those have. kUnavailable: as EnsurePartitions.
Status RelieveCopyset(StateTxn& draft, OpContext& v, uint32_t fs, uint32_t copyset);
std::vector<uint32_t> FsToEnd(const State& state);
// A part of what there is of a file system that is DELETING, and at last its own record. Its replicas go when
// their metaservers speak of them and there is no such copyset any more.
Status EndFs(StateTxn& draft, uint32_t fs);

// Planned copysets of which a metaserver fell silent before they were made, and another place for one.
std::vector<uint32_t> CopysetsToPlaceAnew(const State& state, const OpContext& v);
Status PlaceAnew(StateTxn& draft, OpContext& v, uint32_t copyset);
// The term of office that metaservers are told: that of the election, a revision of etcd, which begins anew
// when etcd is restored from a backup, and what was passed over then.
uint64_t CommandTerm(const State& state, uint64_t elected);
// Whether a metaserver knows of a later office, or of ids that were not given out yet; then they are passed
// over. Copysets and partitions of known file systems are entered again.
bool IsBehind(const State& state, const proto::HeartbeatRequest& heartbeat, uint64_t command_term);
Status CatchUp(StateTxn& draft, const proto::HeartbeatRequest& heartbeat, uint64_t elected);
// Sets HeartbeatResponse.last_ids, which metaservers store and report back.
void FillLastIds(const State& state, proto::HeartbeatResponse* response);

// ---- Between them
inline constexpr uint32_t kMostPlausibleId = 1u << 30;  // that a metaserver may speak of
void PassOver(StateTxn& draft, const char* counter,
              uint64_t id);  // nobody gets `id`, or one below it, from now on
void DeleteCopyset(StateTxn& draft, const proto::Copyset& copyset);  // with a mark that it was there
// Addresses a command to `copyset` by its id and its UUIDs.
void FillHeader(const proto::Copyset& copyset, uint64_t term, proto::CopysetRequestHeader* header);
const proto::FsInfo* FindFs(const State& state, const std::string& name);  // that is not DELETING
proto::Partition PartitionRow(uint32_t fs, uint32_t id);                   // in no copyset yet
// Partitions of `fs` until `wanted` can make inodes. kUnavailable: no three zones of a pool have metaservers.
Status EnsurePartitions(StateTxn& draft, OpContext& v, uint32_t fs, uint32_t wanted,
                        const std::function<void(const proto::Partition&)>& made);

}  // namespace curvefs::mds
