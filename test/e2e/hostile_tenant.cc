// A structure-aware fuzzer that plays a hostile tenant against a running cluster. See test_isolation.py.
//
//   hostile_tenant SEED REQUESTS FS_ID TOP_INODE TOKEN FULL_TOKEN COPYSET=ADDRESS...
//
// TOKEN is confined to the directory TOP_INODE. There is one COPYSET=ADDRESS for each partition, in order.
// The fuzzer first reads the whole file system with FULL_TOKEN, so that it need not guess any id. It then
// sends requests of every method with TOKEN, and exits without releasing what it holds.
//
// It prints "METHOD SENT ACCEPTED" for each method. It fails if a request gets no reply, or if a reply
// contains kMarker, which the names, data and times of the other tenants contain.
#include <sys/stat.h>

#include <cstdio>
#include <cstdlib>

#include "common/base/format.h"
#include "common/net/asio_loop.h"
#include "common/net/client.h"
#include "meta/model/delegation.h"
#include "meta/model/owner_subject.h"
#include "meta/proto/meta_methods.h"
#include "server/metaserver/handlers/handlers.h"
#include "test/fuzz/random_messages.h"

namespace curvefs::test {
namespace {

using google::protobuf::Message;
using metaserver::MetaMethod;
using proto::MetaCall;
using enum proto::MetaCall;

constexpr std::string_view kMarker = "SECRET";
constexpr uint64_t kMaxInFlight = 500;
constexpr size_t kPoolSize = 128;
constexpr Duration kReplyTimeout = std::chrono::seconds(60);

constexpr MetaCall kTransactional[] = {kCreate,          kCreate, kLink,   kUnlink,
                                       kRemoveDirectory, kRename, kRename, kCloneRange};
constexpr MetaCall kDelegable[] = {kCreate,          kCreate,        kCreate,      kLink,     kUnlink,
                                   kRemoveDirectory, kRename,        kUpdateInode, kSetXattr, kRemoveXattr,
                                   kAppendChunks,    kReplaceChunks, kZeroRange,   kAllocate, kCloneRange};

// A run proves little unless these were accepted. It continues until they are, or fails.
// clang-format off
constexpr const char* kMustBeAccepted[] = {
    "Create", "Link", "Unlink", "RemoveDirectory", "Rename", "UpdateInode", "SetXattr", "AppendChunks",
    "ReplaceChunks", "CloneRange", "CloneEntries", "CreateInode", "CreateDentry", "SetQuota", "SetLock",
    "OpenInode", "ReadSnapshot", "AcquireDelegation", "ReadDelegated", "ApplyOperations/Create",
    "RunTransaction/Create", "RunTransaction/Link", "RunTransaction/Rename", "RecallDelegations", "TakeCut",
    "UpdateDirectoryCatalog", "RemoveEntries"};
// clang-format on

[[noreturn]] void Die(const std::string& message) {
  fmt::print(stderr, "hostile_tenant: {}\n", message);
  std::_Exit(1);
}

const MetaMethod& MethodOf(MetaCall call) {
  return *metaserver::FindMetaMethod(std::to_underlying(call));
}

// Returns null if the message has another type.
template <typename T>
T* As(Message& message) {
  return message.GetDescriptor() == T::descriptor() ? static_cast<T*>(&message) : nullptr;
}

struct Entry {
  uint64_t parent = 0, inode = 0;
  std::string name;
};
// What the fuzzer knows about its own subtree, or about the rest of the file system.
struct Pool {
  std::vector<Entry> directories, files;
  std::vector<std::pair<uint64_t, proto::S3ChunkInfo>> extents;  // With their files.
};
struct Partition {
  uint32_t id = 0;
  uint64_t copyset = 0;
  std::string leader;
  uint64_t session = 0, sequence = 0;
  std::vector<uint64_t> spare_sessions;
  uint64_t next_object = 0, next_inode = 0;  // From AllocateObjectIds and from the delegation account.
};

class HostileTenant {
 public:
  HostileTenant(uint64_t seed, FsId fs, uint64_t top, std::vector<Partition> partitions)
      : random_(seed), fs_(fs), top_{kRootInode.value, top, "hostile"}, partitions_(std::move(partitions)) {
    random_.Numbers("mode", {S_IFREG | 0644, S_IFREG | 0600, S_IFREG | 06755, S_IFDIR | 0755, S_IFDIR | 03777,
                             S_IFLNK | 0777, S_IFCHR});
    random_.Numbers("count", {0, 1, 16, 16});
    random_.Numbers("protection", {0, 0, 0, 0, 0, 0, 0, 0, 32, 64});
    for (const char* field : {"bytes", "inodes"}) random_.Numbers(field, {0, 0, 0, 0, 100, 1 << 30});
    for (const char* field : {"len", "length"}) random_.Numbers(field, {1, 100, 4096, 1 << 20});
    random_.Numbers("snapshot_id", {0, 0, 1});
    random_.Numbers("pin", {0, 0, 0, 0, 0, 0, 0, 1});
    random_.Numbers("loan_id", {(uint64_t{1} << 63) + 1});
    random_.Texts("symlink", {"", "", "", "../victim"});
    random_.Texts("transaction", {std::string(16, 'a'), std::string(16, 'b')});
  }

  void Survey(const std::string& full_token) {
    token_ = full_token;
    SurveyDirectory({kRootInode.value, kRootInode.value, "."}, &foreign_);
    WaitForReplies(0);
    if (own_.extents.empty() || foreign_.extents.empty()) Die("both tenants must have files with data");
  }

  void Attack(const std::string& token, uint64_t requests) {
    token_ = token;
    while (sent_ < requests || FindNeverAccepted() != nullptr) {
      if (sent_ > requests + 500'000) Die(fmt::format("no {} was accepted", FindNeverAccepted()));
      const MetaCall call = random_.OneIn(10)   ? random_.OneOf(kDelegable)
                            : random_.OneIn(50) ? kRunTransaction
                                                : AnyCall();
      SendRandom(call, AnyEntry(call == kRemoveDirectory || random_.OneIn(4)));
      if (in_flight_ >= kMaxInFlight) WaitForReplies(kMaxInFlight - 100);
    }
    WaitForReplies(0);
    returns_delegations_ = false;
    for (const Entry& directory : own_.directories) SendRandom(kAcquireDelegation, directory);
    WaitForReplies(0);
    for (const auto& [name, count] : counts_) fmt::print("{} {} {}\n", name, count.sent, count.accepted);
  }

 private:
  // ---- Transport

  Partition& PartitionFor(uint64_t inode) {
    return partitions_[PartitionOf(InodeId(inode)).value % partitions_.size()];
  }
  void WaitForReplies(uint64_t remaining) {
    if (!loop_.RunUntil([&] { return in_flight_ <= remaining; }, 2 * kReplyTimeout)) Die("timed out");
  }
  proto::RequestHeader* FillHeader(Partition& at, Message* request) {
    auto* header = HeaderOf<proto::RequestHeader>(request);
    header->Clear();
    header->set_fs_id(fs_.value);
    header->set_partition_id(at.id);
    header->set_copyset_id(at.copyset);
    header->set_token(token_);
    header->set_session_id(at.session);
    header->set_sequence(++at.sequence);
    header->set_acknowledged(at.sequence - std::min(at.sequence, kMaxInFlight));
    return header;
  }
  void Call(Partition& at, MetaCall call, const Message& request,
            std::function<void(proto::MetaStatusCode, const std::string&)> done) {
    auto& client = clients_[at.leader];
    if (!client) {
      net::ClientOptions options;
      options.dialer.address = net::ParseAddress(at.leader).value();
      client = std::make_unique<net::Client>(
          loop_, options,
          net::Client::Events{.push = [this](net::FrameType, std::string_view bytes) { OnRecall(bytes); }});
    }
    ++in_flight_;
    client->Call(std::to_underlying(call), request.SerializeAsString(), kReplyTimeout,
                 [this, &at, call, done = std::move(done)](Result<std::string> bytes) {
                   --in_flight_;
                   if (!bytes)
                     Die(fmt::format("no reply to {}: {}", MethodOf(call).name, bytes.error().ToString()));
                   proto::CloseSessionResponse any;  // It has only the header.
                   if (!any.ParseFromString(*bytes))
                     Die(fmt::format("malformed reply to {}", MethodOf(call).name));
                   if (!any.header().leader().address().empty()) at.leader = any.header().leader().address();
                   done(any.header().status(), *bytes);
                 });
  }
  // Retries a read of the survey until it succeeds.
  template <typename Response, typename Request>
  void Read(uint64_t inode, MetaCall call, Request request, std::function<void(const Response&)> done) {
    FillHeader(PartitionFor(inode), &request);
    Call(PartitionFor(inode), call, request,
         [=, this](proto::MetaStatusCode status, const std::string& bytes) {
           Response response;
           if (status == proto::OK && response.ParseFromString(bytes)) return done(response);
           if (status == proto::NOT_LEADER || status == proto::UNAVAILABLE || status == proto::LOCKED)
             Read(inode, call, request, done);
         });
  }
  void Send(Partition& at, MetaCall call, const std::shared_ptr<Message>& request, bool valid_header = true) {
    proto::RequestHeader* header = FillHeader(at, request.get());
    header->set_wants_leases(random_.OneIn(50));
    // Without a session, a refusal needs no commit.
    if (call < kOpenSession && call != kCreate && MethodOf(call).mutates && !random_.OneIn(4))
      header->clear_session_id();
    if (!valid_header && random_.OneIn(3))
      header->set_sequence(at.sequence - random_.Below(kMaxInFlight));
    else if (!valid_header)
      random_.Corrupt(header);
    header->set_copyset_id(at.copyset);  // Another copyset would send a misleading leader hint.
    if (call == kCloseSession && !random_.OneIn(200))
      header->set_session_id(random_.OneIn(4) ? at.session + 1 : TakeSpareSession(at));
    const std::string name(MethodOf(call).name);
    ++sent_;
    ++counts_[name].sent;
    Call(at, call, *request, [=, this, &at](proto::MetaStatusCode status, const std::string& bytes) {
      if (bytes.contains(kMarker))
        Die(fmt::format("{} revealed another tenant's data: {}", name, request->ShortDebugString()));
      if (!valid_header) return;  // The reply may be the cached one of another method.
      if (at.session == 0 || (status == proto::FENCED && header->session_id() == at.session)) {
        at.session = TakeSpareSession(at);
        at.sequence = 0;
      }
      if (status != proto::OK) return;
      ++counts_[name].accepted;
      const auto response = NewMessage(name, "Response");
      if (response->ParseFromString(bytes)) Learn(at, *request, *response);
    });
  }
  static uint64_t TakeSpareSession(Partition& at) {
    if (at.spare_sessions.empty()) return 0;
    const uint64_t session = at.spare_sessions.back();
    at.spare_sessions.pop_back();
    return session;
  }
  // Answers a recall, because the fuzzer would otherwise spend its time waiting for itself.
  void OnRecall(std::string_view bytes) {
    proto::LeaseRecall recall;
    if (bytes.contains(kMarker) || !recall.ParseFromString(std::string(bytes)))
      Die("a recall is malformed or reveals another tenant's data");
    for (Partition& at : partitions_) {
      if (at.copyset != recall.copyset_id()) continue;
      if (recall.all_delegations() || recall.delegation_size() > 0) ReturnDelegations(at);
      if (recall.number() == 0) continue;
      const auto drop = std::make_shared<proto::DropLeasesRequest>();
      drop->set_number(recall.number());
      Send(at, kDropLeases, drop);
    }
  }
  void ReturnDelegations(Partition& at) {
    const auto request = std::make_shared<proto::ApplyOperationsRequest>();
    request->set_return_all(true);
    if (returns_delegations_) Send(at, kApplyOperations, request);
  }

  // ---- Knowledge

  void SurveyDirectory(const Entry& directory, Pool* pool) {
    pool->directories.push_back(directory);
    proto::ReadDirRequest list;
    list.set_dir_inode_id(directory.inode);
    Read<proto::ReadDirResponse>(directory.inode, kReadDir, list, [=, this](const auto& listed) {
      for (const proto::Dentry& dentry : listed.dentry()) {
        const Entry entry{directory.inode, dentry.inode_id(),
                          dentry.name().contains(kMarker) ? "a" : dentry.name()};
        if (S_ISDIR(dentry.type() << 12))
          SurveyDirectory(entry, entry.inode == top_.inode ? &own_ : pool);
        else
          SurveyFile(entry, pool);
      }
    });
  }
  void SurveyFile(const Entry& file, Pool* pool) {
    pool->files.push_back(file);
    proto::ListChunksRequest list;
    list.set_inode_id(file.inode);
    list.set_len(1 << 30);
    Read<proto::ListChunksResponse>(file.inode, kListChunks, list, [=](const auto& listed) {
      for (proto::S3ChunkInfo extent : listed.chunk()) {
        if (extent.object_inode() == 0) extent.set_object_inode(file.inode);
        if (extent.chunk_id() != 0) pool->extents.emplace_back(file.inode, extent);
      }
    });
  }
  template <typename T>
  void Remember(std::vector<T>* known, T value) {
    (known->size() < kPoolSize ? known->emplace_back() : (*known)[random_.Below(kPoolSize)]) =
        std::move(value);
  }
  void RememberEntry(const Entry& entry, uint32_t mode) {
    Remember(S_ISDIR(mode) ? &own_.directories : &own_.files, entry);
  }
  // Records what an accepted request has shown, and sends the requests that it makes possible.
  void Learn(Partition& at, Message& request, Message& response) {
    if (const auto* r = As<proto::OpenSessionResponse>(response))
      at.spare_sessions.push_back(r->session_id());
    if (const auto* r = As<proto::AllocateObjectIdsResponse>(response)) at.next_object = r->chunk_id();
    if (const auto* r = As<proto::TakeCutResponse>(response)) {
      cut_ = r->snapshot_id();
      random_.Numbers("snapshot_id", {0, 0, 1, cut_, cut_, cut_ - 1});
      for (int i = 0; i < 4; ++i) SendRandom(kUpdateDirectoryCatalog, AnyEntry(true));
    }
    if (const auto* r = As<proto::ReadSnapshotResponse>(response); r != nullptr && !r->proof().empty())
      proof_ = r->proof(0);
    if (const auto* r = As<proto::ReadDirResponse>(response)) {
      for (const proto::Dentry& d : r->dentry()) {
        if (random_.Below(static_cast<uint64_t>(r->dentry_size())) < 6)
          RememberEntry({As<proto::ReadDirRequest>(request)->dir_inode_id(), d.inode_id(), d.name()},
                        d.type() << 12);
      }
    }
    if (const auto* r = As<proto::ListChunksResponse>(response); r != nullptr && r->chunk_size() > 0)
      Remember(&own_.extents, {r->inode().inode_id(), r->chunk(0)});
    if (const auto* r = As<proto::CreateResponse>(response)) {
      const Entry entry{r->inode().parent(), r->inode().inode_id(),
                        As<proto::CreateRequest>(request)->name()};
      RememberEntry(entry, r->inode().mode());
      SendRandom(S_ISDIR(r->inode().mode()) ? kAcquireDelegation : kAppendChunks, entry);
    }
    if (const auto* r = As<proto::CreateInodeResponse>(response)) {
      const Entry orphan{top_.inode, r->inode().inode_id(), "a"};
      if (random_.OneIn(4)) RememberEntry(orphan, r->inode().mode());
      if (As<proto::CreateInodeRequest>(request)->reserve()) {
        reserved_ = orphan.inode;
        for (int i = 0; i < 8; ++i) SendRandom(kRunTransaction, AnyEntry(true));
      }
    }
    if (const auto* r = As<proto::AcquireDelegationResponse>(response)) {
      const auto account = meta::DecodeAccount(r->account().record());
      if (account && !account->inode_ids.empty())
        at.next_inode = std::max(at.next_inode, account->inode_ids.front().begin);
      const uint64_t inode = As<proto::AcquireDelegationRequest>(request)->inode_id();
      for (int i = 0; i < 6; ++i) SendRandom(kReadDelegated, {inode, inode, "a"});
      for (int i = 0; i < 16; ++i)
        SendRandom(
            kApplyOperations,
            {inode, random_.OneIn(2) ? inode : MakeInodeId(PartitionId(at.id), at.next_inode - 1).value,
             "a"});
      ReturnDelegations(at);
    }
    if (const auto* q = As<proto::ApplyOperationsRequest>(request)) {
      for (const auto& operation : q->operation())
        ++NestedCount("ApplyOperations", operation.method()).accepted;
    }
    if (const auto* q = As<proto::RunTransactionRequest>(request))
      ++NestedCount("RunTransaction", q->method()).accepted;
  }

  // ---- Requests

  MetaCall AnyCall() { return static_cast<MetaCall>(random_.OneOf(metaserver::MetaMethods()).number); }
  Entry AnyEntry(bool directory) {
    if (directory && random_.OneIn(16)) return top_;
    const Pool& pool = random_.OneIn(6) ? foreign_ : own_;
    Entry entry = random_.OneOf(directory ? pool.directories : pool.files);
    // A nearby id may be a deleted file, a new file of another tenant, or not allocated yet.
    if (random_.OneIn(20)) entry.inode += random_.Below(64) - 32;
    if (random_.OneIn(200)) entry.inode = meta::UserSubject(0).value;
    return entry;
  }
  std::string AnyName() {
    static const std::string kOdd[] = {"",
                                       ".",
                                       "..",
                                       "../victim",
                                       "a/b",
                                       {"a\0b", 3},
                                       ".trash",
                                       ".snapshots",
                                       ".curvefs.control",
                                       "victim",
                                       std::string(255, '\xff'),
                                       std::string(256, 'n')};
    return random_.OneIn(10) ? random_.OneOf(kOdd)
                             : std::string(1, static_cast<char>('a' + random_.Below(26)));
  }
  // Makes the generator use `entry` as the main operand. Returns the inode whose partition serves the call.
  uint64_t OfferOperands(MetaCall call, const Entry& entry, const Message& request) {
    const auto has = [&](const char* field) {
      return request.GetDescriptor()->FindFieldByName(field) != nullptr;
    };
    const bool adds_name = call == kCreate || call == kLink || call == kCreateDentry || call == kCloneEntries;
    const uint64_t directory = AnyEntry(true).inode, other = AnyEntry(false).inode;
    const uint64_t parent = adds_name && random_.OneIn(2) ? directory : entry.parent;
    random_.Numbers("inode_id", {entry.inode, entry.inode, entry.inode, entry.inode, other});
    random_.Numbers("from_inode_id", {other, random_.OneOf(own_.extents).first});
    random_.Numbers("parent_inode_id", {parent});
    random_.Numbers("new_parent_inode_id", {parent, directory});
    random_.Numbers("dir_inode_id", {directory});
    random_.Numbers("parent_of", {0, 0, 0, 0, 0, 0, 0, 0, other, kRootInode.value});
    random_.Numbers("order", {sent_, sent_, 0});
    random_.Numbers("ns", {0, 1, static_cast<uint64_t>(Clock::System().Wall().ns)});
    random_.Texts("new_name", {AnyName()});
    random_.Texts("name", {entry.name, adds_name || random_.OneIn(4) ? AnyName() : entry.name});
    if (MethodOf(call).name.contains("Xattr"))
      random_.Texts("name",
                    {"user.a", "user.color", "system.posix_acl_default", "security.capability", AnyName()});
    const auto kind = static_cast<meta::KeyKind>(random_.OneOf(std::string_view("IIDDCCXLJQOFHPScvsee")));
    const std::string key = meta::InodePrefix(fs_, kind, InodeId(entry.inode));
    for (const char* field : {"key", "locked", "begin"}) random_.Texts(field, {key});
    random_.Texts("end", {kv::PrefixEnd(random_.OneIn(4) ? key.substr(0, meta::kKeyHeader) : key)});
    return has("dir_inode_id") ? directory : has("parent_inode_id") || has("dentry") ? parent : entry.inode;
  }
  // Replaces a random extent, which is never valid, by inline data, a new object or an existing object.
  void MakePlausible(uint64_t file, proto::S3ChunkInfo* extent) {
    extent->Clear();
    extent->set_offset(random_.Below(4) * 50);
    extent->set_len(100);
    if (random_.OneIn(2)) {
      extent->set_inline_data(std::string(100, 'x'));
    } else if (random_.OneIn(3)) {
      *extent = random_.OneOf((random_.OneIn(2) ? own_ : foreign_).extents).second;
    } else {
      extent->set_chunk_id(PartitionFor(file).next_object++);
      extent->set_size(100);
    }
    while (random_.OneIn(4)) random_.Corrupt(extent);
  }
  void MakePlausible(proto::AppendChunksRequest::File* file) {
    for (auto& extent : *file->mutable_chunk()) MakePlausible(file->inode_id(), &extent);
    if (random_.OneIn(4)) return;
    file->clear_attributes();
    file->clear_base_fingerprint();
    file->clear_length();
    file->clear_version();
  }
  void MakePlausible(proto::ReplaceChunksRequest::File* file) {
    const auto [inode, extent] = random_.OneOf((random_.OneIn(6) ? foreign_ : own_).extents);
    file->Clear();
    file->set_inode_id(inode);
    *file->add_before() = extent;
    MakePlausible(inode, file->add_after());
    if (!random_.OneIn(4)) file->mutable_after(0)->set_offset(extent.offset());
  }
  void MakePlausible(const Entry& entry, proto::ApplyOperationsRequest* batch) {
    if (!random_.OneIn(8)) batch->Clear();
    if (batch->operation().empty()) batch->add_operation()->set_time_ns(Clock::System().Wall().ns);
    Partition& at = PartitionFor(entry.inode);
    for (auto& operation : *batch->mutable_operation()) {
      const MetaCall call = random_.OneIn(20) ? AnyCall() : random_.OneOf(kDelegable);
      Nest("ApplyOperations", call, entry, &operation);
      operation.set_new_inode_id(call == kCreate ? MakeInodeId(PartitionId(at.id), at.next_inode++).value
                                                 : 0);
      if (random_.OneIn(20)) random_.Corrupt(&operation);
    }
  }
  template <typename Outer>
  uint64_t Nest(std::string_view outer_name, MetaCall call, const Entry& entry, Outer* outer) {
    const auto [request, inode] = Generate(call, entry);
    if (call == kCreate && outer_name == "RunTransaction" && !random_.OneIn(4))
      As<proto::CreateRequest>(*request)->set_mode(S_IFDIR | 0755);
    if (!random_.OneIn(20)) HeaderOf<proto::RequestHeader>(request.get())->Clear();
    outer->set_method(std::to_underlying(call));
    outer->set_request(request->SerializeAsString());
    ++NestedCount(outer_name, outer->method()).sent;
    return inode;
  }
  // Returns a request, and the inode whose partition serves it.
  std::pair<std::shared_ptr<Message>, uint64_t> Generate(MetaCall call, const Entry& entry) {
    const std::shared_ptr<Message> request = NewMessage(MethodOf(call).name, "Request");
    uint64_t inode = OfferOperands(call, entry, *request);
    random_.Fill(request.get());
    if (auto* q = As<proto::AppendChunksRequest>(*request)) {
      for (auto& file : *q->mutable_file()) MakePlausible(&file);
    }
    if (auto* q = As<proto::ReplaceChunksRequest>(*request)) {
      for (auto& file : *q->mutable_file()) MakePlausible(&file);
      if (!q->file().empty()) inode = q->file(0).inode_id();
    }
    if (auto* q = As<proto::ApplyOperationsRequest>(*request)) MakePlausible(entry, q);
    if (auto* q = As<proto::UpdateDirectoryCatalogRequest>(*request); q != nullptr && !random_.OneIn(4)) {
      q->Clear();
      q->set_inode_id(inode);
      proto::Snapshot& snapshot = *(random_.OneIn(4) ? q->add_remove() : q->add_add());
      snapshot.set_id(cut_);
      snapshot.set_name(AnyName());
      if (random_.OneIn(8)) random_.Corrupt(&snapshot);
    }
    // A real proof must be useless for any other inode.
    if (auto* q = As<proto::CloneEntriesRequest>(*request)) {
      for (auto& source : *q->mutable_entry()) {
        random_.OneIn(2) ? source.clear_proof() : source.mutable_proof()->CopyFrom(proof_);
        if (source.has_proof() && random_.OneIn(2))
          source.mutable_proof()->set_inode_id(AnyEntry(false).inode);
      }
    }
    if (auto* q = As<proto::RunTransactionRequest>(*request)) {
      q->set_source_mac(proof_.mac());
      const MetaCall nested = random_.OneIn(20) ? AnyCall() : random_.OneOf(kTransactional);
      if (!random_.OneIn(8)) q->set_reserved_inode_id(nested == kCreate || random_.OneIn(8) ? reserved_ : 0);
      if (!random_.OneIn(8)) q->clear_snapshot_id();
      inode = Nest("RunTransaction", nested, entry, q);
      if (nested == kLink) inode = entry.inode;
    }
    return {request, inode};
  }
  void SendRandom(MetaCall call, const Entry& entry) {
    const auto [request, inode] = Generate(call, entry);
    Partition& at = random_.OneIn(20) ? partitions_[random_.Below(partitions_.size())] : PartitionFor(inode);
    Send(at, call, request, /*valid_header=*/!random_.OneIn(20));
  }

  struct Count {
    uint64_t sent = 0, accepted = 0;
  };
  const char* FindNeverAccepted() {
    for (const char* name : kMustBeAccepted) {
      if (counts_[name].accepted == 0) return name;
    }
    return nullptr;
  }
  Count& NestedCount(std::string_view outer, uint32_t method) {
    const MetaMethod* inner = metaserver::FindMetaMethod(static_cast<uint16_t>(method));
    return counts_[fmt::format("{}/{}", outer, inner != nullptr ? inner->name : "unknown")];
  }

  RandomMessages random_;
  const FsId fs_;
  const Entry top_;
  std::vector<Partition> partitions_;
  std::string token_;
  Pool own_, foreign_;
  uint64_t reserved_ = 0;  // The last inode that was reserved for a transaction.
  uint32_t cut_ = 0;       // The last cut and the last proof that it has received.
  proto::SubtreeProof proof_;
  uint64_t sent_ = 0, in_flight_ = 0;
  bool returns_delegations_ = true;
  std::map<std::string, Count> counts_;  // A nested operation is counted as "OUTER/INNER".
  net::AsioLoop loop_;
  std::map<std::string, std::unique_ptr<net::Client>> clients_;  // By address.
};

int Run(const std::vector<std::string>& args) {
  if (args.size() < 7) Die("expected SEED REQUESTS FS_ID TOP_INODE TOKEN FULL_TOKEN COPYSET=ADDRESS...");
  std::vector<Partition> partitions;
  for (const std::string& arg : std::span(args).subspan(6))
    partitions.push_back(
        {static_cast<uint32_t>(partitions.size()), std::stoull(arg), arg.substr(arg.find('=') + 1)});
  HostileTenant tenant(std::stoull(args[0]), FsId(static_cast<uint32_t>(std::stoul(args[2]))),
                       std::stoull(args[3]), partitions);
  tenant.Survey(args[5]);
  tenant.Attack(args[4], std::stoull(args[1]));
  return 0;
}

}  // namespace
}  // namespace curvefs::test

int main(int argc, char** argv) {
  return curvefs::test::Run({argv + 1, argv + argc});
}
