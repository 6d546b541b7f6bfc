// Helpers that turn a function on protobuf messages into a MetaMethod. For use in this directory only.
//
//   Status Lookup(const MetaTarget&, const meta::Reader&, const proto::LookupRequest&,
//   proto::LookupResponse*); MetaMethod method = Method(MetaCall::kLookup, &Lookup);
//
// A function that takes a Reader runs as a read, and one that takes a Txn as a mutation. It must not set the
// response header.
#pragma once

#include <google/protobuf/arena.h>

#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>

#include "meta/model/object_grants.h"
#include "meta/model/subtree.h"
#include "meta/model/volume_space.h"
#include "meta/proto/meta_methods.h"
#include "meta/proto/meta_wire.h"
#include "meta/proto/request_size.h"
#include "server/metaserver/handlers/confinement.h"
#include "server/metaserver/handlers/handlers.h"
#include "server/metaserver/handlers/leases.h"

namespace curvefs::metaserver {

using proto::MetaCall;

// Returns kNotPermitted if the request names a session that was opened with another token. Only the leader
// knows the sessions, so a request that waits for leadership must be checked again when it runs.
Status CheckSessionOwner(const MetaTarget& target, const proto::RequestHeader& header);

// Returns the identity of the sessions that use `token`, or 0 if it is empty.
uint64_t PrincipalOf(const std::string& token);

// Extends the lease of the request's session. Returns kFenced if the session has expired.
Status TouchSession(const MetaTarget& target, const proto::RequestHeader& header);

// Returns the kTooBig error for a request with more than `limit` of `items`, such as "inodes".
Status TooManyItems(std::string_view items, size_t limit);

// Checks a request, and sets `target->fs` and `target->principal` from its header.
Status AdmitRequest(const google::protobuf::Message& request, const proto::RequestHeader& header,
                    MetaTarget* target);

// Sets ResponseHeader.has_quotas in an encoded response, if the file system has any.
std::string WithQuotaHint(const MetaTarget& target, std::string encoded);

// Returns a callback that sends an encoded response or an error.
SessionManager::Done ReplySender(const MetaTarget& target, ReplyCallback reply);

// Encodes the response to a read and grants read leases if the client wants them. A lookup that fails with
// kNotFound gets a lease too, so that the client can cache the negative result.
template <typename Request, typename Response>
Result<std::string> EncodeReadReply(const MetaTarget& target, const Request& request, const Status& s,
                                    Response* response) {
  if constexpr (requires { LeasedPartsOf(request, *response); }) {
    const LeasedParts parts = LeasedPartsOf(request, *response);
    if (s.ok()) RETURN_IF_ERROR(CheckDirectoriesCurrent(target, parts));
    constexpr bool kIsLookup = std::is_same_v<Request, proto::LookupRequest>;
    if (request.header().wants_leases() && (s.ok() || (kIsLookup && s.code() == Code::kNotFound))) {
      if (!s.ok()) {
        response->Clear();
        response->mutable_header()->set_status(ToWire(s.code()));
        response->mutable_header()->set_message(s.message());
      }
      GrantLeases(target, request.header(), s.ok() ? parts : LeasedPartsOf(request, *response),
                  response->mutable_header());
      return response->SerializeAsString();
    }
  }
  if (!s.ok()) return Fail(s);
  return response->SerializeAsString();
}

// Runs `f` as a linearizable read. That also suits state that exists only in the leader's memory, because a
// deposed leader must neither report a session as expired nor record an open file.
template <typename Request, typename Response>
void RunRead(Status (*f)(const MetaTarget&, const meta::Reader&, const Request&, Response*),
             const MetaTarget& target, std::shared_ptr<Request> request, ReplyCallback reply,
             RequestMode mode) {
  if constexpr (std::is_same_v<Request, proto::LookupRequest>) {
    mode = {.on_delegation = OnDelegation::kHide, .directory = InodeId(request->parent_inode_id())};
  } else if constexpr (std::is_same_v<Request, proto::ReadDirRequest>) {
    mode = {.on_delegation = OnDelegation::kHide, .directory = InodeId(request->dir_inode_id())};
  }
  // With one type for all methods, the pipeline is compiled only once.
  std::function<Result<std::string>(const meta::Reader&)> read =
      [f, target, request](const meta::Reader& reader) -> Result<std::string> {
    RETURN_IF_ERROR(CheckSessionOwner(target, request->header()));
    RETURN_IF_ERROR(CheckInSubtree(target, reader, request.get()));
    // A listing allocates tens of thousands of small messages and frees them together.
    google::protobuf::ArenaOptions options;
    options.start_block_size = 1 << 10;
    options.max_block_size = 64 << 10;
    google::protobuf::Arena arena(options);
    auto* response = google::protobuf::Arena::CreateMessage<Response>(&arena);
    const Status s = f(target, reader, *request, response);
    return EncodeReadReply(target, *request, s, response);
  };
  target.copyset->Read(target.fs, std::move(read), ReplySender(target, std::move(reply)), mode,
                       request->header().session_id());
}

// If the request has an open_order, records the inode that it created as open in the session. This also
// applies to a response from the reply cache, which a previous leader may have produced.
template <typename Request, typename Response>
Status RecordCreatedAsOpen(const MetaTarget& target, const Request& request, const std::string& encoded) {
  if constexpr (requires { request.open_order(); }) {
    if (request.open_order() == 0) return {};
    Response response;
    if (!response.ParseFromString(encoded)) return Code::kCorrupt;
    // A client can reuse a sequence number, so the cached response may belong to any method. Check the inode.
    proto::GetXattrRequest probe;
    probe.set_inode_id(response.inode().inode_id());
    RETURN_IF_ERROR(CheckInSubtree(target, target.copyset->ProposedState(target.fs), &probe));
    const InodeRef created{target.fs, InodeId(response.inode().inode_id())};
    RETURN_IF_ERROR(target.copyset->session_table().RecordOpen(request.header().session_id(), created,
                                                               request.open_order()));
    target.copyset->orphans().UpdateCharge(created);
  }
  return {};
}

// Returns a callback that replies only when other sessions have dropped the pages that `session` has changed.
// With `skip`, it sets AppendChunksResponse.has_notices instead.
ReplyCallback ReplyAfterNotices(const MetaTarget& target, uint64_t session, ReplyCallback reply,
                                bool skip = false);

// Runs `f` as a mutation: exactly once if the request has a session, and otherwise each time it arrives.
template <typename Response, typename Request, typename F>
void RunMutation(F f, const MetaTarget& target, std::shared_ptr<Request> request, ReplyCallback reply,
                 RequestMode mode = kClientRequest) {
  SessionManager::Evaluate evaluate = [f = std::move(f), request,
                                       target](meta::Txn& txn) -> Result<std::string> {
    ASSIGN_OR_RETURN(const InodeId top, Confine(target, txn, request->header().session_id(), request.get()));
    Response response;
    RETURN_IF_ERROR(f(target, txn, *request, &response));
    RETURN_IF_ERROR(meta::ConsumeReservations(txn));
    if (top) RETURN_IF_ERROR(meta::AnchorOrphans(txn, top));
    if (top) RETURN_IF_ERROR(meta::ConsumeObjectGrants(txn, target.principal));
    return response.SerializeAsString();
  };
  const proto::RequestHeader& header = request->header();
  bool skip_notices = false;
  if constexpr (requires { request->skip_notices(); }) skip_notices = request->skip_notices();
  reply = ReplyAfterNotices(target, header.session_id(), std::move(reply), skip_notices);
  if (header.session_id() == 0 || (target.peer && header.sequence() == 0)) {
    mode.on_behalf_of = header.session_id();
    if constexpr (requires { request->open_order(); }) {
      if (request->open_order() != 0)
        return reply(FailureOf(target, {Code::kInvalid, "open_order requires a session"}));
    }
    auto mutate = [target, evaluate, deliver = ReplySender(target, std::move(reply)), mode] {
      target.copyset->Mutate(target.fs, evaluate, deliver, mode);
    };
    return target.copyset->pins().WhenResumed(mutate);
  }
  auto deliver = [target, request, reply = std::move(reply)](Result<std::string> encoded) {
    const Status s =
        encoded ? RecordCreatedAsOpen<Request, Response>(target, *request, *encoded) : encoded.error();
    reply(s.ok() ? WithQuotaHint(target, *std::move(encoded)) : FailureOf(target, s));
  };
  target.copyset->MutateOnce(target.fs,
                             {.session = header.session_id(),
                              .sequence = header.sequence(),
                              .acknowledged = header.acknowledged(),
                              .withdraw = header.withdraw()},
                             std::move(evaluate), std::move(deliver), mode);
}

// Returns a method that parses and checks a request, and then calls handle(target, request, reply). By
// default, it has the name of its request type.
template <typename Request, typename Handle>
MetaMethod MakeMethod(MetaCall call, bool mutates, Handle handle, std::string_view name = {}) {
  const std::string_view type = Request::descriptor()->name();
  auto run = [handle](MetaTarget target, std::string_view bytes, ReplyCallback reply) {
    auto request = std::make_shared<Request>();
    Status s = proto::ParseRequest(bytes, request.get());
    if (s.ok()) s = AdmitRequest(*request, request->header(), &target);
    if (!s.ok()) return reply(FailureOf(target, s));
    handle(target, std::move(request), std::move(reply));
  };
  return {std::to_underlying(call), name.empty() ? type.substr(0, type.rfind("Request")) : name, mutates,
          run};
}

// For a handler that sends the reply itself.
template <typename Request>
MetaMethod CustomMethod(MetaCall call, void (*f)(const MetaTarget&, std::shared_ptr<Request>, ReplyCallback),
                        bool mutates, std::string_view name = {}) {
  return MakeMethod<Request>(call, mutates, f, name);
}

template <typename State, typename Request, typename Response>
MetaMethod Method(MetaCall call, Status (*f)(const MetaTarget&, State&, const Request&, Response*),
                  RequestMode mode = kClientRequest) {
  auto handle = [f, mode](const MetaTarget& target, std::shared_ptr<Request> request, ReplyCallback reply) {
    if constexpr (std::is_const_v<State>) {
      RunRead(f, target, std::move(request), std::move(reply), mode);
    } else {
      RunMutation<Response>(f, target, std::move(request), std::move(reply), mode);
    }
  };
  return MakeMethod<Request>(call, /*mutates=*/!std::is_const_v<State>, handle);
}

namespace calls {

using meta::Reader;
using meta::Txn;

// The methods that each source file implements.
std::vector<MetaMethod> NameMethods();
std::vector<MetaMethod> InodeMethods();
std::vector<MetaMethod> DelegationMethods();
std::vector<MetaMethod> FreedMethods();
std::vector<MetaMethod> LockMethods();
std::vector<MetaMethod> SessionMethods();
std::vector<MetaMethod> SnapshotMethods();
std::vector<MetaMethod> TransactionMethods();
std::vector<MetaMethod> UsageMethods();
std::vector<MetaMethod> SpaceMethods();
std::vector<MetaMethod> RepairMethods();

// Returns kAccessDenied unless the proof shows that its inode was below `top` in the snapshot.
Status CheckProof(const Reader& reader, SnapshotId snapshot, InodeId top, const proto::SubtreeProof& proof);

// These also run as parts of delegated batches and of transactions.
Status AppendChunks(const MetaTarget&, Txn&, const proto::AppendChunksRequest&, proto::AppendChunksResponse*);
Status ReplaceChunks(const MetaTarget&, Txn&, const proto::ReplaceChunksRequest&,
                     proto::ReplaceChunksResponse*);
Status LendRange(const MetaTarget&, Txn&, const proto::LendRangeRequest&, proto::LendRangeResponse*);
Status BorrowRange(const MetaTarget&, Txn&, const proto::BorrowRangeRequest&, proto::BorrowRangeResponse*);

}  // namespace calls
}  // namespace curvefs::metaserver
