// How a row of MetaMethods is made from a function on messages: for handlers_*.cc only.
//
//   Status Lookup(const meta::Reader&, const proto::LookupRequest&, proto::LookupResponse*);
//   constexpr auto row = Run<&Lookup>;
//
// A function with a Reader is a read, one with a Txn a change. It leaves the header of the response alone.
#pragma once

#include <google/protobuf/arena.h>

#include <functional>
#include <memory>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>

#include "meta/object_grants.h"
#include "meta/subtree.h"
#include "metaserver/handlers/confinement.h"
#include "metaserver/handlers/handlers.h"
#include "metaserver/handlers/leases.h"
#include "proto/meta_wire.h"
#include "proto/request_size.h"

namespace curvefs::metaserver {

// Whether this copyset is meant, and can answer.
Status CheckHeader(const MetaTarget& target, const proto::RequestHeader& header);

// Returns the first 64 bits of the SHA-256 of the request's token, or 0 if it has no token.
uint64_t PrincipalOf(const proto::RequestHeader& header);

// Returns kNotPermitted if the request names a session that was opened with another token. Only the leader
// knows the sessions, so a request that waits for leadership must be checked again when it runs.
Status CheckSessionOwner(const MetaTarget& target, const proto::RequestHeader& header);

// From here on `target` is the file system that the request is for.
template <typename Request>
std::shared_ptr<Request> Decode(MetaTarget& target, std::string_view bytes, const Answer& answer) {
  auto request = std::make_shared<Request>();
  Status s = proto::ParseRequest(bytes, request.get());
  if (s.ok()) s = CheckHeader(target, request->header());
  target.principal = PrincipalOf(request->header());
  if (s.ok()) s = CheckSessionOwner(target, request->header());
  if (s.ok() && target.subdir) s = CheckConfinedCall(*request);
  if (!s.ok()) {
    answer(FailureOf(target, s));
    return nullptr;
  }
  target.fs = FsId(request->header().fs_id());
  return request;
}

// To a client that takes early answers: what is committed, whether this answer is, and what it owes. A part
// of a header, behind the answer: the two become one when they are parsed.
inline std::string WithEarly(const MetaTarget& target, const proto::RequestHeader& in, std::string encoded) {
  if (!in.early()) return encoded;
  proto::CloseSessionResponse any;
  proto::ResponseHeader* header = any.mutable_header();
  const ReplicatedCopyset& copyset = *target.copyset;
  if (!target.group->leads()) return encoded;
  header->set_term(copyset.office());
  header->set_committed_order(copyset.CommittedOrder(in.session_id()));
  if (copyset.OwesAgain(in.session_id())) header->set_reclaim_term(copyset.office());
  if (const auto* early = copyset.answering()) {
    header->set_early_order(early->order);
    header->set_evaluated_ns(early->at.ns);
  }
  return encoded += any.SerializeAsString();
}

// The target is copied: it is a few pointers, and what it points to outlives all calls on the loop.
template <typename Request>
auto Deliver(const MetaTarget& target, std::shared_ptr<Request> request, Answer answer) {
  return [target, request, answer = std::move(answer)](Result<std::string> encoded) {
    answer(WithEarly(target, request->header(),
                     encoded ? *std::move(encoded) : FailureOf(target, encoded.error())));
  };
}

// The encoded answer of a read, with leases if its client keeps any: also on that there is no such name.
template <typename Request, typename Response>
Result<std::string> Answered(const MetaTarget& target, const Request& request, const Status& s,
                             Response* response) {
  if constexpr (requires { PartsOf(request, *response); }) {
    constexpr bool kOfNames = std::is_same_v<Request, proto::LookupRequest>;
    if (request.header().keeps_leases() && (s.ok() || (kOfNames && s.code() == Code::kNotFound))) {
      if (!s.ok()) {
        response->Clear();
        response->mutable_header()->set_status(ToWire(s.code()));
        response->mutable_header()->set_message(s.message());
      }
      GiveLeases(target, request.header(), PartsOf(request, *response), response->mutable_header());
      return response->SerializeAsString();
    }
  }
  if (!s.ok()) return Fail(s);
  return response->SerializeAsString();
}

// A listing has tens of thousands of parts, made and forgotten together.
inline google::protobuf::ArenaOptions SmallParts() {
  google::protobuf::ArenaOptions options;
  options.start_block_size = 1 << 10;
  options.max_block_size = 64 << 10;
  return options;
}

template <typename Request, typename Response>
void RunCall(Status (*f)(const meta::Reader&, const Request&, Response*), MetaTarget target,
             std::string_view bytes, Answer answer) {
  auto request = Decode<Request>(target, bytes, answer);
  if (!request) return;
  target.copyset->Read(target.fs,
                       [f, target, request](const meta::Reader& reader) -> Result<std::string> {
                         RETURN_IF_ERROR(CheckSessionOwner(target, request->header()));
                         RETURN_IF_ERROR(CheckReach(target, reader, request.get()));
                         google::protobuf::Arena arena(SmallParts());
                         auto* response = google::protobuf::Arena::CreateMessage<Response>(&arena);
                         const Status s = f(reader, *request, response);
                         return Answered(target, *request, s, response);
                       },
                       Deliver(target, request, std::move(answer)), Locks::kKept,
                       {.session = request->header().session_id()});
}

// It is as if somebody else asked: what was answered early is to be committed.
template <typename Request>
bool Settles(const Request& request) {
  if constexpr (requires { request.settle(); }) return request.settle();
  return false;
}

// Answers with what `f` makes of the leader's memory. By way of a read: a leader that was deposed, and does
// not know it yet, must neither say that there is no such session nor take an open file down.
template <typename Request, typename Response>
void AtLeader(Status (*f)(const MetaTarget&, const meta::Reader&, const Request&, Response*),
              MetaTarget target, std::string_view bytes, Answer answer, Locks locks = Locks::kKept,
              bool first = false) {
  auto request = Decode<Request>(target, bytes, answer);
  if (!request) return;
  target.copyset->Read(target.fs,
                       [f, target, request](const meta::Reader& reader) -> Result<std::string> {
                         RETURN_IF_ERROR(CheckSessionOwner(target, request->header()));
                         RETURN_IF_ERROR(CheckReach(target, reader, request.get()));
                         Response response;
                         const Status s = f(target, reader, *request, &response);
                         return Answered(target, *request, s, &response);
                       },
                       Deliver(target, request, std::move(answer)), locks,
                       {.session = Settles(*request) ? 0 : request->header().session_id(), .first = first});
}

// What was made with an order (CreateRequest.open_order) is open in the session; also when the answer is a
// remembered one, given by another leader. Not when it is sent again that was answered early: the client may
// have closed it since, and says itself what it has open.
template <typename Request, typename Response>
Status NoteMade(const MetaTarget& target, const Request& request, const std::string& encoded) {
  if constexpr (requires { request.open_order(); }) {
    if (request.open_order() == 0 || request.header().replay()) return {};
    Response response;
    if (!response.ParseFromString(encoded)) return Code::kCorrupt;
    // What is remembered under its number may be the answer to any call.
    proto::GetXattrRequest look;
    look.set_inode_id(response.inode().inode_id());
    RETURN_IF_ERROR(CheckReach(target, target.copyset->Proposed(target.fs), &look));
    return target.copyset->NoteOpen(request.header().session_id(),
                                    {target.fs, InodeId(response.inode().inode_id())}, request.open_order());
  }
  return {};
}

// Changes that may be answered before they are committed: of one partition, and nothing but this session
// rests on them.
template <typename T, typename... Some>
constexpr bool kIsOneOf = (std::is_same_v<T, Some> || ...);
template <typename Request>
constexpr bool kMayBeEarly =
    kIsOneOf<Request, proto::CreateRequest, proto::LinkRequest, proto::UnlinkRequest,
             proto::RemoveDirectoryRequest, proto::RenameRequest, proto::UpdateInodeRequest,
             proto::SetXattrRequest, proto::RemoveXattrRequest, proto::AppendChunksRequest,
             proto::NewChunksRequest, proto::ZeroRangeRequest, proto::AllocateRequest,
             proto::TouchInodesRequest>;

template <typename Request, typename Response>
void RunChange(std::function<Status(meta::Txn&, const Request&, Response*)> f, MetaTarget target,
               std::string_view bytes, Answer answer, Locks locks = Locks::kKept) {
  auto request = Decode<Request>(target, bytes, answer);
  if (!request) return;
  auto evaluate = [f = std::move(f), request, target](meta::Txn& txn) -> Result<std::string> {
    ASSIGN_OR_RETURN(const InodeId top, Confine(target, txn, request->header().session_id(), request.get()));
    Response response;
    RETURN_IF_ERROR(f(txn, *request, &response));
    if (top) RETURN_IF_ERROR(meta::KeepOrphansInside(txn, top));
    if (top) RETURN_IF_ERROR(meta::ConsumeObjectGrants(txn, target.principal));
    return response.SerializeAsString();
  };
  const proto::RequestHeader& header = request->header();
  if (header.replay_term() != 0 && target.group->leads() && header.replay_term() != target.copyset->office())
    return answer(FailureOf(target, {Code::kUnavailable, "it was sent again to a leader before this one"}));
  if (header.session_id() == 0) {
    if constexpr (requires { request->open_order(); }) {
      if (request->open_order() != 0)
        return answer(FailureOf(target, {Code::kInvalid, "only a session has files open"}));
    }
    auto change = [target, evaluate, deliver = Deliver(target, request, std::move(answer)), locks] {
      target.copyset->Change(target.fs, evaluate, deliver, locks);
    };
    return target.copyset->pins().WhenResumed(change);
  }
  auto deliver = [target, request, answer = std::move(answer)](Result<std::string> encoded) {
    const Status s = encoded ? NoteMade<Request, Response>(target, *request, *encoded) : encoded.error();
    answer(WithEarly(target, request->header(), s.ok() ? *std::move(encoded) : FailureOf(target, s)));
  };
  // A client goes on using its object ids after a failover, so their grant must be committed first.
  const bool grants = std::is_same_v<Request, proto::NewChunksRequest> && target.subdir != nullptr;
  target.copyset->MutateOnce(
      target.fs,
      {.session = header.session_id(),
       .sequence = header.sequence(),
       .acknowledged = header.acknowledged(),
       .early = header.early() && kMayBeEarly<Request> && locks == Locks::kKept && !grants,
       .replay = header.replay(),
       .at = {header.evaluated_ns()},
       .withdraw = header.withdraw()},
      std::move(evaluate), std::move(deliver), locks);
}

template <typename Request, typename Response>
void RunCall(Status (*f)(meta::Txn&, const Request&, Response*), const MetaTarget& target,
             std::string_view bytes, Answer answer) {
  RunChange<Request, Response>(f, target, bytes, std::move(answer));
}

template <auto F>
void Run(const MetaTarget& target, std::string_view bytes, Answer answer) {
  RunCall(F, target, bytes, std::move(answer));
}

}  // namespace curvefs::metaserver
