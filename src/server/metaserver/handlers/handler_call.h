// Helpers that turn a function on protobuf messages into a handler. For use in this directory only.
//
//   Status Lookup(const meta::Reader&, const proto::LookupRequest&, proto::LookupResponse*);
//   constexpr auto handler = Run<&Lookup>;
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
#include "meta/proto/meta_wire.h"
#include "meta/proto/request_size.h"
#include "server/metaserver/handlers/confinement.h"
#include "server/metaserver/handlers/handlers.h"
#include "server/metaserver/handlers/leases.h"

namespace curvefs::metaserver {

// Returns an error if the request is for a file system that the token or this copyset does not cover.
Status CheckHeader(const MetaTarget& target, const proto::RequestHeader& header);

// Returns the first 64 bits of the SHA-256 of the request's token, or 0 if it has no token.
uint64_t PrincipalOf(const proto::RequestHeader& header);

// Returns kNotPermitted if the request names a session that was opened with another token. Only the leader
// knows the sessions, so a request that waits for leadership must be checked again when it runs.
Status CheckSessionOwner(const MetaTarget& target, const proto::RequestHeader& header);

// Extends the lease of the request's session. Returns kFenced if the session has expired.
Status TouchSession(const MetaTarget& target, const proto::RequestHeader& header);

// Returns the kTooBig error for a request with more than `limit` of `items`, such as "inodes".
Status TooManyItems(std::string_view items, size_t limit);

// Parses and checks a request, and sets `target.fs` and `target.principal` from it. On failure, sends the
// error response and returns null.
template <typename Request>
std::shared_ptr<Request> Decode(MetaTarget& target, std::string_view bytes, const ReplyCallback& reply) {
  auto request = std::make_shared<Request>();
  Status s = proto::ParseRequest(bytes, request.get());
  if (s.ok()) s = CheckHeader(target, request->header());
  target.principal = PrincipalOf(request->header());
  if (s.ok()) s = CheckSessionOwner(target, request->header());
  if (s.ok()) s = CheckMayCall(target, *request);
  if (!s.ok()) {
    reply(FailureOf(target, s));
    return nullptr;
  }
  target.fs = FsId(request->header().fs_id());
  return request;
}

// Sets ResponseHeader.has_quotas in an encoded response, if the file system has any.
std::string WithQuotaHint(const MetaTarget& target, std::string encoded);

// Returns a callback that sends an encoded response or an error.
inline auto ReplySender(const MetaTarget& target, ReplyCallback reply) {
  return [target, reply = std::move(reply)](Result<std::string> encoded) {
    reply(encoded ? WithQuotaHint(target, *std::move(encoded)) : FailureOf(target, encoded.error()));
  };
}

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

// Returns the mode for a request that has no hand-written way of running.
template <typename Request>
RequestMode ModeOf(const Request& request) {
  if constexpr (std::is_same_v<Request, proto::LookupRequest>) {
    return {.on_delegation = OnDelegation::kHide, .directory = InodeId(request.parent_inode_id())};
  } else if constexpr (std::is_same_v<Request, proto::ReadDirRequest>) {
    return {.on_delegation = OnDelegation::kHide, .directory = InodeId(request.dir_inode_id())};
  } else if constexpr (std::is_same_v<Request, proto::GetInodesRequest>) {
    return {.on_delegation = OnDelegation::kHide};
  } else if constexpr (std::is_same_v<Request, proto::ListTrashRequest> ||
                       std::is_same_v<Request, proto::PeekInodeRequest>) {
    return {.on_delegation = OnDelegation::kIgnore};
  } else {
    return kClientRequest;
  }
}

// A listing allocates tens of thousands of small messages and frees them together, so reads use an arena.
inline google::protobuf::ArenaOptions ReadArenaOptions() {
  google::protobuf::ArenaOptions options;
  options.start_block_size = 1 << 10;
  options.max_block_size = 64 << 10;
  return options;
}

template <typename Request, typename Response>
void RunCall(Status (*f)(const meta::Reader&, const Request&, Response*), MetaTarget target,
             std::string_view bytes, ReplyCallback reply) {
  auto request = Decode<Request>(target, bytes, reply);
  if (!request) return;
  target.copyset->Read(
      target.fs,
      [f, target, request](const meta::Reader& reader) -> Result<std::string> {
        RETURN_IF_ERROR(CheckSessionOwner(target, request->header()));
        RETURN_IF_ERROR(CheckInSubtree(target, reader, request.get()));
        google::protobuf::Arena arena(ReadArenaOptions());
        auto* response = google::protobuf::Arena::CreateMessage<Response>(&arena);
        const Status s = f(reader, *request, response);
        return EncodeReadReply(target, *request, s, response);
      },
      ReplySender(target, std::move(reply)), ModeOf(*request), request->header().session_id());
}

// Runs `f` on state that exists only in the leader's memory, such as sessions and open files. It runs as a
// linearizable read, because a deposed leader must neither report a session as expired nor record an open
// file.
template <typename Request, typename Response>
void RunAtLeader(Status (*f)(const MetaTarget&, const meta::Reader&, const Request&, Response*),
                 MetaTarget target, std::string_view bytes, ReplyCallback reply,
                 RequestMode mode = kClientRequest) {
  auto request = Decode<Request>(target, bytes, reply);
  if (!request) return;
  target.copyset->Read(
      target.fs,
      [f, target, request](const meta::Reader& reader) -> Result<std::string> {
        RETURN_IF_ERROR(CheckSessionOwner(target, request->header()));
        RETURN_IF_ERROR(CheckInSubtree(target, reader, request.get()));
        Response response;
        const Status s = f(target, reader, *request, &response);
        return EncodeReadReply(target, *request, s, &response);
      },
      ReplySender(target, std::move(reply)), mode, request->header().session_id());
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

// Runs `f` as a mutation: exactly once if the request has a session, and otherwise each time it arrives.
template <typename Request, typename Response>
void RunMutation(std::function<Status(meta::Txn&, const Request&, Response*)> f, MetaTarget target,
                 std::string_view bytes, ReplyCallback reply, RequestMode mode = kClientRequest) {
  auto request = Decode<Request>(target, bytes, reply);
  if (!request) return;
  auto evaluate = [f = std::move(f), request, target](meta::Txn& txn) -> Result<std::string> {
    ASSIGN_OR_RETURN(const InodeId top, Confine(target, txn, request->header().session_id(), request.get()));
    Response response;
    RETURN_IF_ERROR(f(txn, *request, &response));
    RETURN_IF_ERROR(meta::ConsumeReservations(txn));
    if (top) RETURN_IF_ERROR(meta::AnchorOrphans(txn, top));
    if (top) RETURN_IF_ERROR(meta::ConsumeObjectGrants(txn, target.principal));
    return response.SerializeAsString();
  };
  const proto::RequestHeader& header = request->header();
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

template <typename Request, typename Response>
void RunCall(Status (*f)(meta::Txn&, const Request&, Response*), const MetaTarget& target,
             std::string_view bytes, ReplyCallback reply) {
  constexpr bool kAccessTimes = std::is_same_v<Request, proto::TouchInodesRequest>;
  RunMutation<Request, Response>(f, target, bytes, std::move(reply),
                                 kAccessTimes ? kAccessTimeRequest : kClientRequest);
}

template <auto F>
void Run(const MetaTarget& target, std::string_view bytes, ReplyCallback reply) {
  RunCall(F, target, bytes, std::move(reply));
}

}  // namespace curvefs::metaserver
