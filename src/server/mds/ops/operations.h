// The operations of the MDS, as functions of the cluster state. They do no I/O and are not thread-safe.
//
// An operation reads and modifies the state through a StateTxn and fills in its response, except for the
// response header, which the caller derives from the returned Status. The caller rolls back the transaction
// if the operation fails. Operations that are named after an RPC are documented in mds.proto and
// topology.proto.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "common/base/status.h"
#include "meta/proto/heartbeat.pb.h"
#include "server/mds/state/master_key.h"
#include "server/mds/state/state.h"

namespace curvefs::mds {

inline constexpr size_t kMaxFsName = 255;
inline constexpr size_t kMaxText = 4096;              // Bytes in a host name, a path or an address.
inline constexpr uint32_t kInitialPartitions = 3;     // The default for a new file system.
inline constexpr uint32_t kMaxPartitionsPerTxn = 16;  // Created in one transaction.
inline constexpr uint32_t kMaxObjectIdsPerRequest = 65'536;
inline constexpr size_t kMaxPartitionsPerCopyset = 64;  // Further partitions go to a new copyset.
inline constexpr size_t kReplicas = 3;                  // Per copyset, each in a different zone.
inline constexpr size_t kMaxTenants = 50;               // File systems in a shared copyset.
inline constexpr uint32_t kEndOfPartitionIds = kMirrorPartitions;

using EventSink = std::function<void(std::string_view kind, std::string text, bool warning)>;

// The leader's in-memory context for operations. It is not stored in etcd, is not rolled back with a
// transaction, and is discarded when the leadership epoch ends.
struct OpContext {
  // The next object id to allocate. This leader has reserved the ids from here up to the counter's value.
  // Those that are unused at the end of the epoch are skipped.
  uint64_t next_object_id = 0;
  uint64_t object_id_batch = 1 << 20;  // Object ids that are reserved at a time.
  std::function<uint64_t()> random = [] { return uint64_t{0}; };
  uint32_t session_time_ms = 0;
  uint64_t share_copysets_after = 16;  // Copysets per metaserver. See docs/design/metadata.md.
  bool require_tokens = false;         // Every new file system needs a token.
  std::optional<MasterKey> master_key;
  std::function<int64_t()> now_s = [] { return int64_t{0}; };  // Seconds since 1970.
  std::set<uint32_t> unreachable;  // Metaservers that must not receive new replicas.
  std::set<uint32_t> silent;       // The subset whose heartbeats have stopped.
  // This leader has reserved the replica generations (kReplicaGenerations) in [next_generation,
  // end_generation).
  uint64_t next_generation = 0, end_generation = 0;
  // Not OK until enough metaservers have reported in this epoch (HeartbeatHandler::CheckReports). Until then
  // the state may be a restored backup that lacks ids and revocations.
  Status reports;
  // Leaky buckets that limit how fast mounts write to etcd, indexed by file system id and token id.
  struct Written {
    int64_t bytes = 0, at_s = 0;
  };
  std::map<std::pair<uint32_t, uint32_t>, Written> written;
  // The claims of maintenance services, by file system id.
  struct MaintenanceClaim {
    uint64_t claimant = 0;
    proto::MaintenanceStatus status;
    int64_t renewed_s = 0;
    bool for_move = false;
  };
  std::map<uint32_t, MaintenanceClaim> maintenance;
  // The members of cache groups, by file system id and session id.
  struct GroupMember {
    std::string group;
    proto::CacheMember member;
    int64_t token_expires_s = 0;
  };
  std::map<std::pair<uint32_t, uint64_t>, GroupMember> cache_members;
  // The last report of each host, by its address.
  struct HostContact {
    proto::Host::Report report;
    int64_t seen_s = 0;
  };
  std::map<std::string, HostContact> hosts;
  std::set<uint32_t> without_forks;  // Metaservers that run version 0.1.0.
  // The last report of each fork, by file system id and copyset id.
  std::map<std::pair<uint32_t, uint32_t>, proto::FsUsage> fork_usage;
  int64_t elected_s = 0;  // A result of now_s.
  // Reports something that the cluster did or noticed on its own, for the event log.
  EventSink record_event = [](std::string_view, std::string, bool) {};
};

using Mutation = std::function<Status(StateTxn&, OpContext&)>;
using MutateFn = std::function<void(const Mutation&, std::function<void(Status)>)>;  // See Mds::Mutate.

// A client commits an object at most this long after its upload (DataOptions::max_commit_delay).
inline constexpr int64_t kMaxCommitDelaySeconds = 600;

// ---- File systems and mounts (fs.cc)

Status CreateFs(StateTxn& txn, OpContext& context, const proto::CreateFsRequest& request,
                proto::CreateFsResponse* response);
Status GetFsInfo(const State& state, const proto::GetFsInfoRequest& request,
                 proto::GetFsInfoResponse* response);
Status ListFsInfo(const State& state, proto::ListFsInfoResponse* response);
Status UpdateFsInfo(StateTxn& txn, const proto::UpdateFsInfoRequest& request,
                    proto::UpdateFsInfoResponse* response);
// Marks the file system as DELETING. PurgeFs removes its rows later.
Status DeleteFsInfo(StateTxn& txn, const proto::DeleteFsInfoRequest& request);
Status MountFs(StateTxn& txn, OpContext& context, const proto::MountFsRequest& request,
               proto::MountFsResponse* response);
Status UmountFs(StateTxn& txn, OpContext& context, const proto::UmountFsRequest& request);
Status AllocateS3Chunk(StateTxn& txn, OpContext& context, const proto::AllocateS3ChunkRequest& request,
                       proto::AllocateS3ChunkResponse* response);
// Moves a file system from NEW to INITED once its copysets and root exist. Returns kInvalid if it is not NEW.
Status MarkFsReady(StateTxn& txn, uint32_t fs);
// Records that `partitions` have been formatted. A new file system becomes ready when all of its partitions
// are.
Status MarkPartitionsFormatted(StateTxn& txn, uint32_t fs, const std::vector<uint32_t>& partitions);
// Removes the record of a mount. Returns kNotFound if its session has already ended.
// If the mount may still be running, `lost_s` is the current time.
Status EndMount(StateTxn& txn, uint32_t fs, uint64_t session, int64_t lost_s = 0);
// Like GetFsInfo, but includes the wrapped encryption key and the volume's password, which only mounts
// receive.
void FillForMount(const State& state, const OpContext& context, const proto::FsInfo& fs, proto::FsInfo* out);
// Like FindFs, but returns kNotFound instead of null.
Result<const proto::FsInfo*> GetFsByName(const State& state, const std::string& name);
// Returns kBusy, with the remedy, if the creation of `fs` was interrupted or is still in progress.
Status CheckComplete(const proto::FsInfo& fs);
// Charges a mount's write to its leaky bucket. Returns kUnavailable if the mounts that share its token have
// written too much recently. The limit exists because etcd retains every version of a row for minutes, and
// rejects all writes once its database reaches 2 GiB.
Status CheckRate(OpContext& context, const proto::Mountpoint& mount, size_t rows, size_t bytes);

// Returns kInvalid unless a file system may have this name.
Status CheckFsName(const std::string& name);
// Returns kExists if the name or the uuid is in use or reserved.
Status CheckFsIsNew(const State& state, const std::string& name, const std::string& uuid);
// Returns kBusy if the file system is mounted, and kNotEmpty if it has forks.
Status CheckDeletable(const State& state, const proto::FsInfo& fs);

// ---- Forks (forks.cc)

Status CreateFork(StateTxn& txn, OpContext& context, const proto::CreateForkRequest& request,
                  proto::CreateForkResponse* response);
Status DeleteFork(StateTxn& txn, const OpContext& context, const proto::DeleteForkRequest& request,
                  bool administrator);
// Deletes a new fork that a metaserver has rejected permanently.
Status AbandonFork(StateTxn& txn, uint32_t fs, const Status& reason);
// Deletes some forks that have expired, and revokes some tokens whose creators' tokens have been revoked.
Status ExpireForks(StateTxn& txn, OpContext& context);
// Returns the first file system of the family of `fs`, which has the data store and its keys.
const proto::FsInfo& FamilyOf(const State& state, const proto::FsInfo& fs);
// Returns `fs`, followed by its base and that one's ancestors.
std::vector<const proto::FsInfo*> LineageOf(const State& state, const proto::FsInfo& fs);
// Returns the forks whose base is `fs`, except those that are being deleted.
std::vector<const proto::FsInfo*> ForksOf(const State& state, const proto::FsInfo& fs);
// Returns the record of `fs`, with the settings that it shares with its family.
proto::FsInfo WithFamilySettings(const State& state, const proto::FsInfo& fs);
// Returns kInvalid for a fork. `setting` is what it shares with its family, such as "replica".
Status CheckNotFork(const State& state, const proto::FsInfo& fs, std::string_view setting);

// ---- S3 credentials and recovery keys (keys.cc)

Status SetS3Keys(StateTxn& txn, OpContext& context, const proto::SetS3KeysRequest& request,
                 proto::SetS3KeysResponse*);
// Adds the read-only or read-write credentials to the response for an admitted mount, or the reason why there
// are none.
void FillS3Keys(const OpContext& context, const proto::FsInfo& fs, bool read_only,
                proto::MountFsResponse* response);

// Returns the credentials for a maintenance service, or the reason why there are none.
Result<proto::S3Keys> OpenMaintenanceKeys(const OpContext& context, const proto::FsInfo& fs);

// These access the credentials for the replica. OpenReplicaKeys returns kNotFound if there are none.
Status SealReplicaKeys(const OpContext& context, const proto::S3Keys& keys, proto::FsInfo* fs);
Result<proto::S3Keys> OpenReplicaKeys(const OpContext& context, const proto::FsInfo& fs);
// Replaces all credentials for the data store by them. Mounts get them only if they got the previous ones.
Status AdoptReplicaKeys(const OpContext& context, proto::FsInfo* fs);

// These two create the recovery key if it is missing, which invalidates pointers to the file system's record.
Status UpdateRecoveryKey(StateTxn& txn, OpContext& context, const proto::UpdateRecoveryKeyRequest& request,
                         proto::UpdateRecoveryKeyResponse* response);
// Adds the key to the otherwise complete response for an admitted mount, if that may create backups.
void FillRecoveryKey(StateTxn& txn, OpContext& context, proto::MountFsResponse* response);

// ---- Backups and replicas (backups.cc)

Status UpdateReplica(StateTxn& txn, OpContext& context, const proto::UpdateReplicaRequest& request);
Status GetBackupSettings(StateTxn& txn, OpContext& context, const proto::GetBackupSettingsRequest& request,
                         proto::GetBackupSettingsResponse* response);
uint64_t BackupSettingsDigest(const State& state, const proto::FsInfo& fs);
// Returns kBusy, with the remedy, while `fs` is being restored or moved.
Status CheckNotInTransit(const proto::FsInfo& fs);

// ---- Invitations and hosts (membership.cc)

Status Enroll(StateTxn& txn, OpContext& context, const proto::EnrollRequest& request,
              proto::EnrollResponse* response);
Status GetMembership(const State& state, const OpContext& context, proto::Membership* out);
Status UpdateMembership(StateTxn& txn, OpContext& context, const proto::UpdateMembershipRequest& request);
// The result includes the hashes of their secrets.
void ListHosts(const State& state, const OpContext& context,
               google::protobuf::RepeatedPtrField<proto::Host>* hosts);
uint64_t EnrollmentDigest(const State& state);
// Returns kNotPermitted if a certificate with this common name stems from an invitation that has been
// revoked.
Status CheckCertificateName(const State& state, std::string_view name);
// Returns kUnavailable unless the current authority has issued the certificate. TLS accepts an older
// authority for a while, and a removed host has its key.
Status CheckIssuer(const State& state, const OpContext& context, const std::string& certificate);
// Returns null if the file system has no token with this hash, or if it was revoked.
const proto::FsToken* FindToken(const State& state, uint32_t fs, const std::string& hash);

// ---- Maintenance services (service_claims.cc)

// The comment that marks the token of a maintenance service.
inline constexpr std::string_view kServiceTokenComment = "curvefs maintenance service";

Status ClaimMaintenance(StateTxn& txn, OpContext& context, const proto::ClaimMaintenanceRequest& request,
                        proto::ClaimMaintenanceResponse* response);
// Sets the fields of a response that only the leader's memory has: FsInfo.maintenance, and the size of a
// fork.
void FillStatus(const OpContext& context, proto::FsInfo* fs);

// ---- The event log and evictions (monitor.cc)

// Numbers the event and stores it. It may replace an old one.
void AppendEvent(StateTxn& txn, proto::Event event);
Status ListEvents(const State& state, const proto::ListEventsRequest& request,
                  proto::ListEventsResponse* response);
Status EvictClient(StateTxn& txn, OpContext& context, const proto::EvictClientRequest& request);

// ---- Mount tokens (token.cc)

Status CreateFsToken(StateTxn& txn, const proto::CreateFsTokenRequest& request,
                     proto::CreateFsTokenResponse* response);
Status ListFsTokens(const State& state, const proto::ListFsTokensRequest& request,
                    proto::ListFsTokensResponse* response);
Status RevokeFsToken(StateTxn& txn, const proto::RevokeFsTokenRequest& request);
// Returns the record of `token`, null if `fs` requires none, or kNotPermitted if it is missing, unknown or
// expired.
Result<const proto::FsToken*> CheckToken(const State& state, const proto::FsInfo& fs,
                                         const std::string& token, int64_t now_s);
// Returns whether the result of CheckToken allows everything.
inline bool IsUnrestricted(const proto::FsToken* token) {
  return token == nullptr || (!token->read_only() && !token->confined() && !token->has_squash());
}
// Returns kNotPermitted unless `token` may act for the mount. `now_s` is in seconds since 1970.
Status CheckMountToken(const State& state, const proto::FsInfo& fs, const proto::Mountpoint& mount,
                       const std::string& token, int64_t now_s);
// Replaces the record of a token by a tombstone, and ends its mounts.
void RevokeToken(StateTxn& txn, proto::FsToken token);

// ---- Access rules for metaservers (access.cc)

// Appends the rules of all file systems, or of one, that require a token.
void FillAccess(const State& state, proto::AccessRules* rules);
void FillAccess(const State& state, uint32_t fs, proto::AccessRules* rules);
// Identifies a set of rules. Never empty.
std::string AccessDigest(const proto::AccessRules& rules);
// Restores one token requirement, token or revocation that is in `reported` but not in the state. Returns
// false if there is none. Rules of unknown file systems are ignored.
bool RestoreAccessRule(StateTxn& txn, const proto::AccessRules& reported);

// ---- Client write-back caches (caches.cc)

// Returns kFenced if the mount's session has ended. Adding records is subject to CheckRate.
Status SetWritebackCaches(StateTxn& txn, OpContext& context, const proto::SetWritebackCachesRequest& request);
// Removes the record of a cache. Returns false if there is none.
bool DropWritebackCache(StateTxn& txn, uint32_t fs, const std::string& id);
// Returns the records of subdirectories whose read-write tokens have all been revoked.
std::vector<proto::WritebackCacheInfo> RevokedWritebackCaches(const State& state);

// ---- Cache groups (cache_groups.cc)

// `sender` is the IP address that the request came from.
Status JoinCacheGroup(const State& state, OpContext& context, const proto::JoinCacheGroupRequest& request,
                      const std::string& sender, proto::JoinCacheGroupResponse* response);

// ---- Topology (topology.cc, register.cc)

// Names are unique within their parent. Creation is idempotent: an existing name returns the existing row.
Status CreatePool(StateTxn& txn, const proto::CreatePoolRequest& request,
                  proto::CreatePoolResponse* response);
Status DeletePool(StateTxn& txn, const proto::DeletePoolRequest& request);
Status CreateZone(StateTxn& txn, const proto::CreateZoneRequest& request,
                  proto::CreateZoneResponse* response);
Status DeleteZone(StateTxn& txn, const proto::DeleteZoneRequest& request);
Status CreateServer(StateTxn& txn, const proto::CreateServerRequest& request,
                    proto::CreateServerResponse* response);
Status DeleteServer(StateTxn& txn, const proto::DeleteServerRequest& request);
Status RegisterMetaserver(StateTxn& txn, const proto::RegisterMetaserverRequest& request,
                          proto::RegisterMetaserverResponse* response);
// Registers a metaserver at its own request, and creates its pool, zone and server if necessary. Returns
// kNotPermitted if it belongs to another cluster or presents the wrong registration token. If
// `request.verify_address` is set, the caller must have verified the address.
Status JoinCluster(StateTxn& txn, OpContext& context, const proto::RegisterMetaserverRequest& request,
                   proto::RegisterMetaserverResponse* response);
// Applies the report to the metaserver's row and returns the position that is recorded afterwards. A report
// that does not change the position writes nothing. Errors: kNotFound if the metaserver is not registered,
// kNotPermitted if the token is wrong. See docs/design/metadata.md.
Status ReportLogPosition(StateTxn& txn, const proto::ReportLogPositionRequest& request,
                         proto::ReportLogPositionResponse* response);
Status RetireMetaserver(StateTxn& txn, const proto::RetireMetaserverRequest& request);
Status DeleteMetaserver(StateTxn& txn, const OpContext& context,
                        const proto::DeleteMetaserverRequest& request);
Status ListTopology(const State& state, proto::ListTopologyResponse* response);

// ---- Partitions and copysets (partition.cc)

Status AbandonCopyset(StateTxn& txn, OpContext& context, const proto::AbandonCopysetRequest& request,
                      proto::AbandonCopysetResponse* response);
Status CreatePartition(StateTxn& txn, OpContext& context, const proto::CreatePartitionRequest& request,
                       proto::CreatePartitionResponse* response);
Status ListPartition(const State& state, const proto::ListPartitionRequest& request,
                     proto::ListPartitionResponse* response);
Status ListCopyset(const State& state, proto::ListCopysetResponse* response);

// Records the members that the copyset's leader has reported.
Status RecordMembers(StateTxn& txn, uint32_t copyset, const PeerList& peers);
// Fills in the current addresses of the copyset's metaservers.
void FillAddresses(const State& state, proto::Copyset* copyset);
// Returns a UUID that is made from the context's random numbers.
std::string NewUuid(OpContext& context);

// ---- Background maintenance (maintenance.cc, partition.cc)

// Returns (file system id, desired number of writable partitions) for each file system in which some
// partitions are full. Creating partitions in advance means that clients do not have to wait for one.
std::vector<std::pair<uint32_t, uint32_t>> PartitionsNeeded(const State& state);
// Maps file system ids to one copyset in `full` that still has writable partitions.
std::map<uint32_t, uint32_t> CopysetsToSeal(const State& state, const std::set<uint32_t>& full);
// Returns true if the state has the copyset, and several file systems can use it.
bool IsSharedCopyset(const State& state, uint32_t copyset);
// Creates partition 0 of a new file system in a shared copyset, if the cluster has enough copysets to share.
Status JoinSharedCopyset(StateTxn& txn, OpContext& context, uint32_t fs);
// Returns whether the copyset's leader may drop this tenant.
bool IsDeletedTenant(const State& state, uint32_t copyset, const proto::FsUsage& tenant);
// The counter whose existence permits dropping a file system from a shared copyset.
std::string TenantTombstone(uint32_t copyset, uint32_t fs, const std::string& fs_uuid);
// Makes the copyset's partitions read-only and creates as many new ones elsewhere; see
// docs/design/metadata.md. The errors are those of EnsurePartitions.
Status SealCopyset(StateTxn& txn, OpContext& context, uint32_t fs, uint32_t copyset);
// Adds the routes of a file system, unless it has only one copyset.
void FillRoutes(const State& state, uint32_t fs, proto::CopysetRoutes* routes);
// Returns the DELETING file systems for which PurgeFs has work to do. A fork leaves no tombstones, so the
// caller must wait until its copysets have dropped it.
std::vector<uint32_t> FileSystemsToPurge(const State& state);
// Removes one batch of rows of a DELETING file system, and finally its own record. Its replicas are destroyed
// when their metaservers next report them.
Status PurgeFs(StateTxn& txn, uint32_t fs);

// Returns the PLANNED copysets that have a silent metaserver. ReplanCopyset replaces one by a copyset on
// other metaservers.
std::vector<uint32_t> CopysetsToReplan(const State& state, const OpContext& context);
Status ReplanCopyset(StateTxn& txn, OpContext& context, uint32_t copyset);
// Returns the MDS epoch to send in commands. It is `elected`, the etcd revision of the election, plus an
// offset that keeps epochs increasing when an etcd restore has set the revision back.
uint64_t CommandEpoch(const State& state, uint64_t elected);
// IsBehind returns true if the heartbeat shows an epoch, ids, copysets or partitions that the state lacks, as
// happens after an etcd restore. CatchUp skips those epochs and ids, and restores the rows of known file
// systems.
bool IsBehind(const State& state, const proto::HeartbeatRequest& heartbeat, uint64_t command_epoch);
Status CatchUp(StateTxn& txn, const proto::HeartbeatRequest& heartbeat, uint64_t elected);
// Sets HeartbeatResponse.last_ids, which metaservers store and report back.
void FillLastIds(const State& state, proto::HeartbeatResponse* response);

// ---- Shared helpers

inline constexpr uint32_t kMaxPlausibleId = 1u << 30;  // Larger ids in a metaserver's report are ignored.
// Advances a counter so that ids up to and including `id` are never allocated.
void SkipIds(StateTxn& txn, const std::string& counter, uint64_t id);
// Replaces the copyset's row by a tombstone.
void DeleteCopyset(StateTxn& txn, const proto::Copyset& copyset);
// Returns the kNotFound error for a file system id.
Status FsNotFound(uint32_t fs);
// Addresses a command to `copyset` by its id and its UUIDs.
void FillHeader(const proto::Copyset& copyset, uint64_t epoch, proto::CopysetRequestHeader* header);
// Returns the file system with this name that is not DELETING, or null.
const proto::FsInfo* FindFs(const State& state, const std::string& name);
// Returns a row for a partition that is not assigned to a copyset yet.
proto::Partition PartitionRow(uint32_t fs, uint32_t id);
// Creates partitions until `wanted` of them are writable, and calls `on_created` for each new one. Returns
// kUnavailable if too few metaservers are reachable for a new copyset.
Status EnsurePartitions(StateTxn& txn, OpContext& context, uint32_t fs, uint32_t wanted,
                        const std::function<void(const proto::Partition&)>& on_created = nullptr);

}  // namespace curvefs::mds
