// The rules by which a cluster changes its etcd members and replaces its authority. The functions do no I/O.
// They derive each step from the current state alone, so any host can continue after a crash. See
// docs/design/cluster.md.
#pragma once

#include <cstdint>
#include <functional>
#include <string>

#include "common/base/status.h"
#include "meta/proto/etcd.pb.h"
#include "meta/proto/membership.pb.h"
#include "tools/server/processes.h"

namespace curvefs::server {

inline constexpr uint16_t kDefaultPort = 8300, kPortsPerHost = 8;
// The first two ports are for clients, and the next two for other hosts.
HostPorts PortsOf(const proto::Host& host);
std::string EtcdPeerAddress(const proto::Host& host);
// Accepts a name or an address. Returns null if there is no such host.
const proto::Host* FindHost(const proto::Membership& membership, const std::string& name);

using EtcdMembers = google::protobuf::RepeatedPtrField<etcdserverpb::Member>;
// Records in the hosts which members etcd has. Returns true if that has changed them.
bool RecordEtcdMembers(const EtcdMembers& members, proto::Membership* membership);

struct EtcdChange {
  enum Kind { kNone, kAddLearner, kPromote, kRemove } kind = kNone;
  uint64_t id = 0;     // Not for kAddLearner.
  std::string peer{};  // For kAddLearner, HOST:PORT. Otherwise only for the log.
};
// Returns the next step toward three voters on hosts that are not leaving. RecordEtcdMembers must have been
// applied.
EtcdChange NextEtcdChange(const EtcdMembers& members, const proto::Membership& membership);
// Returns true if etcd would have a quorum after the removal of this host.
bool EtcdCanSpare(const proto::Membership& membership, const proto::Host& host);
// Returns true if the host is a voter that is not leaving, and if it has reported that its MDS runs.
bool CanLead(const proto::Host& host);

// Creates the certificate authorities, or replaces them. The old ones stay trusted until AdvanceRotation.
Status ReplaceAuthorities(proto::Membership* membership);
// Stops trusting the old certificate authorities once the hosts have switched to the new ones, and then
// restarts the hosts one at a time. Returns true if it has changed the membership.
bool AdvanceRotation(proto::Membership* membership, const std::function<bool()>& may_restart);
// Returns what the rotation is waiting for, or an empty string if it is complete.
std::string DescribeRotation(const proto::Membership& membership);

}  // namespace curvefs::server
