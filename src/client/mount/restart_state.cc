#include "client/mount/restart_state.h"

#include <sys/shm.h>

#include <algorithm>
#include <array>
#include <atomic>
#include <cerrno>
#include <type_traits>

#include "common/base/format.h"
#include "common/base/inode_number.h"
#include "meta/proto/mount.pb.h"

namespace curvefs::mount {
namespace {

using config::MountConfig;

// A list of pairs in shared memory. A pair is complete before it is counted.
template <uint64_t kCapacity>
struct PairList {
  std::atomic<uint64_t> size;
  struct {
    std::atomic<uint64_t> key, value;
  } items[kCapacity];

  void Append(uint64_t key, uint64_t value) {
    if (size == kCapacity) return;
    items[size].key = key;
    items[size].value = value;
    ++size;
  }
};

void ValueToWire(uint64_t value, proto::MountState::Option* out) {
  out->set_number(value);
}
void ValueToWire(Duration value, proto::MountState::Option* out) {
  out->set_number(static_cast<uint64_t>(std::chrono::nanoseconds(value).count()));
}
void ValueToWire(const std::string& value, proto::MountState::Option* out) {
  out->set_text(value);
}

template <typename T>
void ValueFromWire(const proto::MountState::Option& in, T* value) {
  if constexpr (std::is_same_v<T, std::string>) {
    *value = in.text();
  } else if constexpr (std::is_same_v<T, Duration>) {
    *value = std::chrono::nanoseconds(in.number());
  } else {
    *value = static_cast<T>(in.number());
  }
}

void LockToWire(InodeId inode, const meta::FileLock& lock, proto::MountHandover::Lock* out) {
  out->set_inode(inode.value);
  out->set_kind(static_cast<uint32_t>(lock.kind));
  out->set_type(static_cast<uint32_t>(lock.type));
  out->set_owner(lock.owner);
  out->set_begin(lock.begin);
  out->set_last(lock.last);
  out->set_pid(lock.pid);
  out->set_handle(lock.handle);
}

meta::FileLock LockFromWire(const proto::MountHandover::Lock& in) {
  return {.kind = static_cast<meta::LockKind>(in.kind()),
          .type = static_cast<meta::LockType>(in.type()),
          .owner = in.owner(),
          .begin = in.begin(),
          .last = in.last(),
          .pid = in.pid(),
          .handle = in.handle()};
}

std::array<int, 3> InOrder(const fuse::Devices& devices) {
  return {devices.main, devices.blocking, devices.nonblocking};
}

}  // namespace

std::string EncodeMountState(const MountState& state) {
  const MountRequest& r = state.request;
  proto::MountState out;
  out.set_format(kRestartFormat);
  out.set_dir(r.dir);
  out.set_cluster(r.cluster);
  out.set_mount_point(r.mount_point);
  out.set_foreground(r.foreground);
  // The other options take the defaults of the version that reads the state.
  const MountConfig defaults;
  for (const config::Option& option : config::MountOptionTable()) {
    const std::string name(option.name);
    const auto save = [&](auto member) {
      if (!r.config.is_given(name) && r.config.*member == defaults.*member) return;
      proto::MountState::Option* saved = out.add_option();
      saved->set_name(name);
      saved->set_given(r.config.is_given(name));
      saved->set_from_environment(r.config.from_environment.contains(name));
      ValueToWire(r.config.*member, saved);
    };
    std::visit(save, option.member.pointer);
  }
  out.set_kernel_flags(r.config.kernel_flags);
  out.set_token(state.credentials.token);
  out.set_passphrase(state.credentials.secret.passphrase);
  out.set_rsa_pem(state.credentials.secret.rsa_pem);
  out.set_secret_from_environment(state.credentials.secret.from_environment);
  out.set_client_id(state.credentials.client_id);
  out.set_previous_token(state.credentials.previous_token);
  out.set_wrapped_key(state.credentials.secret.wrapped_key);
  out.set_live_root(state.live_root.value);
  out.set_fs_uuid(state.fs_uuid);
  out.set_device(state.connection.device);
  out.set_fuse_flags(state.connection.protocol_flags);
  return out.SerializeAsString();
}

Result<MountState> DecodeMountState(const std::string& bytes) {
  proto::MountState in;
  if (!in.ParseFromString(bytes) || in.format() != kRestartFormat) {
    return Fail(
        Code::kUnsupportedVersion,
        fmt::format("the running mount uses restart format {}, but this program needs {}; unmount and "
                    "mount again",
                    in.format(), kRestartFormat));
  }
  MountState state;
  MountRequest& r = state.request;
  r.dir = in.dir();
  r.cluster = in.cluster();
  r.mount_point = in.mount_point();
  r.foreground = in.foreground();
  for (const proto::MountState::Option& saved : in.option()) {
    const config::Option* option = config::FindMountOption(saved.name());
    if (option == nullptr) {
      return Fail(
          Code::kUnsupportedVersion,
          fmt::format("the running mount uses --{}, which this program does not support", saved.name()));
    }
    std::visit([&](auto member) { ValueFromWire(saved, &(r.config.*member)); }, option->member.pointer);
    if (saved.given()) r.config.given.insert(saved.name());
    if (saved.from_environment()) r.config.from_environment.insert(saved.name());
  }
  r.config.kernel_flags = in.kernel_flags();
  state.credentials = {in.token(),
                       {in.passphrase(), in.rsa_pem(), in.secret_from_environment(), in.wrapped_key()},
                       in.client_id(),
                       in.previous_token()};
  state.live_root = InodeId(in.live_root());
  state.fs_uuid = in.fs_uuid();
  state.connection = {.device = in.device(), .protocol_flags = in.fuse_flags()};
  return state;
}

// A part with a top directory does not fit in one item. The key of item i is then kExtendedPart + i, and the
// item kPartExtensions + i has its snapshot and its top. Version 0.1.0 sees a snapshot that does not exist.
constexpr uint64_t kExtendedPart = 1U << 31, kPartExtensions = 1 << 21;

struct SharedState::Layout {
  PairList<1 << 16> sessions;
  PairList<kFirstMirrorPartition.value - kFirstSnapshotPartition.value> snapshot_parts;
  uint64_t handover_bytes;
  char handover[32 << 20];
  alignas(64) char table[vfs::RecoveryTable::kBytes];
};

Result<std::unique_ptr<SharedState>> SharedState::Create() {
  const int id = ::shmget(IPC_PRIVATE, sizeof(Layout), IPC_CREAT | SHM_NORESERVE | 0600);
  if (id < 0) return Fail(FromErrno(errno, "create a shared memory segment"));
  auto state = Attach(id);
  ::shmctl(id, IPC_RMID, nullptr);  // Linux still lets other processes attach it.
  return state;
}

Result<std::unique_ptr<SharedState>> SharedState::Attach(int id) {
  void* memory = ::shmat(id, nullptr, 0);
  if (reinterpret_cast<intptr_t>(memory) == -1)
    return Fail(FromErrno(errno, "attach a shared memory segment"));
  return std::unique_ptr<SharedState>(new SharedState(id, static_cast<Layout*>(memory)));
}

SharedState::SharedState(int id, Layout* layout) : id_(id), layout_(layout), table_(layout->table) {}

SharedState::~SharedState() {
  ::shmdt(layout_);
}

void SharedState::Clear() {
  const MutexLock lock(mu_);
  layout_->sessions.size = 0;
  layout_->snapshot_parts.size = 0;
  table_.Clear();
}

void SharedState::SetSession(uint64_t copyset, uint64_t session) {
  const MutexLock lock(mu_);
  for (auto& item : std::span(layout_->sessions.items, layout_->sessions.size.load())) {
    if (item.key != copyset) continue;
    item.value = session;
    return;
  }
  layout_->sessions.Append(copyset, session);
}

void SharedState::AddSnapshotPart(fs::FileSystemOptions::SnapshotPart part) {
  const MutexLock lock(mu_);
  const auto& [snapshot, partition, top] = part;
  auto& list = layout_->snapshot_parts;
  if (!top) return list.Append(snapshot.value, partition.value);
  const uint64_t index = list.size;
  CURVEFS_CHECK(index < kPartExtensions);
  list.items[kPartExtensions + index].key = snapshot.value;
  list.items[kPartExtensions + index].value = top.value;
  list.Append(kExtendedPart + index, partition.value);
}

std::map<uint64_t, uint64_t> SharedState::Sessions() const {
  std::map<uint64_t, uint64_t> sessions;
  for (const auto& item : std::span(layout_->sessions.items, layout_->sessions.size.load()))
    sessions[item.key] = item.value;
  return sessions;
}

std::vector<fs::FileSystemOptions::SnapshotPart> SharedState::SnapshotParts() const {
  std::vector<fs::FileSystemOptions::SnapshotPart> parts;
  const auto& list = layout_->snapshot_parts;
  for (size_t i = 0; i < list.size; ++i) {
    const bool extended = i < kPartExtensions && list.items[i].key == kExtendedPart + i;
    const auto& item = list.items[extended ? kPartExtensions + i : i];
    parts.emplace_back(SnapshotId(static_cast<uint32_t>(item.key)),
                       PartitionId(static_cast<uint32_t>(list.items[i].value)),
                       InodeId(extended ? item.value.load() : 0));
  }
  return parts;
}

Status SharedState::SetHandover(const Handover& handover, const fuse::Devices& devices) {
  proto::MountHandover out;
  for (const client::HeldLock& held : handover.locks) LockToWire(held.inode, held.lock, out.add_held());
  const auto descriptors = InOrder(devices);
  for (const fuse::LockQueue::Waiter& waiter : handover.waiters) {
    proto::MountHandover::Waiter* saved = out.add_waiter();
    LockToWire(waiter.inode, waiter.op.lock, saved->mutable_lock());
    saved->mutable_lock()->set_handle(waiter.op.handle);
    saved->set_unique(waiter.unique);
    saved->set_descriptor_index(
        static_cast<uint32_t>(std::ranges::find(descriptors, waiter.fd) - descriptors.begin()));
  }
  out.set_paused_at_ns(std::chrono::nanoseconds(handover.paused_at.time_since_epoch()).count());
  if (!out.SerializeToArray(layout_->handover, sizeof layout_->handover))
    return {Code::kTooBig, "the mount holds too many file locks to pass them on"};
  layout_->handover_bytes = out.ByteSizeLong();
  return {};
}

Result<Handover> SharedState::GetHandover(const fuse::Devices& devices) const {
  proto::MountHandover in;
  if (!in.ParseFromArray(layout_->handover, static_cast<int>(layout_->handover_bytes)))
    return Fail(Code::kCorrupt, "the previous mount process left an unreadable list of locks");
  Handover handover{.paused_at = SteadyTime(std::chrono::nanoseconds(in.paused_at_ns()))};
  for (const proto::MountHandover::Lock& held : in.held())
    handover.locks.push_back({InodeId(held.inode()), LockFromWire(held)});
  const auto descriptors = InOrder(devices);
  for (const proto::MountHandover::Waiter& waiter : in.waiter()) {
    handover.waiters.push_back(
        {waiter.unique(),
         InodeId(waiter.lock().inode()),
         {.handle = waiter.lock().handle(), .lock = LockFromWire(waiter.lock()), .wait = true},
         descriptors[waiter.descriptor_index() % descriptors.size()]});
  }
  return handover;
}

}  // namespace curvefs::mount
