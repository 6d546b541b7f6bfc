#include "tools/server/membership.h"

#include <algorithm>
#include <random>

#include "common/base/format.h"
#include "common/net/authority.h"
#include "common/net/hello.h"

namespace curvefs::server {
namespace {

using proto::Host;

constexpr ptrdiff_t kEtcdVoters = 3;

bool IsAlive(const Host& host) {
  return host.report().heard() && !host.report().silent();
}

bool IsStayingVoter(const Host& host) {
  return host.role() == Host::VOTER && !host.leaving();
}

template <typename Predicate>
const Host* FindHostIf(const proto::Membership& membership, Predicate matches) {
  const auto found = std::ranges::find_if(membership.host(), matches);
  return found != membership.host().end() ? &*found : nullptr;
}

// Returns a host that can get an etcd member, preferably in a zone that has none.
const Host* FindSpareHost(const proto::Membership& membership) {
  const auto is_spare = [](const Host& host) {
    return host.role() == Host::METASERVER && !host.leaving() && !host.reinstalled() && host.report().ready();
  };
  const Host* apart = FindHostIf(membership, [&](const Host& host) {
    return is_spare(host) && !FindHostIf(membership, [&](const Host& other) {
             return IsStayingVoter(other) && other.zone() == host.zone();
           });
  });
  return apart != nullptr ? apart : FindHostIf(membership, is_spare);
}

const Host* FindHostWithOldCertificates(const proto::Membership& membership, bool with_silent_voters) {
  return FindHostIf(membership, [&](const Host& host) {
    return host.report().generation() != membership.generation() &&
           (!host.report().silent() || (with_silent_voters && host.role() == Host::VOTER));
  });
}

// A restart can take longer than a host may be silent, and the host then loses its turn.
const Host* FindHostToRestart(const proto::Membership& membership) {
  const auto must_restart = [&](const Host& host) {
    return IsAlive(host) && host.report().sole_generation() != membership.sole_generation();
  };
  const Host* current = FindHost(membership, membership.restarting_host());
  return current != nullptr && must_restart(*current) ? current : FindHostIf(membership, must_restart);
}

}  // namespace

HostPorts PortsOf(const Host& host) {
  const auto at = [base = net::ParseAddress(host.address()).value_or(net::Address()).port](int offset) {
    return static_cast<uint16_t>(base + offset);
  };
  return {at(0), at(1), at(2), at(3), at(4), at(5), at(6), at(kPortsPerHost - 1)};
}

std::string EtcdPeerAddress(const Host& host) {
  const std::string machine = net::ParseAddress(host.address()).value_or(net::Address()).host;
  return net::Address{machine, PortsOf(host).etcd_peer}.ToString();
}

const Host* FindHost(const proto::Membership& membership, const std::string& name) {
  return FindHostIf(membership,
                    [&](const Host& host) { return host.name() == name || host.address() == name; });
}

bool RecordEtcdMembers(const EtcdMembers& members, proto::Membership* membership) {
  bool changed = false;
  for (Host& host : *membership->mutable_host()) {
    const std::string before = host.SerializeAsString();
    const auto member = std::ranges::find_if(members, [&](const etcdserverpb::Member& m) {
      return std::ranges::any_of(
          m.peerurls(), [&](const std::string& url) { return url.ends_with("//" + EtcdPeerAddress(host)); });
    });
    const bool exists = member != members.end();
    host.set_reinstalled(exists && (host.reinstalled() || host.report().lost_etcd_id() == member->id()));
    const bool owns = exists && !host.reinstalled();
    host.set_role(!owns ? Host::METASERVER : member->islearner() ? Host::LEARNER : Host::VOTER);
    host.set_etcd_id(owns ? member->id() : 0);
    changed |= host.SerializeAsString() != before;
  }
  return changed;
}

bool CanLead(const Host& host) {
  return IsStayingVoter(host) && host.report().ready() && host.report().role() == Host::VOTER;
}

bool EtcdCanSpare(const proto::Membership& membership, const Host& host) {
  int others = 0, alive = 0;
  for (const Host& other : membership.host()) {
    if (other.role() != Host::VOTER || other.address() == host.address()) continue;
    ++others;
    alive += IsAlive(other);
  }
  return 2 * alive > others;
}

EtcdChange NextEtcdChange(const EtcdMembers& members, const proto::Membership& membership) {
  for (const etcdserverpb::Member& member : members) {
    if (!FindHostIf(membership, [&](const Host& host) { return host.etcd_id() == member.id(); }))
      return {EtcdChange::kRemove, member.id(), member.peerurls().empty() ? "" : member.peerurls(0)};
  }
  if (FindHostIf(membership,
                 [](const Host& host) { return !host.report().heard() && !host.report().silent(); }))
    return {};
  const auto change = [](EtcdChange::Kind kind, const Host* host) {
    return EtcdChange{kind, host->etcd_id(), EtcdPeerAddress(*host)};
  };
  const auto find_leaving = [&](bool alive) {
    return FindHostIf(membership, [&](const Host& host) {
      return host.role() == Host::VOTER && host.leaving() && IsAlive(host) == alive &&
             EtcdCanSpare(membership, host) && FindHostIf(membership, CanLead);
    });
  };
  // etcd adds no member while another is down, so a dead one goes first. A live one waits for its
  // replacement.
  if (const Host* dead = find_leaving(/*alive=*/false)) return change(EtcdChange::kRemove, dead);
  const ptrdiff_t staying = std::ranges::count_if(membership.host(), IsStayingVoter);
  const Host* spare = FindSpareHost(membership);
  if (const Host* learner =
          FindHostIf(membership, [](const Host& host) { return host.role() == Host::LEARNER; })) {
    if (learner->leaving() || !IsAlive(*learner) || staying >= kEtcdVoters)
      return change(EtcdChange::kRemove, learner);
    // Two voters are less available than one, so the second waits until a third can follow.
    if (staying != 1 || spare != nullptr) return change(EtcdChange::kPromote, learner);
  } else if (staying < kEtcdVoters && spare != nullptr) {
    return change(EtcdChange::kAddLearner, spare);
  }
  const Host* live = find_leaving(/*alive=*/true);
  return live != nullptr ? change(EtcdChange::kRemove, live) : EtcdChange();
}

Status ReplaceAuthorities(proto::Membership* membership) {
  constexpr auto kAuthorityLifetime = std::chrono::years(100);
  membership->set_generation(membership->generation() + 1);
  membership->set_rotated_s(membership->now_s());
  proto::Authorities& all = *membership->mutable_authorities();
  for (proto::AuthorityKeys* keys : {all.mutable_cluster(), all.mutable_etcd()}) {
    const net::Authority old{keys->key(), keys->root(), keys->chain()};
    const std::string name =
        fmt::format("CurveFS {} {:08x}", membership->generation(), std::random_device()());
    ASSIGN_OR_RETURN(const auto made,
                     net::Authority::Create(name, kAuthorityLifetime, old.key.empty() ? nullptr : &old));
    keys->set_previous_roots(old.root + keys->previous_roots());
    keys->set_key(made.key);
    keys->set_root(made.root);
    keys->set_chain(made.chain);
  }
  return {};
}

bool AdvanceRotation(proto::Membership* membership, const std::function<bool()>& may_restart) {
  if (membership->rotated_s() != 0) {
    if (membership->now_s() - membership->rotated_s() < membership->refresh_s() ||
        FindHostWithOldCertificates(*membership, /*with_silent_voters=*/false))
      return false;
    membership->clear_rotated_s();
    membership->mutable_authorities()->mutable_cluster()->clear_previous_roots();
    return true;
  }
  if (membership->sole_generation() != membership->generation()) {
    // If a voter returned with a certificate that etcd rejects, etcd could lack the majority to give it a new
    // one.
    if (FindHostWithOldCertificates(*membership, /*with_silent_voters=*/true)) return false;
    membership->set_sole_generation(membership->generation());
    membership->mutable_authorities()->mutable_etcd()->clear_previous_roots();
    membership->clear_restarting_host();
    return true;
  }
  const Host* host = FindHostToRestart(*membership);
  const bool continues = host != nullptr && host->address() == membership->restarting_host();
  const std::string next = continues || (host != nullptr && may_restart()) ? host->address() : "";
  return std::exchange(*membership->mutable_restarting_host(), next) != next;
}

std::string DescribeRotation(const proto::Membership& membership) {
  if (membership.sole_generation() != membership.generation()) {
    const Host* host = FindHostWithOldCertificates(membership, /*with_silent_voters=*/true);
    return fmt::format("waiting until {} the new authority",
                       host ? host->name() + " has" : "the clients have");
  }
  const Host* host = FindHostToRestart(membership);
  if (host != nullptr)
    return fmt::format("restarting the servers on {}, once etcd and all copysets are healthy", host->name());
  const bool unknown =
      FindHostIf(membership, [](const Host& h) { return !h.report().heard() && !h.report().silent(); });
  return unknown ? "waiting for the hosts to report" : "";
}

}  // namespace curvefs::server
